"""Registrations: validation, running, storage and restoring."""

import json
from pathlib import Path
from typing import Any

from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.agent.local.running_checks import CheckLimits
from txconsul.api.methods.agent.services import to_agent_service
from txconsul.configuration.definitions.conversion import from_configuration, to_configuration
from txconsul.errors import BadRequest, InvalidRequest, NotFound
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import (
    CheckType,
    ConnectProxyConfig,
    ExposeConfig,
    ExposePath,
    MeshGatewayConfig,
    NodeService,
    ServiceAddress,
    ServiceConnect,
    ServiceDefinition,
    ServicePort,
    Upstream,
    Weights,
)
from txconsul.records.codec.json import encode
from txconsul.records.health import CRITICAL, PASSING, WARNING

SECOND = 1_000_000_000


class RegistrationTestCase(SynchronousTestCase):
    """A test case with an agent, whose data directory survives restarts."""

    def setUp(self) -> None:
        """Create a running agent."""
        self.directory = self.mktemp()
        self.agent = self.started()

    def started(self, services: Any = (), checks: Any = (), **more: Any) -> LocalAgent:
        """Return another agent with the same data directory."""
        agent = LocalAgent(self.directory, **more)
        agent.registrations.loader.load(services, checks)
        agent.registrations.startService()
        self.addCleanup(agent.registrations.stopService)
        return agent

    def register(self, name: str, *checks: CheckType, replace: bool = False, **more: Any) -> None:
        """Register a service."""
        definition = ServiceDefinition(name=name, checks=checks or None, **more)
        self.agent.registrations.register_service(definition, "secret", replace)

    def ttl(self, id: str = "", seconds: int = 600, **more: Any) -> CheckType:
        """Return a TTL check."""
        return CheckType(check_id=id, ttl=seconds * SECOND, **more)

    def status(self, id: str) -> tuple[str, str]:
        """Return the status and output of a check."""
        check = self.agent.registrations.checks()[id]
        return check.status, check.output


