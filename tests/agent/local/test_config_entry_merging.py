"""Configuration entries for an agent's own proxies."""

from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.logger import LogLevel, capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.agent.local.config_entry_merging import FETCH_SECONDS, RETRY, ServiceEntries
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import NoKnownServers
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, ServiceConnect, ServiceDefinition
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.service_config import ServiceConfigResponse
from txconsul.records.query import Context

SIDECAR = NodeService(
    id="p", service="p", kind="connect-proxy", port=1, proxy=ConnectProxyConfig(destination_service_name="web")
)


class RunningTests(SynchronousTestCase):
    """An agent with a catalog."""

    def setUp(self) -> None:
        self.agent = LocalAgent()
        self.agent.start()
        self.addCleanup(self.agent.stop)

    def put(self, protocol: str) -> None:
        """Set the protocol of the service."""
        entry = entry_from({"Kind": "service-defaults", "Name": "web", "Protocol": protocol})
        request = ConfigEntryRequest(datacenter="dc1", op="upsert", entry=entry)
        self.successResultOf(self.agent.served.call("ConfigEntry.Apply", request))
        self.agent.clock.advance(1)

    def spoken(self) -> list[Any]:
        """Return the protocol of the sidecar, in the agent and in the catalog."""
        self.agent.clock.advance(1)
        found = (self.agent.registrations.services(), self.agent.services())
        return [(one["web-sidecar-proxy"].proxy.config or {}).get("protocol") for one in found]

    def test_followed(self) -> None:
        """
        A sidecar has the protocol of its C{service-defaults} entry at the agent and in the catalog, also after the
        entry changes. The one blocking query for this ends when the service is deregistered.
        """
        self.put("http")
        connect = ServiceConnect(sidecar_service=ServiceDefinition())
        definition = ServiceDefinition(name="web", port=80, connect=connect)
        self.agent.registrations.register_service(definition, "", False)
        self.assertEqual(self.spoken(), ["http", "http"])
        self.put("grpc")
        self.assertEqual(self.spoken(), ["grpc", "grpc"])
        self.assertEqual(self.agent.served.context.blocking, 1)
        self.agent.registrations.deregister_service("web")
        self.assertEqual(self.agent.served.context.blocking, 0)


class FarDoor:
    """Servers whose responses the test controls."""

    def __init__(self) -> None:
        self.asked: list[tuple[int, Deferred[Any]]] = []

    def call(self, method: str, request: Any, context: Context) -> Any:
        """Receive a request."""
        answer: Deferred[Any] = Deferred()
        self.asked.append((request.options.min_query_index, answer))
        return answer


class AskingTests(SynchronousTestCase):
    """An agent with remote servers."""

    def setUp(self) -> None:
        self.clock, self.door = Clock(), FarDoor()
        self.entries = ServiceEntries(self.door, "dc1", self.clock)  # type: ignore[arg-type]
        self.changed: list[NodeService] = []
        self.entries.changed = self.changed.append

    def test_fetched(self) -> None:
        """A registration waits for the first response; after that, a blocking query follows the changes."""
        self.entries.follow(SIDECAR, "")
        self.assertEqual(self.door.asked, [])  # the agent does not run yet
        self.entries.startService()
        fetched = self.entries.when_fetched()
        assert fetched is not None
        self.door.asked[0][1].callback(ReadResponse(7, ServiceConfigResponse(mode="transparent")))
        self.successResultOf(fetched)
        self.assertIsNone(self.entries.when_fetched())
        self.assertEqual([one.proxy.mode for one in self.changed], ["transparent"])
        self.assertEqual([index for index, _ in self.door.asked], [0, 7])
        # a repeated registration keeps the known values
        self.assertEqual(self.entries.follow(SIDECAR, "").proxy.mode, "transparent")
        self.entries.stopService()
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_changedRegistration(self) -> None:
        """
        Until the servers respond again, a proxy that is registered with changes keeps its values from config entries,
        unless its destination service has changed.
        """
        self.entries.startService()
        self.addCleanup(self.entries.stopService)
        for destination, config in ("web", {"protocol": "http"}), ("db", None):
            self.entries.follow(SIDECAR, "")
            self.door.asked[-1][1].callback(
                ReadResponse(value=ServiceConfigResponse(proxy_config={"protocol": "http"}), index=7)
            )
            proxy = ConnectProxyConfig(destination_service_name=destination, mode="direct")
            self.assertEqual(self.entries.follow(replace(SIDECAR, proxy=proxy), "").proxy.config, config)

    def test_unreachable(self) -> None:
        """If the servers are unreachable, the query is retried, and registrations do not wait. The log says so once."""
        self.entries.startService()
        self.entries.follow(SIDECAR, "")
        fetched = self.entries.when_fetched()
        assert fetched is not None
        with capturedLogs() as logged:
            for number in range(3):
                self.door.asked[number][1].errback(NoKnownServers())
                self.clock.advance(RETRY.first)
        self.successResultOf(fetched)
        self.assertEqual([event["log_level"] for event in logged], [LogLevel.warn])
        self.entries.follow(SIDECAR, "")
        late = self.entries.when_fetched()
        assert late is not None
        self.clock.advance(FETCH_SECONDS)
        self.successResultOf(late)
        self.entries.stopService()
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_oneJob(self) -> None:
        """
        The queries for all proxies' config entries are reported as one job. That job is retrying while one query fails,
        and is ok again when the failing proxy is removed.
        """
        self.entries.startService()
        self.entries.follow(SIDECAR, "")
        self.entries.follow(replace(SIDECAR, id="other"), "")
        self.door.asked[0][1].errback(NoKnownServers())
        self.door.asked[1][1].callback(ReadResponse(7, ServiceConfigResponse()))
        self.assertEqual([job.status(0).state for job in self.entries.jobs], ["retrying"])
        self.entries.forget(SIDECAR.id)
        self.assertEqual([job.status(0).state for job in self.entries.jobs], ["ok"])
        self.entries.stopService()

    def test_disabled(self) -> None:
        """
        No config entries are fetched or merged for a service that is no proxy, or for any service if central
        configuration is disabled.
        """
        self.entries.startService()
        plain = NodeService(id="web", service="web")
        self.assertIs(self.entries.follow(plain, ""), plain)
        off = ServiceEntries(self.door, "dc1", self.clock, enabled=False)  # type: ignore[arg-type]
        off.startService()
        self.assertIs(off.follow(SIDECAR, ""), SIDECAR)
        self.assertEqual(self.door.asked, [])
