"""
Questions with mistakes in them, put to a whole DNS edge: a durable server, its catalog, UDP, TCP and a recursor that
is not there, all in memory.
"""

from collections.abc import Iterator
from contextlib import nullcontext
from random import Random
from typing import Any

from twisted.internet.testing import StringTransport

from tests.agent.server.one_server import OneServer
from tests.api.dns.asking import NOW, TYPES, FakeNetwork
from tests.counting import at_most_lines
from tests.fuzz.target import mutated
from txconsul.api.dns.message import EDNS, Malformed, Message, Question, decode, encode, make_name
from txconsul.api.dns.server import DNSServer
from txconsul.api.dns.settings import DNSSettings
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck

#: The lines of Python for one packet over both transports.
PACKET_LINES_MAX = 200_000
NAMES = (
    "web.service.consul",
    "many.service.consul",
    "v1.many.service.dc1.consul",
    "_web._tcp.service.consul",
    "_many._v1.service.dc1.dc.consul",
    "n1.node.consul",
    "alias.service.consul",
    "0a000001.addr.consul",
    "web.virtual.consul",
    "web.connect.consul",
    "web.ingress.consul",
    "web.query.consul",
    "1.0.0.10.in-addr.arpa",
    "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa",
    "consul",
    "www.example.org",
    ".",
)
SIZES = (None, 0, 512, 700, 1232, 4096, 65535)
#: EDNS options: a cookie, a client's subnet, an unknown one.
OPTIONS = (((10, b"12345678"),), ((8, b"\0\1\x18\0\x0a\0\0"),), ((65001, b""), (8, b"\0\2\0\0")), ())


def questions(rng: Random) -> Iterator[bytes]:
    """An endless sequence of valid questions."""
    kinds = list(TYPES.values())
    while True:
        name = rng.choice(NAMES)
        message = Message(
            id=rng.randrange(1 << 16),
            recursion_desired=rng.random() < 0.7,
            questions=[Question(make_name("" if name == "." else name), rng.choice(kinds))],
        )
        if (size := rng.choice(SIZES)) is not None:
            message.additional.append(EDNS(size, rng.choice(OPTIONS)).record())
        yield encode(message)


class Edge:
    """
    The DNS server, with both transports.

    @ivar counts: packets with and without a response.
    """

    def __init__(self, **settings: Any) -> None:
        self.one = OneServer()
        self._register("n1", "10.0.0.1", service=NodeService(id="web", service="web", port=80), node_meta={"a": "b"})
        self._register("n2", "2001:db8::1", service=NodeService(id="web", service="web", port=81, tags=("v1",)))
        self._register(
            "n3", "web.service.consul", service=NodeService(id="a", service="alias", address="www.example.org")
        )
        for number in range(40):
            node = f"m{number}"
            check = HealthCheck(node=node, check_id="c", status="critical" if number % 7 == 0 else "passing")
            service = NodeService(id="many", service="many", port=number, tags=("v1",))
            self._register(node, f"10.1.0.{number}", service=service, checks=(check,))
        self.network: Any = FakeNetwork(self.one.clock)
        settings = {"recursors": (("192.0.2.53", 53),), "enable_truncate": True, **settings}
        self.server = DNSServer(
            self.one.server.door,
            DNSSettings(datacenter="dc1", **settings),
            self.network,
            Random(1),
            Random(2),
            lambda: NOW,
        )
        self._udp = self.server.datagrams()
        self._sent: list[bytes] = []
        self._udp.makeConnection(self)
        self.counts = {"answered": 0, "not answered": 0}

    def _register(self, node: str, address: str, **more: Any) -> None:
        self.one.ask("Catalog.Register", RegisterRequest(datacenter="dc1", node=node, address=address, **more))

    def write(self, data: bytes, address: Any) -> None:
        """The edge sends a datagram."""
        self._sent.append(data)

    def ask_udp(self, packet: bytes) -> list[bytes]:
        """Return the answer to a datagram. Waiting for recursors ends at once."""
        self._sent = []
        self._udp.datagramReceived(packet, ("192.0.2.1", 5353))
        self._pass_time()
        return self._sent

    def ask_tcp(self, packet: bytes, rng: Random) -> list[bytes]:
        """Return the answer to a message in pieces, on its own connection."""
        protocol: Any = self.server.streams.buildProtocol(None)
        transport = StringTransport()
        protocol.makeConnection(transport)
        data = len(packet).to_bytes(2, "big") + packet
        cut = rng.randrange(len(data) + 1)
        protocol.dataReceived(data[:cut])
        protocol.dataReceived(data[cut:])
        self._pass_time()
        protocol.connectionLost()
        found, stream = [], transport.value()
        while stream:
            length = int.from_bytes(stream[:2], "big")
            found.append(stream[2 : 2 + length])
            stream = stream[2 + length :]
        return found

    def _pass_time(self) -> None:
        if self.network.places or self.network.connections:
            self.one.clock.advance(30)
            self.network.connections.clear()
            self.network.sent.clear()

    def try_packet(self, packet: bytes, rng: Random) -> None:
        """
        Ask, and see that the answer, if there is one, is an answer.

        @raise AssertionError: it is not; or there are several.
        """
        for answers in (self.ask_udp(packet), self.ask_tcp(packet, rng)):
            assert len(answers) <= 1, "several answers"
            self.counts["answered" if answers else "not answered"] += 1
            for answer in answers:
                found = decode(answer)
                assert found.response and answer[:2] == packet[:2], "an answer to another question"


def attack(edge: Edge, rng: Random, packets: int, counted: int = 1) -> None:
    """
    Send this number of packets to the server, over both transports.

    @param counted: the work for one of this many packets is counted, which is slow.
    @raise AssertionError: an answer is invalid, or needs too much work; the text contains the packet.
    """
    asked = questions(rng)
    for number in range(packets):
        packet = mutated(next(asked), rng)
        try:
            with at_most_lines(PACKET_LINES_MAX) if number % counted == 0 else nullcontext():
                edge.try_packet(packet, rng)
        except (AssertionError, Malformed) as error:
            raise AssertionError(f"packet {number}, {packet.hex()}: {error}") from error