class ServiceTests(RegistrationTestCase):
    """Services."""

    def test_completed(self) -> None:
        """
        A service that is registered with only a name, address and port gets its name as ID, weights of 1, and its
        address as LAN and WAN tagged addresses.
        """
        self.register("web", address="127.0.0.9", port=80)
        found = self.agent.registrations.services()["web"]
        own = ServiceAddress(address="127.0.0.9", port=80)
        self.assertEqual(found.tagged_addresses, {"lan_ipv4": own, "wan_ipv4": own})
        self.assertEqual(found.weights, Weights(passing=1, warning=1))

    def test_upstreamsThroughGateways(self) -> None:
        """
        A proxy's upstreams inherit its mesh gateway mode, and the agent's JSON shows an exposed path with
        C{ParsedFromCheck} false.
        """
        proxy = ConnectProxyConfig(
            destination_service_name="web",
            mesh_gateway=MeshGatewayConfig(mode="local"),
            upstreams=(Upstream(destination_name="db", local_bind_port=9),),
            expose=ExposeConfig(paths=(ExposePath(path="/", listener_port=2),)),
        )
        self.register("side", kind="connect-proxy", port=1, proxy=proxy)
        found = self.agent.registrations.services()["side"]
        self.assertEqual([one.mesh_gateway.mode for one in found.proxy.upstreams or ()], ["local"])
        shown = to_agent_service(found, "dc1").proxy
        assert shown is not None
        self.assertEqual(json.loads(encode(shown))["Expose"]["Paths"][0]["ParsedFromCheck"], False)

    def test_centralUpstream(self) -> None:
        """
        The agent's JSON for the centrally configured wildcard upstream has neither C{DestinationType} nor
        C{CentrallyConfigured}.
        """
        proxy = ConnectProxyConfig(upstreams=(Upstream(destination_name="*", centrally_configured=True),))
        shown = to_agent_service(NodeService(kind="connect-proxy", proxy=proxy), "dc1").proxy
        assert shown is not None
        self.assertEqual(json.loads(encode(shown))["Upstreams"], [{"DestinationName": "*", "MeshGateway": {}}])

    def test_checkIds(self) -> None:
        """A single check is named after its service, several are numbered; one with an id keeps it."""
        self.register("one", self.ttl())
        self.register("two", self.ttl(), self.ttl("own"), self.ttl())
        expected = {"service:one", "service:two:1", "own", "service:two:3"}
        self.assertEqual({*self.agent.registrations.checks()}, expected)

    def test_refused(self) -> None:
        """Contradictory definitions are refused with Consul's messages, without any effect."""
        proxy = ConnectProxyConfig(destination_service_name="api")
        wild = ConnectProxyConfig(upstreams=(Upstream(destination_name="*", local_bind_port=1),))
        for definition, text in (
            (ServiceDefinition(), "Missing service name"),
            (ServiceDefinition(name="a", address="0.0.0.0"), "Invalid service address"),
            (
                ServiceDefinition(name="a", weights=Weights(passing=0, warning=1)),
                "Invalid Weights: Passing must be greater than 0",
            ),
            (
                ServiceDefinition(name="a", meta={"b c": ""}),
                "Invalid Service Meta: Couldn't load metadata pair ('b c', ''): Key contains invalid characters",
            ),
            (
                ServiceDefinition(name="a", kind="connect-proxy", proxy=proxy),
                "Validation failed: 1 error occurred:\n\t* Port or SocketPath must be set for a connect-proxy\n\n",
            ),
            (
                ServiceDefinition(name="a", connect=ServiceConnect(sidecar_service=ServiceDefinition(id="own"))),
                "Validation failed: 1 error occurred:\n\t* A SidecarService cannot specify an ID as this is managed by"
                " the agent\n\n",
            ),
            (
                ServiceDefinition(name="a", connect=ServiceConnect(sidecar_service=ServiceDefinition(proxy=wild))),
                "Failed Validation: 1 error occurred:\n\t* upstream destination name cannot be a wildcard\n\n",
            ),
            (
                ServiceDefinition(name="a", check=CheckType(name="no kind")),
                "Invalid check: TTL must be > 0 for TTL checks",
            ),
            (
                ServiceDefinition(name="a", check=self.ttl(status="fine")),
                "Status for checks must 'passing', 'warning', 'critical'",
            ),
        ):
            error = self.assertRaises(BadRequest, self.agent.registrations.register_service, definition, "", False)
            self.assertEqual(str(error), text)
        self.assertEqual(self.agent.registrations.services(), {})

    def test_kindsNotRun(self) -> None:
        """
        A service is refused and not registered if it has an C{os_service} check, or a script check while scripts are
        disabled.
        """
        unit = CheckType(os_service="cron", interval=SECOND)
        error = self.assertRaises(InvalidRequest, self.register, "web", unit)
        self.assertEqual(str(error), "not implemented")
        script = CheckType(script_args=("true",), interval=SECOND)
        error = self.assertRaises(InvalidRequest, self.register, "web", script)
        self.assertIn("disabled on this agent from remote calls", str(error))
        self.assertEqual(self.agent.registrations.services(), {})

    def test_invalidTaggedAddress(self) -> None:
        """An invalid tagged address is refused."""
        places = {"lan_ipv6": ServiceAddress(address="10.0.0.1")}
        error = self.assertRaises(InvalidRequest, self.register, "a", tagged_addresses=places)
        self.assertEqual(str(error), 'Service tagged address "lan_ipv6" must be a valid ipv6 address')
        self.assertEqual(self.agent.registrations.services(), {})

    def test_warnings(self) -> None:
        """A name that is not valid in DNS and an interval below one second are accepted with a warning."""
        with capturedLogs() as events:
            self.register("node_exporter", CheckType(tcp="h:1", interval=10))
        name, interval = map(formatEvent, events)
        self.assertIn("will not be discoverable via DNS", name)
        self.assertIn("raised to 1s: check=service:node_exporter interval=10ns", interval)
        self.agent.clock.pump([0.25] * 8)
        self.assertLessEqual(len(self.agent.network.dialled), 2)
        self.assertTrue(self.agent.network.dialled)

    def test_twice(self) -> None:
        """
        If a registration has two checks with the same ID, the last one wins, and does not inherit the first one's
        status.
        """
        checks = (self.ttl("same", status=PASSING), self.ttl("same", notes="last"))
        self.agent.registrations.register_service(ServiceDefinition(name="web", checks=checks), "", False)
        found = self.agent.registrations.checks()["same"]
        self.assertEqual((found.notes, found.status), ("last", CRITICAL))

    def test_replaced(self) -> None:
        """
        Registering a service again keeps the checks that it omits, unless C{replace} is set. A check that is listed
        again keeps its status.
        """
        self.register("web", self.ttl("a", status=PASSING), self.ttl("b"))
        self.register("web", self.ttl("a"))
        self.assertEqual({*self.agent.registrations.checks()}, {"a", "b"})
        self.register("web", self.ttl("a"), self.ttl("c"), replace=True)
        self.assertEqual({*self.agent.registrations.checks()}, {"a", "c"})
        self.assertEqual(self.status("a"), (PASSING, ""))

    def test_deregistered(self) -> None:
        """A service is removed with its checks; a missing one is an error."""
        self.register("web", self.ttl())
        self.agent.registrations.deregister_service("web")
        self.assertEqual(self.agent.registrations.checks(), {})
        error = self.assertRaises(NotFound, self.agent.registrations.deregister_service, "web")
        self.assertIn('Unknown service ID "web"', str(error))

    def test_sidecar(self) -> None:
        """
        A sidecar gets its service's tags, the first free port of the range and two default checks. Registering again
        keeps its port, a full range is an error, and deregistering the service removes the sidecar.
        """
        nested = ServiceDefinition(
            proxy=ConnectProxyConfig(upstreams=(Upstream(destination_name="db", local_bind_port=9),))
        )
        self.register("web", port=80, tags=("v1",), connect=ServiceConnect(sidecar_service=nested))
        found = self.agent.registrations.services()["web-sidecar-proxy"]
        self.assertEqual((found.kind, found.port, found.tags), ("connect-proxy", 21000, ("v1",)))
        self.assertEqual((found.proxy.destination_service_id, found.proxy.local_service_port), ("web", 80))
        self.assertEqual((found.proxy.upstreams or ())[0].destination_type, "service")
        names = [one.name for one in self.agent.registrations.checks().values()]
        self.assertEqual(names, ["Connect Sidecar Listening", "Connect Sidecar Aliasing web"])
        self.register("web", port=81, connect=ServiceConnect(sidecar_service=nested))
        self.assertEqual(self.agent.registrations.services()["web-sidecar-proxy"].port, 21000)
        self.register("b", connect=ServiceConnect(sidecar_service=nested))
        full = ServiceConnect(sidecar_service=nested)
        self.assertRaises(InvalidRequest, self.register, "c", connect=full)
        self.agent.registrations.deregister_service("web")
        self.assertEqual({*self.agent.registrations.services()}, {"b", "b-sidecar-proxy"})

    def test_sidecarIsSeparate(self) -> None:
        """A sidecar does not inherit the weights of its service, and the service gets no proxy destination."""
        connect = ServiceConnect(sidecar_service=ServiceDefinition())
        self.register("web", port=80, weights=Weights(passing=7, warning=3), connect=connect)
        services = self.agent.registrations.services()
        self.assertEqual(services["web-sidecar-proxy"].weights, Weights(passing=1, warning=1))
        self.assertEqual(services["web"].proxy, ConnectProxyConfig())

    def test_storedWithSidecarAsDestination(self) -> None:
        """A service that an earlier release stored with its sidecar as destination is restored without it."""
        self.register("web", proxy=ConnectProxyConfig(destination_service_id="web-sidecar-proxy", local_service_port=1))
        self.assertEqual(self.started().registrations.services()["web"].proxy, ConnectProxyConfig())

    def test_criticalForTooLong(self) -> None:
        """A service is deregistered when its check was critical for the configured time, at least a minute."""
        self.register("doomed", self.ttl("a", deregister_critical_service_after=SECOND))
        self.register("saved", self.ttl("b", deregister_critical_service_after=SECOND))
        self.register("kept", self.ttl("c"))
        for id in "abc":
            self.agent.registrations.update_check(id, CRITICAL, "")
        self.agent.clock.advance(30)
        self.agent.registrations.update_check("b", PASSING, "")
        self.assertEqual(len(self.agent.registrations.services()), 3)
        self.agent.clock.pump([30] * 4)
        self.assertEqual({*self.agent.registrations.services()}, {"saved", "kept"})


