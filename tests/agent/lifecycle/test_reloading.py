"""The effect of a reload on each part of an agent."""

from random import Random
from typing import Any
from unittest.mock import patch

from twisted.internet.task import Clock

from tests.agent.certificates.issued import SERVER, Files
from tests.agent.configuring import ConfigurationTestCase
from tests.api.methods.serving import Served
from txconsul.agent.lifecycle import reloading
from txconsul.agent.listeners import reloaded_parts
from txconsul.agent.listeners.dns import reloadable_dns
from txconsul.agent.listeners.rate_limiters import RateLimiters
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.monitoring.telemetry import Telemetry
from txconsul.agent.reloadable import Part, at_once
from txconsul.agent.server.settings import reloadable_snapshots
from txconsul.configuration import AgentConfiguration
from txconsul.configuration.schema import SETTINGS
from txconsul.configuration.sections.agent import SOA
from txconsul.configuration.setting_declaration import Section
from txconsul.errors import ConfigurationError, RetryElsewhere, TooManyRequests
from txconsul.metrics.metrics import Metrics
from txconsul.net.http_server.server import HTTPFactory
from txconsul.net.tls.system_trust import SYSTEM_AUTHORITIES
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.query import Context
from txconsul.testing import MemoryCluster


class ReloadingTests(ConfigurationTestCase):
    """The parts."""

    def take_up(self, hcl: str, *parts: Part) -> None:
        """Read a configuration, and apply it to some parts."""
        for change in reloading.prepare_all(self.load(hcl=hcl), parts):
            change()

    def test_allOrNothing(self) -> None:
        """
        If one part of the agent refuses a new configuration, no other part applies it, whichever comes first. Without a
        refusal, the change is applied.
        """
        changed: list[str] = []

        def refusing(_: object) -> Any:
            raise ConfigurationError("no")

        keeping = at_once(lambda it: changed.append(it.log.level))
        for parts in ((keeping, refusing), (refusing, keeping)):
            self.assertRaises(ConfigurationError, self.take_up, "", *parts)
        self.assertEqual(changed, [])
        self.take_up('log_level = "debug"', reloading.log_level(changed.append))
        self.assertEqual(changed, ["debug"])

    def test_systemAuthorities(self) -> None:
        """A reload reads the system's authorities again."""
        cluster = MemoryCluster()
        cluster.start()
        self.addCleanup(cluster.stop)
        agent = cluster["server1"].agent
        assert agent is not None
        with patch.object(SYSTEM_AUTHORITIES, "reload") as reload:
            reloading.prepare_all(agent.reloading.current, agent.reloading._parts())
        reload.assert_called_once_with()

    def test_recursors(self) -> None:
        """A recursor without a usable address is refused before anything is changed."""
        error = self.assertRaises(
            ConfigurationError,
            self.take_up,
            'recursors = ["1.2.3.4:99999"]',
            reloadable_dns(None, self.load()),  # type: ignore[arg-type]
        )
        self.assertIn("1.2.3.4:99999", str(error))

    def test_values(self) -> None:
        """
        A reload applies a new limit of HTTP connections per client, C{discard_check_output} and a new filter for
        metrics.
        """
        factory = HTTPFactory(lambda request: None, Clock())  # type: ignore[arg-type,return-value]
        local = LocalState(0.0, False, Random(1))
        telemetry = Telemetry(Metrics(), Clock(), lambda: 0.0)
        self.take_up(
            "limits { http_max_conns_per_client = 7 } discard_check_output = true"
            ' telemetry { prefix_filter = ["-consul"] }',
            reloaded_parts.connections(factory),
            reloading.check_output(local),
            reloading.metric_rules(telemetry),
        )
        self.assertEqual(factory.connections_per_client_max, 7)
        self.assertIs(local.discard_output, True)
        self.assertIs(telemetry.metrics.rules("consul.raft.apply"), False)

    def test_snapshots(self) -> None:
        """A reload passes the new snapshot threshold, snapshot interval and number of trailing logs to Raft."""
        policies: list[Any] = []

        class Consensus:
            """Remembers."""

            change_policy = staticmethod(policies.append)

        self.take_up(
            'raft_snapshot_threshold = 5 raft_snapshot_interval = "9s" raft_trailing_logs = 3',
            reloadable_snapshots(Consensus()),  # type: ignore[arg-type]
        )
        self.assertEqual((policies[0].threshold, policies[0].interval, policies[0].trailing), (5, 9.0, 3))

    def test_gates(self) -> None:
        """
        After a reload, C{request_limits} refuses both a server's own requests and those of others, and C{rpc_rate}
        refuses its own. A reload without limits lets all requests pass again.
        """
        served = Served()
        rate_limiters = RateLimiters(self.load(hcl="server = true"), served.door, served.clock.seconds, Metrics())
        take_up = at_once(rate_limiters.change)
        asked = ("KVS.Get", KeyRequest(key=b"a"), Context())
        self.take_up('server = true limits { request_limits { mode = "enforcing" read_rate = 0 } }', take_up)
        for limiter in (rate_limiters.own, rate_limiters.others):
            self.assertRaises(RetryElsewhere, limiter.call, *asked)
        self.take_up("server = true limits { rpc_rate = 1 rpc_max_burst = 0 }", take_up)
        self.assertRaises(TooManyRequests, rate_limiters.own.call, *asked)
        self.take_up("server = true", take_up)
        for limiter in (rate_limiters.own, rate_limiters.others):
            limiter.call(*asked)


