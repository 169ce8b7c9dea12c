"""Packets and streams over plain connections. The tests of the transport C{tls} cover the pool in detail."""

from __future__ import annotations

from random import Random
from typing import Any
from unittest.mock import Mock

from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import alsoProvides

from txconsul.interfaces import ISecureNetwork
from txconsul.metrics.metrics import Metrics
from txconsul.net.memory import Wire
from txconsul.testing.clock import SimulatedClock
from txconsul.testing.contracts.streams import Collector, Echo
from txconsul.transports import TransportContext
from txconsul.transports.framing import FramedNetwork, wire
from txconsul.transports.framing.link import WAN_CONNECT_SECONDS

PORT = 8302
ADVERTISED = ("10.0.0.9", 80)


class _Member(DatagramProtocol):
    """Collects packets and echoes streams, on a network without datagrams."""

    noisy = False
    transport: Any

    def __init__(self, simulated: Wire, host: str, **context: Any) -> None:
        self.address = (host, PORT)
        self.packets: list[tuple[bytes, wire.Address]] = []
        self.metrics = Metrics()
        self.below: Any = simulated.host(host, host)
        self.below.datagrams = None
        context |= {"link": "wan", "traffic": "gossip", "datacenter": "dc1", "node_name": host, "is_server": True}
        self.context = TransportContext(tls=Mock(spec=[]), metrics=self.metrics, **context)
        self.network = FramedNetwork(self.below, self.context, {"max_connections": "8"})
        self.network.listen(f"tcp:{PORT}:interface={host}", Factory.forProtocol(Echo))
        self.network.datagrams(f"udp:{PORT}:interface={host}", self)

    def datagramReceived(self, datagram: bytes, addr: wire.Address) -> None:
        self.packets.append((datagram, addr))

    def count(self, name: str) -> int:
        return self.metrics.counter(f"memberlist.framed.{name}", network="wan").count


class FramingTests(SynchronousTestCase):
    """A receiver that allows one network, and a sender in it."""

    def setUp(self) -> None:
        self.clock = SimulatedClock(1000.0)
        self.wire = Wire(self.clock, Random(1))
        self.receiver = _Member(self.wire, "10.0.0.1", allowed_networks=("10.0.0.0/24",))
        self.sender = _Member(self.wire, "10.0.0.2", advertised=ADVERTISED)

    def send(self, sender: _Member) -> None:
        """Send a packet to the receiver."""
        sender.transport.write(b"ping", self.receiver.address)
        self.clock.advance(0.1)

    def connect(self, network: Any, *pieces: bytes) -> Collector:
        """Connect to the receiver, and send pieces that arrive one by one."""
        connecting = network.connect(f"tcp:10.0.0.1:{PORT}", Factory.forProtocol(Collector))
        self.clock.advance(0.1)
        client: Collector = self.successResultOf(connecting)
        for piece in pieces:
            client.transport.write(piece)
            self.clock.advance(0.1)
        return client

    def test_senderInAllowedNetwork(self) -> None:
        """A packet has the address that its sender advertises."""
        self.send(self.sender)
        self.assertEqual(self.receiver.packets, [(b"ping", ADVERTISED)])

    def test_senderOutside(self) -> None:
        """A packet from outside the allowed networks has the host of its connection."""
        self.send(_Member(self.wire, "10.0.1.2", advertised=ADVERTISED))
        self.assertEqual(self.receiver.packets, [(b"ping", ("10.0.1.2", 80))])

    def test_errorInReceiver(self) -> None:
        """An error in the receiver is logged, and the connection stays open."""
        self.receiver.datagramReceived = Mock(side_effect=KeyError)
        self.send(self.sender)
        level = self.receiver.metrics.level("memberlist.framed.connections", network="wan", direction="incoming")
        self.assertEqual((len(self.flushLoggedErrors(KeyError)), level.value), (1, 1))

    def test_notSecure(self) -> None:
        """It is no secure network, even over one."""
        alsoProvides(self.sender.below, ISecureNetwork)
        self.assertFalse(ISecureNetwork.providedBy(FramedNetwork(self.sender.below, self.sender.context)))

    def test_oneConnection(self) -> None:
        """The packets for one member share a connection."""
        for _ in range(3):
            self.send(self.sender)
        level = self.receiver.metrics.level("memberlist.framed.connections", network="wan", direction="incoming")
        self.assertEqual((len(self.receiver.packets), level.value), (3, 1))

    def test_anyPieces(self) -> None:
        """The network below may deliver single bytes."""
        data = wire.PACKETS + wire.encode_sender(ADVERTISED) + wire.encode_packet(b"ping", 0)
        self.connect(self.sender.below, *(bytes([byte]) for byte in data))
        self.assertEqual(self.receiver.packets, [(b"ping", ADVERTISED)])

    def test_closedPort(self) -> None:
        """A packet for a closed port counts as dropped."""
        self.sender.transport.write(b"ping", ("10.0.0.1", 1))
        self.clock.advance(1)
        self.assertEqual(self.sender.count("dropped"), 1)

    def test_streamHasNoLifetime(self) -> None:
        """A stream works after an hour of silence, since it may carry calls."""
        client = self.connect(self.sender.network)
        self.clock.advance(3600)
        client.transport.write(b"bye")
        self.clock.advance(1)
        self.assertEqual(self.successResultOf(client.ended), b"bye")

    def test_unknownFormat(self) -> None:
        """A connection without the greeting is refused."""
        client = self.connect(self.sender.below, b"hello")
        self.assertEqual((self.successResultOf(client.ended), self.receiver.count("refused")), (b"", 1))

    def test_unfinishedGreeting(self) -> None:
        """A connection that does not finish its greeting is closed."""
        client = self.connect(self.sender.below, wire.STREAM[:2])
        self.assertNoResult(client.ended)
        self.clock.advance(WAN_CONNECT_SECONDS)
        self.successResultOf(client.ended)

    def test_silentConnections(self) -> None:
        """If too many connections are silent, the oldest are closed."""
        clients = [self.connect(self.sender.below) for _ in range(20)]
        self.assertEqual([client.ended.called for client in clients], [True] * 4 + [False] * 16)
        self.assertEqual(self.receiver.count("evicted"), 4)