class CheckTests(RegistrationTestCase):
    """Separate checks, and updates of TTL checks."""

    def register_check(self, name: str, **more: Any) -> None:
        """Register a check."""
        self.agent.registrations.register_check(CheckDefinition(name=name, **more), "")

    def test_told(self) -> None:
        """A TTL check has its last status, and becomes critical after its TTL."""
        self.register_check("beat", ttl=3 * SECOND)
        self.assertEqual(self.status("beat"), (CRITICAL, ""))
        self.agent.registrations.update_check("beat", PASSING, "fine")
        self.agent.clock.advance(2.9)
        self.assertEqual(self.status("beat"), (PASSING, "fine"))
        self.agent.clock.advance(0.1)
        self.assertEqual(self.status("beat"), (CRITICAL, "TTL expired (last output before timeout follows): fine"))
        self.agent.registrations.update_check("beat", WARNING, "late")
        self.assertEqual(self.status("beat"), (WARNING, "late"))

    def test_refused(self) -> None:
        """
        Invalid check definitions and statuses raise L{BadRequest}, and unknown services or checks raise L{NotFound}.
        Updating a check that is not a TTL check raises L{InvalidRequest}.
        """
        for definition, text in (
            ({}, "Missing check name"),
            ({"name": "a", "status": "good", "ttl": SECOND}, "Bad check status"),
            (
                {"name": "a", "ttl": SECOND, "interval": SECOND},
                "Invalid check: Interval and TTL cannot both be specified",
            ),
            ({"name": "a", "ttl": SECOND, "output_max_size": -1}, "Invalid check: MaxOutputMaxSize must be positive"),
        ):
            given = CheckDefinition(**definition)  # type: ignore[arg-type]
            error = self.assertRaises(BadRequest, self.agent.registrations.register_check, given, "")
            self.assertEqual(str(error), text)
        orphan = CheckDefinition(name="a", ttl=SECOND, service_id="nobody")
        self.assertRaises(NotFound, self.agent.registrations.register_check, orphan, "")
        self.assertRaises(NotFound, self.agent.registrations.update_check, "none", PASSING, "")
        self.assertRaises(NotFound, self.agent.registrations.deregister_check, "none")
        self.assertRaises(BadRequest, self.agent.registrations.update_check, "none", "superb", "")
        self.register_check("page", http="http://127.0.0.1:1/", interval=SECOND)
        self.assertRaises(InvalidRequest, self.agent.registrations.update_check, "page", PASSING, "")

    def test_outputLimits(self) -> None:
        """The stored output is limited by the agent or the check; it is empty if it is discarded."""
        self.agent = LocalAgent(limits=CheckLimits(output_size_max=8))
        self.register_check("a", ttl=SECOND)
        self.register_check("b", ttl=SECOND, output_max_size=2)
        for id in "ab":
            self.agent.registrations.update_check(id, PASSING, "123456789")
        self.assertEqual(self.status("a")[1], "12345678 ... (captured 8 of 9 bytes)")
        self.assertEqual(self.status("b")[1], "12 ... (captured 2 of 9 bytes)")
        self.agent = LocalAgent(discard=True)
        self.register_check("a", ttl=SECOND)
        self.agent.registrations.update_check("a", PASSING, "123")
        self.assertEqual(self.status("a"), (PASSING, ""))

    def test_maintenance(self) -> None:
        """A node or service in maintenance mode has a critical check with the reason; a second call has no effect."""
        own = self.agent.registrations
        self.register("web")
        own.set_service_maintenance("web", True, "new disks", "")
        own.set_service_maintenance("web", True, "again", "")
        own.set_node_maintenance(True, "", "")
        found = own.checks()
        self.assertEqual(found["_service_maintenance:web"].notes, "new disks")
        self.assertEqual(found["_node_maintenance"].type, "maintenance")
        self.assertIn("no reason was provided", found["_node_maintenance"].notes)
        own.set_service_maintenance("web", False, "", "")
        own.set_node_maintenance(False, "", "")
        own.set_node_maintenance(False, "", "")
        self.assertEqual(own.checks(), {})
        self.assertRaises(NotFound, own.set_service_maintenance, "none", True, "", "")


