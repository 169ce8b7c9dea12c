"""C{twist txconsul-gossip}: its options and its service, on a simulated network."""

from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from types import SimpleNamespace
from typing import Any

from twisted.application.service import IServiceMaker
from twisted.logger import eventAsText, globalLogPublisher
from twisted.plugin import getPlugins
from twisted.python.usage import UsageError
from twisted.trial.unittest import SynchronousTestCase

from txconsul.gossip.tap import DEFAULT_PORT, RETRY_SECONDS, GossipOptions, PoolService
from txconsul.net.memory import Wire
from txconsul.serf.messages import MemberStatus
from txconsul.storage.disk_thread import Inline
from txconsul.swim.timing import WAN
from txconsul.testing.clock import SimulatedClock

KEY = bytes(range(32))


def options(*arguments: str) -> GossipOptions:
    """Parse the options of a command line."""
    parsed = GossipOptions()
    parsed.parseOptions(arguments)
    return parsed


class OptionsTests(SynchronousTestCase):
    """The options."""

    def test_found(self) -> None:
        """Twisted finds one plugin named C{txconsul-gossip}, which makes L{GossipOptions}."""
        (plugin,) = [one for one in getPlugins(IServiceMaker) if one.tapname == "txconsul-gossip"]
        self.assertIsInstance(plugin.options(), GossipOptions)

    def test_all(self) -> None:
        """The command-line options are parsed into the addresses to join and the arguments of the pool."""
        said = options(
            *("--name", "one", "--bind", "0.0.0.0:1", "--advertise", "[fd00::1]:2", "--timing", "wan"),
            *("--tag", "role=db", "--tag", "empty=", "--join", "10.0.0.1", "--join", "10.0.0.2:3"),
            *("--encrypt", b64encode(KEY).decode(), "--keyring", "keys", "--snapshot", "seen"),
        )
        self.assertEqual(said.joins, [("10.0.0.1", DEFAULT_PORT), ("10.0.0.2", 3)])
        pool = said.pool
        self.assertEqual((pool["name"], pool["host"], pool["port"]), ("one", "0.0.0.0", 1))
        self.assertEqual((pool["advertise"], pool["tags"]), (("fd00::1", 2), {"role": "db", "empty": ""}))
        self.assertEqual((pool["settings"].timing, pool["keyring"].keys), (WAN, [KEY]))
        self.assertEqual((pool["keyring_file"], pool["snapshot"]), ("keys", "seen"))

    def test_mistakes(self) -> None:
        """Invalid options are refused with a reason."""
        for why, arguments in {
            "--advertise": ("--bind", "0.0.0.0"),
            "is not an IP address": ("--join", "example.com"),
            "out of range": ("--bind", "127.0.0.1:65536"),
            "key=value": ("--tag", "role"),
            "unknown timing": ("--timing", "slow"),
            "base64": ("--encrypt", "?"),
            "key": ("--encrypt", "AAAA"),
            "512": ("--tag", "a=" + "b" * 600),
        }.items():
            error = self.assertRaises(UsageError, options, *arguments)
            self.assertIn(why, str(error))


class PoolServiceTests(SynchronousTestCase):
    """Nodes that start, join, and stop."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.wire = Wire(self.clock, Random(1))
        self.wire.host("one", "10.0.0.1")
        self.failures = 0
        self.lines: list[str] = []

    @contextmanager
    def logged(self) -> Iterator[None]:
        """Record the log messages."""

        def observe(event: Any) -> None:
            if event.get("log_namespace") == "txconsul.gossip.tap":
                self.lines.append(eventAsText(event, includeTimestamp=False, includeSystem=False))

        globalLogPublisher.addObserver(observe)
        try:
            yield
        finally:
            globalLogPublisher.removeObserver(observe)

    def failed(self, reason: str) -> None:
        """Record that a service failed to start."""
        self.failures += 1

    def service(self, name: str, host: str, *more: str) -> PoolService:
        """Start a node with this name."""
        said = options("--name", name, "--bind", host, *more)
        network = self.wire.hosts.get(name) or self.wire.host(name, host)
        said.pool |= {"random": Random(name), "entropy": Random(name).randbytes}
        status = SimpleNamespace(starting=lambda: None, started=lambda: None, fail=self.failed)
        service = PoolService(network, said.joins, Inline(), lambda: status, **said.pool)
        service.startService()
        return service

    def test_pool(self) -> None:
        """A join before another node exists is retried; events are logged; a stopped node has left."""
        with self.logged():
            two = self.service("two", "10.0.0.2", "--join", "10.0.0.1", "--tag", "role=db")
            self.clock.advance(RETRY_SECONDS / 2)
            self.assertIn("10.0.0.1:7946 cannot be joined", self.lines[-1])
            one = self.service("one", "10.0.0.1")
            self.clock.advance(2 * RETRY_SECONDS)
            self.assertIn("joined by 10.0.0.1:7946", self.lines)
            self.assertIn("member-join: two 10.0.0.2:7946 role=db", self.lines)
            two.pool.do(lambda node, now: node.event("deploy", b"v1\n", now))
            two.pool.do(lambda node, now: node.query("who", b"?", now))
            self.clock.advance(5)
            self.assertEqual(self.lines.count("event: deploy b'v1\\n'"), 2)
            self.assertEqual(self.lines.count("query: who b'?' from two"), 2)
            stopping = two.stopService()
            self.clock.advance(10)
            self.successResultOf(stopping)
        self.assertEqual(one.pool.core.members.get("two").status, MemberStatus.LEFT)
        self.assertIn("member-leave: two 10.0.0.2:7946 role=db", self.lines)
        self.assertEqual(self.failures, 0)

    def test_cannotBegin(self) -> None:
        """If the port is in use, this is logged as a failure; the service can be stopped."""
        self.service("one", "10.0.0.1")
        with self.logged():
            second = self.service("one", "10.0.0.1")
        self.assertEqual(self.failures, 1)
        self.assertIn("gossip cannot start", self.lines[-1])
        self.successResultOf(second.stopService())

    def test_stopsTrying(self) -> None:
        """A stopped service does not retry to join."""
        two = self.service("two", "10.0.0.2", "--join", "10.0.0.1")
        self.clock.advance(1)
        stopping = two.stopService()
        self.clock.advance(10)
        self.successResultOf(stopping)
        self.assertEqual([call for call in self.clock.getDelayedCalls() if call.active()], [])
