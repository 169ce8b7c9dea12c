"""statsd, DogStatsD and statsite get the metrics of an agent."""

import socket
import tempfile
from math import nan
from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.clusters import MemoryClusterTestCase
from tests.waiting import DEADLINE_SECONDS
from txconsul.agent.monitoring.metric_sinks import MetricSink, sinks_for
from txconsul.metrics.metrics import Gauge, Metrics, Reported
from txconsul.metrics.prefix_filter import PrefixRules
from txconsul.providers.statsd import (
    BATCH_PACKETS,
    BATCH_SECONDS,
    DATAGRAM_BYTES,
    dogstatsd_lines,
    host_and_port,
    packets,
    statsd_lines,
)
from txconsul.testing import MemoryCluster


class FormatTests(SynchronousTestCase):
    """The lines, as Consul 1.21 sends them."""

    def setUp(self) -> None:
        """One instrument of each kind."""
        self.metrics = Metrics(hostname="host", keep_values=True)
        self.metrics.gauges(lambda: [Gauge("server.isLeader", 1), Gauge("expiry", nan)])
        self.metrics.counter("client.api.x", node="srv").add()
        self.metrics.sample("api.http", method="GET", path="v1_kv_").add(1.5)
        self.metrics.counter("idle")

    def test_statsd(self) -> None:
        """
        In statsd lines, label values are appended to the metric's name and gauges include the host name. A gauge
        without a value and an unused counter are left out.
        """
        self.assertEqual(
            list(statsd_lines(self.metrics.statsd_metrics())),
            [
                b"consul.host.server.isLeader:1.000000|g\n",
                b"consul.client.api.x.srv:1.000000|c\n",
                b"consul.api.http.GET.v1_kv_:1.500000|ms\n",
            ],
        )

    def test_dogstatsd(self) -> None:
        """In DogStatsD lines, a metric's labels become tags after the configured tags."""
        self.assertEqual(
            list(dogstatsd_lines(self.metrics.statsd_metrics(), ("team:a", "b"))),
            [
                b"consul.server.isLeader:1|g|#team:a,b\n",
                b"consul.client.api.x:1|c|#team:a,b,node:srv\n",
                b"consul.api.http:1.500000|ms|#team:a,b,method:GET,path:v1_kv_\n",
            ],
        )

    def test_filtered(self) -> None:
        """Metrics that C{prefix_filter} does not allow are left out of the statsd lines."""
        self.metrics.rules = PrefixRules(["consul.client"], [], False)
        self.assertEqual(list(statsd_lines(self.metrics.statsd_metrics())), [b"consul.client.api.x.srv:1.000000|c\n"])

    def test_manyValues(self) -> None:
        """
        Of a sample's 512 values, only the newest 128 are sent, with the sample rate 0.25. A single value in the next
        interval is sent without a rate.
        """
        sample = Metrics(keep_values=True)
        taken = sample.sample("took")
        for value in range(512):
            taken.add(value)
        lines = list(dogstatsd_lines(sample.statsd_metrics(), ()))
        self.assertEqual(len(lines), 128)
        self.assertEqual(lines[0], b"consul.took:384.000000|ms|@0.250000\n")
        sample.roll(10.0)
        taken.add(7)
        self.assertEqual(list(statsd_lines(sample.statsd_metrics())), [b"consul.took:7.000000|ms\n"])

    def test_wholeCounts(self) -> None:
        """
        The sample rates in the lines let a receiver compute the exact number of values, whether it rounds C{1/rate}
        down or to the nearest integer.
        """
        for count in (128, 129, 250, 255, 256, 257, 128 * 6, 128 * 93, 12_345, 128 * 100_000, 987_654_321):
            reported = [Reported("ms", "took", "took", (), [1.0] * 128, 128 / count)]
            for lines in (statsd_lines(reported), dogstatsd_lines(reported, ["a:b"])):
                rates = [float(line.partition(b"|@")[2].partition(b"|")[0] or 1) for line in lines]
                for rounded in (int, round):
                    self.assertEqual(sum(rounded(1 / rate) for rate in rates), count)

    def test_clientsText(self) -> None:
        """
        Spaces, separators and newlines in a label's value become underscores, so that a client's text cannot add lines,
        values or tags.
        """
        metrics = Metrics()
        metrics.counters("query", "service").add("a b:1|c\nx,y")
        self.assertEqual(list(statsd_lines(metrics.statsd_metrics())), [b"consul.query.a_b_1_c_x_y:1.000000|c\n"])
        self.assertEqual(
            list(dogstatsd_lines(metrics.statsd_metrics(), ())), [b"consul.query:1|c|#service:a_b_1_c_x_y\n"]
        )

    def test_invalidText(self) -> None:
        """A client's bytes that are not UTF-8 are replaced, so that the other metrics are still sent."""
        metrics = Metrics()
        metrics.counters("query", "tag").add("a\udcff")
        self.assertEqual(list(statsd_lines(metrics.statsd_metrics())), [b"consul.query.a_:1.000000|c\n"])

    def test_packets(self) -> None:
        """L{packets} groups all lines, whole and in order, into datagrams of at most C{DATAGRAM_BYTES}."""
        lines = [b"%d:1|c\n" % number for number in range(1000)]
        found = list(packets(lines))
        self.assertEqual(b"".join(found), b"".join(lines))
        self.assertTrue(all(len(packet) <= DATAGRAM_BYTES and packet.endswith(b"\n") for packet in found))