class PersistenceTests(RegistrationTestCase):
    """Data that survives a restart."""

    def test_restored(self) -> None:
        """Services, checks, maintenance mode and the valid states of TTL checks are restored."""
        self.register("web", self.ttl("beat", 600), self.ttl("old", 10), port=80, meta={"a": "b"})
        self.register(
            "several", ports=(ServicePort(name="http", port=80, default=True), ServicePort(name="x", port=81))
        )
        own = self.agent.registrations
        own.update_check("beat", PASSING, "well")
        own.update_check("old", PASSING, "well")
        own.set_service_maintenance("web", True, "why", "")
        self.register("gone")
        own.deregister_service("gone")
        services = own.services()
        self.agent = self.started()
        self.agent.wall += 0
        self.assertEqual(self.agent.registrations.services(), services)
        self.assertEqual(self.status("beat"), (PASSING, "well"))
        self.assertEqual(self.agent.local.services["web"].token, "secret")
        self.assertIn("_service_maintenance:web", self.agent.registrations.checks())

    def test_newTags(self) -> None:
        """
        With C{enable_tag_override}, tags changed by a registration are still marked as new after a restart. Once they
        are synced, the mark is gone, also after a further restart and an identical registration.
        """
        for tag in ("standby", "primary"):
            self.register("db", tags=(tag,), enable_tag_override=True)
        local = self.started().local
        self.assertTrue(local.services["db"].has_new_tags)
        local.tags_synced(local.services["db"])
        self.agent = self.started()
        self.register("db", tags=("primary",), enable_tag_override=True)
        self.assertFalse(self.agent.local.services["db"].has_new_tags)

    def test_firstStatus(self) -> None:
        """The initial status of a TTL check is also restored, until its TTL has passed."""
        self.register("web", self.ttl("beat", 600, status=PASSING))
        for seconds, status in ((599, PASSING), (601, CRITICAL)):
            later = LocalAgent(self.directory)
            later.wall += seconds
            later.registrations.loader.load((), ())
            self.assertEqual(later.registrations.checks()["beat"].status, status)

    def test_expired(self) -> None:
        """A restart does not change the remaining time of a TTL check."""
        self.register("web", self.ttl("beat", 600))
        self.agent.registrations.update_check("beat", PASSING, "well")
        late = LocalAgent(self.directory)
        late.wall += 599
        late.registrations.loader.load((), ())
        self.agent = late
        self.assertEqual(self.status("beat"), (PASSING, "well"))
        late.clock.advance(1)
        self.assertEqual(self.status("beat"), (CRITICAL, "TTL expired"), "an expired check loses its old output")
        later = LocalAgent(self.directory)
        later.wall += 601
        later.registrations.loader.load((), ())
        self.agent = later
        self.assertEqual(self.status("beat"), (CRITICAL, ""))

    def test_damaged(self) -> None:
        """An unreadable file is logged and kept, and the others are restored."""
        self.register("web")
        path = Path(self.directory) / "services" / "damaged"
        for text in (b"{", b"[]", b'{"Service": 3}', b'{"Service": {"Port": "x"}}', b"\xff"):
            path.write_bytes(text)
            self.agent = self.started()
            self.assertEqual([*self.agent.registrations.services()], ["web"])
            self.assertTrue(path.is_file())

    def test_flippedBit(self) -> None:
        """
        A service whose file has one changed digit is not restored, because of its checksum. A file without a checksum
        is restored.
        """
        self.register("web", port=8080)
        (path,) = (Path(self.directory) / "services").iterdir()
        text = path.read_bytes()
        path.write_bytes(text.replace(b"8080", b"8081"))
        self.assertEqual(self.started().registrations.services(), {})
        former, _, _ = text.partition(b',"Checksum"')
        path.write_bytes(former + b"}")
        self.assertEqual(self.started().registrations.services()["web"].port, 8080)

    def test_private(self) -> None:
        """Only the owner can read the files, since they contain tokens."""
        self.register("web")
        (file,) = (Path(self.directory) / "services").iterdir()
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)

    def test_filesGoFirst(self) -> None:
        """A definition in a configuration file permanently replaces a registration with the same id."""
        self.register("web", port=1)
        self.agent = self.started(services=[{"name": "web", "port": 2}])
        self.assertEqual(self.agent.registrations.services()["web"].port, 2)
        self.agent = self.started()
        self.assertEqual(self.agent.registrations.services(), {})


