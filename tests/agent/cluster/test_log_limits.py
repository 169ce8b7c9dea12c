"""Hosts without a token or key cannot fill the log, at any port."""

import base64
from collections import Counter
from random import Random

import msgpack
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol
from twisted.logger import formatEvent
from twisted.names import dns

from tests import slow
from tests.agent.certificates.issued import SERVER, Files
from tests.agent.cluster.envoys import PATH, Calling
from tests.agent.cluster.secured import LoggingTestCase, acl, ask
from tests.api.http.route_samples import SAMPLES, Sample
from txconsul.net.dialing import DialTarget, dial
from txconsul.net.grpc.client import SingleCall
from txconsul.system.throttled_log import LINES_MAX

#: The lines of one kind that two agents, or two gossip pools, may log.
ALLOWED = 2 * (LINES_MAX + 2)
#: How often each thing is sent, each time from another host.
TIMES = ALLOWED + 4
PORTS = {"server": 8300, "serf_lan": 8301, "serf_wan": 8302, "http": 8500, "https": 8501, "dns": 8600}
PORTS |= {"grpc": 8502, "grpc_tls": 8503}
HTTP2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


class Sender(Protocol):
    """Sends bytes, and closes the connection a second later."""

    def __init__(self, data, clock):
        self._data, self._clock = data, clock

    def connectionMade(self):
        self.transport.write(self._data)
        self._clock.callLater(1, self.transport.loseConnection)


def query(name, kind=dns.A):
    """A DNS query."""
    message = dns.Message()
    message.addQuery(name.encode(), kind)
    return message.toStr()


def rpc(method, body):
    """A call at the server port."""
    return b"\0" + msgpack.packb({"ServiceMethod": method, "Seq": 1}) + msgpack.packb(body)


@slow
class StrangerTests(LoggingTestCase, Files):
    """A server and a client agent with all ports, ACLs, a gossip key, a rate limit and a recursor that is down."""

    def setUp(self):
        super().setUp()
        self.start(
            1,
            1,
            acl=acl(),
            encrypt=base64.b64encode(bytes(32)).decode(),
            ports=PORTS,
            tls={"https": self.files(SERVER), "grpc": self.files(SERVER)},
            recursors=["10.9.9.9"],
            limits={"request_limits": {"mode": "enforcing", "read_rate": 10, "write_rate": 10}},
        )
        self.hosts = [self.cluster.wire.host(f"stranger{number}", f"10.7.0.{number + 1}") for number in range(TIMES)]
        self.rng = Random(1)

    def connect(self, host, agent, port, protocol):
        """Connect a protocol to a port, which may be closed."""
        dial(host, DialTarget(agent.address, port), Factory.forProtocol(lambda: protocol), 5.0).addErrback(
            lambda _: None
        )

    def assertLimited(self, *expected):
        """No kind of line is above the limit, and lines with these texts were logged."""
        self.cluster.advance(12)
        kinds = Counter((event["log_level"], event["log_format"]) for event in self.events if event.get("log_format"))
        self.assertEqual({kind: count for kind, count in kinds.items() if count > ALLOWED}, {})
        self.assertEqual([formatEvent(event) for event in self.events if "log_failure" in event], [])
        self.assertEqual([text for text in expected if not self.lines(text)], [])

    def test_streams(self):
        """
        Random bytes from many hosts at each TCP port cause a limited number of log lines of each kind, and no
        traceback.
        """
        starts = {port: [b"", b"\x16\x03\x01\x00\x20"] for port in PORTS.values()}
        starts[8300] += [bytes([first]) for first in range(10)] + [rpc("No.Such", {}), rpc("KVS.Apply", {"Op": 1})]
        starts[8300] += [b"\x08" + HTTP2]
        starts[8301] += [bytes([first]) for first in (6, 9, 10, 244)]
        starts[8502] += [HTTP2]
        for host in self.hosts:
            for port, firsts in starts.items():
                for first in firsts:
                    sender = Sender(first + self.rng.randbytes(60), self.cluster.clock)
                    self.connect(host, self.cluster["server1"], port, sender)
            self.cluster.advance(0.1)
        self.assertLimited("gossip stream from", "RPC with", "gRPC with")

    def test_datagrams(self):
        """
        Random packets and failing DNS queries from many hosts cause a limited number of log lines of each kind, and no
        traceback.
        """
        for number, host in enumerate(self.hosts):
            udp = DatagramProtocol()
            udp.noisy, udp.datagramReceived = False, lambda data, address: None
            self.cluster.result(host.datagrams("udp:0", udp))
            names = [f"a{number}.{domain}" for domain in ("service.consul", "query.consul", "example.com")]
            queries = [query(name) for name in names * 2] + [query("consul", dns.NS)]
            queries += [query(f"{number}.0.0.10.in-addr.arpa", dns.PTR)]
            for agent in self.cluster.agents.values():
                for port in (8302 if agent.is_server else 8301, 8600):
                    for packet in [self.rng.randbytes(60), *(queries if port == 8600 else [b"\0", b"\1" * 60])]:
                        udp.transport.write(packet, (agent.address, port))
        self.assertLimited("gossip packet from", "DNS lookup of", "recursor", "similar lines left out")

    def test_envoys(self):
        """
        Many Envoys without a token, for existing and unknown proxies, cause a limited number of log lines of each kind.
        """
        server = self.cluster["server1"]
        ask(server, "PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}})
        for number, host in enumerate(self.hosts):
            for id in ("web-sidecar-proxy", f"invented{number}"):
                call = SingleCall(PATH, "agent", Calling(id).begin)
                call.ended.addErrback(lambda _: None)
                self.connect(host, server, 8502, call)
        self.assertLimited("Envoy connected", "Envoy gets no configuration")

    def test_routes(self):
        """
        Repeated requests to every HTTP route, without a token or with invented ones, cause a limited number of log
        lines of each kind.
        """
        server = self.cluster["server1"]

        def send(sample):
            target = sample.target if sample.target.startswith("/") else f"/v1/{sample.target}"
            for secret in ("", self.rng.randbytes(8).hex()):
                server.request(sample.method, target, sample.body, {"X-Consul-Token": secret}).addErrback(
                    lambda _: None
                )

        for sample in SAMPLES:
            before = len(self.events)
            send(sample)
            self.cluster.advance(0.25)
            if len(self.events) > before:
                for _ in range(TIMES):
                    send(sample)
                    self.cluster.advance(0.05)
        for _ in range(2 * TIMES):
            send(Sample("PUT", "kv/a"))
        self.assertLimited("exceeded allowed rate limit")