class Recorder:
    """A configuration, or a section of one, that records which fields are read."""

    def __init__(self, value: Section | AgentConfiguration, found: set[str], prefix: str = "") -> None:
        self._value, self._found, self._prefix = value, found, prefix

    def __getattr__(self, name: str) -> object:
        if isinstance(self._value, Section) and isinstance(derived := getattr(type(self._value), name), property):
            return derived.fget(self)
        value = getattr(self._value, name)
        if isinstance(value, Section) and not isinstance(value, SOA):
            return Recorder(value, self._found, f"{self._prefix}{name}.")
        self._found.add(self._prefix + name)
        return value


class DeclaredTests(Files):
    """Settings that are declared to change with a reload."""

    #: Read from the new configuration, though a reload does not change what follows from them elsewhere.
    BESIDES = frozenset(("alt_domain", "datacenter", "domain", "node_name", "server", "translate_wan_addrs"))
    BESIDES |= {"is_dual_stack", "is_secured"}
    #: Computed from settings that a reload changes.
    COMPUTED = frozenset(("acl.tokens", "telemetry.allowed_prefixes", "telemetry.blocked_prefixes"))
    COMPUTED |= {"cache.grows_with_catalog"}
    #: Read from the new configuration only when they are needed.
    LATER = frozenset(("audit.sinks", "enable_debug", "tls.internal_rpc.verify_outgoing"))
    LATER |= {"auto_config.intro_token", "auto_config.intro_token_file", "auto_config.server_addresses"}
    LATER |= {"disable_dns_token"}

    def test_read(self) -> None:
        """
        A reload reads exactly the settings that C{SETTINGS} marks as reloadable, apart from the exceptions that this
        class lists.
        """
        cluster = MemoryCluster()
        server = cluster["server1"]
        server.configuration |= {
            "ports": {"https": 8501, "grpc_tls": 8503},
            "enable_agent_tls_for_checks": True,
            "tls": {"grpc": self.files(SERVER), "https": self.files(SERVER)},
        }
        cluster.start()
        self.addCleanup(cluster.stop)
        assert server.agent is not None
        read: set[str] = set()
        recorder: Any = Recorder(server.agent.reloading.current, read)
        for change in reloading.prepare_all(recorder, server.agent.reloading._parts()):
            change()
        declared = {one.path for one in SETTINGS.values() if one.reload and one.path and one.help}
        self.assertEqual(read - self.BESIDES - self.COMPUTED, declared - self.LATER)