class ConfiguredTests(RegistrationTestCase):
    """Definitions in configuration files."""

    def test_read(self) -> None:
        """The keys of a definition become fields, including durations and other spellings."""
        check = {"id": "c", "name": "n", "args": ["x"], "interval": "10s", "h2ping": "h:1", "header": {"A": ["b"]}}
        definition = from_configuration(
            ServiceDefinition,
            {
                "name": "web",
                "tags": ["a"],
                "tagged_addresses": {"lan": {"address": "h", "port": 1}},
                "checks": [check],
                "connect": {"sidecar_service": {"proxy": {"upstreams": [{"destination_name": "db"}]}}},
            },
        )
        (read,) = definition.checks or ()
        self.assertEqual(
            (read.check_id, read.script_args, read.interval, read.h2_ping), ("c", ("x",), 10 * SECOND, "h:1")
        )
        self.assertEqual(read.header, {"A": ("b",)})
        self.assertEqual(definition.tagged_addresses, {"lan": ServiceAddress(address="h", port=1)})
        self.assertEqual(from_configuration(ServiceDefinition, to_configuration(definition)), definition)

    def test_weights(self) -> None:
        """
        A weight that the configuration omits is 1, and an explicit 0 stays 0, also after conversion to a configuration
        and back.
        """
        for given, wanted in (({"passing": 5}, (5, 1)), ({"warning": 0}, (1, 0)), ({}, (1, 1))):
            read = from_configuration(Weights, given)
            self.assertEqual((read.passing, read.warning), wanted)
            self.assertEqual(from_configuration(Weights, to_configuration(read)), read)

    def test_loaded(self) -> None:
        """
        Services and checks from configuration files are registered, but not stored in the data directory. A check
        inside a service has its type set, and a separate check has an empty type.
        """
        self.agent = self.started(
            [{"name": "web", "check": {"id": "own", "ttl": "10m", "status": "passing"}}],
            [{"id": "disk", "name": "disk", "ttl": "1h"}, {"name": "more", "service_id": "web", "ttl": "1m"}],
        )
        found = self.agent.registrations.checks()
        self.assertEqual({id: one.type for id, one in found.items()}, {"own": "ttl", "disk": "", "more": ""})
        self.assertEqual(found["own"].status, PASSING)
        self.assertEqual(found["more"].service_name, "web")
        self.assertFalse((Path(self.directory) / "services").exists())

    def test_cannotBeRun(self) -> None:
        """
        A script check in a file fails both a reload and a start while scripts are disabled. The reload's error names
        the check or service, and nothing changes.
        """
        script = {"name": "s", "args": ["true"], "interval": "1s"}
        off = "Scripts are disabled on this agent; to enable, configure 'enable_script_checks'"
        self.agent = self.started([{"name": "web"}], [{"id": "disk", "name": "disk", "ttl": "1h"}])
        sidecar = {"sidecar_service": {"check": script}}
        for services, checks, whose in (
            ([], [script], "check 's'"),
            ([{"name": "new", "check": script}], [], 'service "new"'),
            ([{"name": "new", "port": 1, "connect": sidecar}], [], 'service "new"'),
        ):
            error = self.assertRaises(InvalidRequest, self.agent.registrations.loader.reload, services, checks)
            self.assertTrue(str(error).startswith(f"Failed to register {whose}: {off}"), str(error))
            self.assertEqual({*self.agent.registrations.services()}, {"web"})
            self.assertEqual({*self.agent.registrations.checks()}, {"disk"})
            self.assertRaises(InvalidRequest, self.started, services, checks)

    def test_nobodys(self) -> None:
        """
        A reload fails without any change if a service has no name or a check names a missing service. A check may name
        a service from a file, its sidecar, or a service from the API.
        """
        self.agent = self.started([{"name": "web", "connect": {"sidecar_service": {}}}], [])
        self.register("by-api")
        ttl = {"name": "c", "ttl": "1h"}
        for services, checks, text in (
            ([{"name": "new"}, {"port": 1}], [], 'Failed to register service "": Service name missing'),
            ([{"name": "new"}], [{**ttl, "service_id": "web"}], "check 'c': ServiceID \"web\" does not exist"),
        ):
            error = self.assertRaises(InvalidRequest, self.agent.registrations.loader.reload, services, checks)
            self.assertIn(text, str(error))
            self.assertEqual({*self.agent.registrations.services()}, {"web", "web-sidecar-proxy", "by-api"})
        for owner in ("web", "web-sidecar-proxy", "by-api"):
            files = [{"name": "web", "connect": {"sidecar_service": {}}}], [{**ttl, "service_id": owner}]
            self.agent.registrations.loader.reload(*files)
            self.assertEqual(self.agent.registrations.checks()["c"].service_id, owner)

    def test_everyKind(self) -> None:
        """
        Each type of check can be defined in a configuration file and gets that type. By default, an HTTP/2 ping uses
        TLS and a check keeps 4096 bytes of output.
        """
        every = {"interval": "10s"}
        kinds = {
            "http": {"http": "http://h/", "method": "POST", "body": "b", "disable_redirects": True},
            "tcp": {"tcp": "h:1", "tcp_use_tls": True},
            "udp": {"udp": "h:1"},
            "grpc": {"grpc": "h:1/s", "grpc_use_tls": True, "tls_server_name": "n", "tls_skip_verify": True},
            "h2ping": {"h2ping": "h:1"},
            "script": {"args": ["true"], "output_max_size": 9},
            "docker": {"args": ["true"], "docker_container_id": "c", "shell": "/bin/sh"},
        }
        checks = [{"id": kind, "name": kind, **every, **more} for kind, more in kinds.items()]
        checks += [{"id": "ttl", "ttl": "1m"}, {"id": "alias", "alias_service": "web", "alias_node": ""}]
        self.agent = self.started([{"name": "web", "checks": checks}], [], limits=CheckLimits(scripts_local=True))
        found = self.agent.registrations.checks()
        self.assertEqual({id: one.type for id, one in found.items()}, {id: id for id in (*kinds, "ttl", "alias")})
        read = {one["id"]: from_configuration(CheckType, one) for one in checks}
        self.assertEqual((read["h2ping"].h2_ping_use_tls, read["http"].h2_ping_use_tls), (True, False))
        plain = from_configuration(CheckType, {"h2ping": "h:1", "h2ping_use_tls": False})
        self.assertFalse(plain.h2_ping_use_tls)
        self.assertEqual((read["script"].output_max_size, read["udp"].output_max_size), (9, 4096))

    def test_reloaded(self) -> None:
        """
        A reload uses the current definitions of the files; the states of checks and registrations from the API stay.
        """
        checks = [{"id": "disk", "name": "disk", "ttl": "1h"}]
        self.agent = self.started([{"name": "web", "port": 1}, {"name": "old"}], checks)
        self.register("by-api")
        self.agent.registrations.register_check(CheckDefinition(name="of-old", service_id="old", ttl=SECOND), "")
        self.agent.registrations.register_check(CheckDefinition(name="of-web", service_id="web", ttl=SECOND), "")
        self.agent.registrations.update_check("disk", PASSING, "roomy")
        self.agent.registrations.loader.reload(
            [{"name": "web", "port": 2, "tags": ["blue"]}, {"name": "fresh"}], checks
        )
        self.assertEqual({*self.agent.registrations.services()}, {"web", "fresh", "by-api"})
        self.assertEqual(self.agent.registrations.services()["web"].port, 2)
        self.assertEqual({*self.agent.registrations.checks()}, {"disk", "of-web"})
        self.assertEqual(self.agent.registrations.checks()["of-web"].service_tags, ("blue",))
        self.assertEqual(self.status("disk"), (PASSING, "roomy"))