class _Datagrams(DatagramProtocol):
    def __init__(self) -> None:
        self.got = b""

    def datagramReceived(self, datagram: bytes, addr: object) -> None:
        self.got += datagram


class _Lines(Protocol):
    def dataReceived(self, data: bytes) -> None:
        self.factory.got += data  # type: ignore[union-attr]


class SinkTests(MemoryClusterTestCase):
    """A server with the three sinks, which run on another host."""

    def setUp(self) -> None:
        """The sinks do not run yet."""
        telemetry = {
            "statsd_address": "test:9125",
            "dogstatsd_addr": "test",
            "dogstatsd_tags": ["team:a"],
            "statsite_address": "test:9126",
            "disable_hostname": True,
        }
        self.start(1, configuration={"telemetry": telemetry})

    def test_sent(self) -> None:
        """
        statsd, DogStatsD and statsite each get the count of three catalog queries exactly once, although they start
        after the agent.
        """
        self.cluster.advance(25)
        statsd, dogstatsd, statsite = _Datagrams(), _Datagrams(), Factory.forProtocol(_Lines)
        statsite.got = b""
        client = self.cluster.client
        self.successResultOf(client.datagrams("udp:9125:interface=0.0.0.0", statsd))
        self.successResultOf(client.datagrams("udp:8125:interface=0.0.0.0", dogstatsd))
        self.successResultOf(client.listen("tcp:9126", statsite))
        self.cluster.advance(10)
        for _ in range(3):
            self.cluster["server1"].ask("GET", "/v1/catalog/service/web")
        self.cluster.advance(21)
        for got in (statsd.got, statsite.got):
            self.assertEqual(got.count(b"consul.catalog.service.query.web:3.000000|c\n"), 1)
            self.assertIn(b"consul.server.isLeader:1.000000|g\n", got)
        self.assertEqual(dogstatsd.got.count(b"consul.catalog.service.query:3|c|#team:a,service:web\n"), 1)

    def test_statsiteRestarts(self) -> None:
        """After statsite has closed the connection, the next interval opens another one."""
        statsite = Factory.forProtocol(_Lines)
        statsite.got = b""
        connections: list[Any] = []
        build = statsite.buildProtocol
        statsite.buildProtocol = lambda addr: connections.append(build(addr)) or connections[-1]
        self.successResultOf(self.cluster.client.listen("tcp:9126", statsite))
        self.cluster.advance(25)
        connections[0].transport.loseConnection()
        self.cluster.advance(1)
        statsite.got = b""
        self.cluster.advance(15)
        self.assertEqual(len(connections), 2)
        self.assertIn(b"consul.server.isLeader:1.000000|g\n", statsite.got)


@slow
class AddressTests(SynchronousTestCase):
    """The forms of addresses, and intervals with very many lines."""

    def setUp(self) -> None:
        """An interval with 5,000 counters."""
        self.cluster = MemoryCluster(0)
        metrics = Metrics(keep_values=True)
        for number in range(5000):
            metrics.counter(f"n{number}").add()
        self.statsd_metrics = metrics.statsd_metrics()
        self.lines = list(dogstatsd_lines(self.statsd_metrics, ()))

    def sink(self, address: str) -> MetricSink:
        """The sink of C{dogstatsd_addr}."""
        settings: Any = SimpleNamespace(
            statsite_address="", statsd_address="", dogstatsd_addr=address, dogstatsd_tags=(), sinks=()
        )
        (sink,) = sinks_for(settings, self.cluster.client)
        self.addCleanup(sink.close)
        return sink

    def test_forms(self) -> None:
        """
        L{host_and_port} defaults to the host 127.0.0.1 and the port 8125, and accepts IPv6 addresses. A Unix socket or
        an invalid port raises L{ValueError}.
        """
        for address, parsed in {
            ":9125": ("127.0.0.1", 9125),
            "stats:": ("stats", 8125),
            "[::1]:9125": ("::1", 9125),
            "[fd00::a]": ("fd00::a", 8125),
            "fd00::a": ("fd00::a", 8125),
        }.items():
            self.assertEqual(host_and_port(address), parsed)
        for address in ("unix:///socket", "stats:no-such-port", "stats:70000"):
            self.assertRaises(ValueError, host_and_port, address)

    def test_paced(self) -> None:
        """Datagrams are sent in batches, so that the receiver's buffer does not overflow."""
        receiver = _Datagrams()
        self.successResultOf(self.cluster.client.datagrams("udp:9125:interface=0.0.0.0", receiver))
        self.sink("test:9125").send(self.statsd_metrics)
        self.cluster.advance(BATCH_SECONDS / 2)
        self.assertTrue(0 < len(receiver.got) <= BATCH_PACKETS * DATAGRAM_BYTES)
        self.cluster.advance(1)
        self.assertEqual(sorted(receiver.got.splitlines(keepends=True)), sorted(self.lines))

    def test_unix(self) -> None:
        """
        A DogStatsD Unix socket that appears after the sink has started gets all lines of the next interval, even if it
        reads them only later.
        """
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        sink = self.sink(f"unix://{directory.name}/socket")
        self.successResultOf(sink.connect())
        sink.send(self.statsd_metrics)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
            receiver.bind(f"{directory.name}/socket")
            receiver.settimeout(DEADLINE_SECONDS)
            self.cluster.advance(10)
            sink.send(self.statsd_metrics)
            self.cluster.advance(1)
            for packet in packets(self.lines):
                self.assertEqual(receiver.recv(9999), packet)


class StartTests(SynchronousTestCase):
    """C{telemetry.retry_failed_connection}."""

    def begin(self, **telemetry: Any) -> MemoryCluster:
        """Start an agent."""
        cluster = MemoryCluster(1, configuration={"telemetry": {"retry_failed_connection": False, **telemetry}})
        self.addCleanup(cluster.stop)
        statsite = Factory.forProtocol(_Lines)
        statsite.got = b""
        self.successResultOf(cluster.client.listen("tcp:9126", statsite))
        cluster["server1"].start()
        cluster.advance(20)
        return cluster

    def test_refused(self) -> None:
        """
        With C{retry_failed_connection} off, the agent stops if a metrics server cannot be reached, and the error names
        the sink and its address.
        """
        for key, address, kind in (
            ("statsite_address", "test:9127", "statsite"),
            ("statsd_address", "nosuch", "statsd"),
            ("dogstatsd_addr", "nosuch", "dogstatsd"),
        ):
            agent = self.begin(**{key: address})["server1"]
            self.assertFalse(agent.is_up)
            assert agent.failure is not None
            self.assertIn(f"sink={kind} address={address} error=", agent.failure.getErrorMessage())

    def test_reached(self) -> None:
        """Without C{retry_failed_connection}, the agent starts if all servers for metrics can be reached."""
        cluster = self.begin(statsite_address="test:9126", dogstatsd_addr="test")
        self.assertTrue(cluster["server1"].leads)

    def test_retried(self) -> None:
        """With C{retry_failed_connection} on, the agent starts although its statsite server cannot be reached."""
        cluster = self.begin(statsite_address="test:9127", retry_failed_connection=True)
        self.assertTrue(cluster["server1"].leads)

    def test_closedWhileConnecting(self) -> None:
        """A stop during the first connection is no error."""
        sink = MetricSink(SimpleNamespace(name="slow"), {}, SimpleNamespace(clock=Clock()), "sink=slow")
        self.patch(sink, "load", lambda: SimpleNamespace(connect=Deferred))
        connecting = sink.connect()
        self.assertNoResult(connecting)
        sink.close()
        self.successResultOf(connecting)
