"""Packets and streams over plain connections. The tests of the transport C{tls} cover the pool in detail."""

from random import Random
from typing import Any
from unittest.mock import Mock

from twisted.internet.address import IPv4Address
from twisted.internet.error import CannotListenError, NoProtocol
from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import alsoProvides

from txconsul.interfaces import ISecureNetwork
from txconsul.metrics.metrics import Metrics
from txconsul.net.memory import Wire
from txconsul.testing.clock import SimulatedClock
from txconsul.testing.contracts.streams import Collector, Echo
from txconsul.transports import TransportContext
from txconsul.transports.framing import FramedNetwork, wire
from txconsul.transports.framing.incoming import SLOW_HANDSHAKE_SECONDS, AcceptedConnection, Acceptor
from txconsul.transports.framing.link import LAN_CONNECT_SECONDS, WAN_CONNECT_SECONDS, FramedLink

PORT = 8302
ADVERTISED = ("10.0.0.9", 80)


class _Member(DatagramProtocol):
    """Collects packets and echoes streams, on a network without datagrams."""

    noisy = False
    transport: Any

    def __init__(self, simulated: Wire, host: str, link: str = "wan", **context: Any) -> None:
        self.address = (host, PORT)
        self.packets: list[tuple[bytes, wire.Address]] = []
        self.metrics = Metrics()
        self.below: Any = simulated.host(host, host)
        self.below.datagrams = None
        context |= {"link": link, "traffic": "gossip", "datacenter": "dc1", "node_name": host, "is_server": True}
        self.context = TransportContext(tls=Mock(spec=[]), metrics=self.metrics, **context)
        self.network = FramedNetwork(self.below, self.context, {"max_connections": "8"})
        self.listening = self.network.listen(f"tcp:{PORT}:interface={host}", Factory.forProtocol(Echo))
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

    def connect(self, network: Any, *pieces: bytes, seconds: float = 0.1) -> Collector:
        """Connect to the receiver, and send pieces that arrive one by one."""
        connecting = network.connect(f"tcp:10.0.0.1:{PORT}", Factory.forProtocol(Collector))
        self.clock.advance(seconds)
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
        """A framed network is no secure network, even over one."""
        alsoProvides(self.sender.below, ISecureNetwork)
        self.assertFalse(ISecureNetwork.providedBy(FramedNetwork(self.sender.below, self.sender.context)))

    def test_oneConnection(self) -> None:
        """Three packets to one member all arrive over a single connection."""
        for _ in range(3):
            self.send(self.sender)
        level = self.receiver.metrics.level("memberlist.framed.connections", network="wan", direction="incoming")
        self.assertEqual((len(self.receiver.packets), level.value), (3, 1))

    def test_anyPieces(self) -> None:
        """A packet is delivered even if its connection receives the data one byte at a time."""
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

    def test_timeForGreeting(self) -> None:
        """A connection has more time for its greeting between datacenters than within one."""
        lan = _Member(self.wire, "10.0.0.3", "lan")
        for host in ("10.0.0.1", "10.0.0.3"):
            self.sender.below.connect(f"tcp:{host}:{PORT}", Factory.forProtocol(Collector))
        self.clock.advance(LAN_CONNECT_SECONDS + 1)
        self.assertEqual((len(self.receiver.below.streams), len(lan.below.streams)), (1, 0))

    def crowd(self, seconds: float) -> list[int]:
        """Fill the port with unfinished greetings, connect again later, and return which connections are closed."""
        clients = [self.connect(self.sender.below, seconds=0.01) for _ in range(16)]
        for client in clients:
            client.transport.write(wire.STREAM[:2])
        self.clock.advance(seconds)
        clients.append(self.connect(self.sender.below))
        return [number for number, client in enumerate(clients) if client.ended.called]

    def test_recentGreetingsStay(self) -> None:
        """
        If the port is full of connections that have only just begun their greetings, a new connection is closed and the
        others stay.
        """
        self.assertEqual(self.crowd(0.1), [16])

    def test_slowGreetingIsReplaced(self) -> None:
        """
        If the port is full of connections whose greetings have been unfinished for C{SLOW_HANDSHAKE_SECONDS}, a new
        connection replaces the oldest.
        """
        self.assertEqual(self.crowd(SLOW_HANDSHAKE_SECONDS), [0])

    def test_emptyRead(self) -> None:
        """An empty read from the network below is not the first byte."""
        accept = Mock()
        acceptor = Acceptor(FramedLink(self.receiver.below, self.receiver.context, {}), accept)
        connection = AcceptedConnection(acceptor, IPv4Address("TCP", *self.sender.address))
        connection.makeConnection(StringTransport())
        connection.dataReceived(b"")
        connection.dataReceived(b"t")
        accept.assert_called_once_with(connection, ord("t"))

    def test_limitIsNoNumber(self) -> None:
        """A C{max_connections} that is not a decimal number raises a L{ValueError} that names the option."""
        for limit in ("many", "\N{SUPERSCRIPT NINE}"):
            with self.assertRaisesRegex(ValueError, "max_connections must be"):
                FramedNetwork(self.sender.below, self.sender.context, {"max_connections": limit})

    def test_noProtocol(self) -> None:
        """If the caller's factory makes no protocol, the attempt fails and leaves no connection."""
        connecting = self.sender.network.connect(f"tcp:10.0.0.1:{PORT}", Mock(buildProtocol=lambda _: None))
        self.clock.advance(0.1)
        self.failureResultOf(connecting, NoProtocol)
        self.assertEqual(self.sender.below.streams, {})

    def test_listensOnlyOnTCP(self) -> None:
        """Listening with the description C{ssl:443} fails with L{ValueError}."""
        self.failureResultOf(self.receiver.network.listen("ssl:443", Factory()), ValueError)

    def test_secondReceiver(self) -> None:
        """A port has only one receiver of packets."""
        opening = self.receiver.network.datagrams(f"udp:{PORT}:interface=10.0.0.1", DatagramProtocol())
        self.failureResultOf(opening, CannotListenError)

    def test_streamsOutlastPackets(self) -> None:
        """A port that receives no more packets still accepts streams."""
        self.receiver.transport.stopListening()
        self.assertEqual(self.connect(self.sender.network, b"hello").data, b"hello")

    def test_packetsWithoutReceiver(self) -> None:
        """A connection for packets is closed if the port's receiver of packets has stopped listening."""
        self.receiver.transport.stopListening()
        self.successResultOf(self.connect(self.sender.below, wire.PACKETS + wire.encode_sender(ADVERTISED)).ended)

    def test_streamWithoutListener(self) -> None:
        """A port that is open only for packets closes a stream."""
        self.successResultOf(self.receiver.listening).stopListening()
        self.successResultOf(self.connect(self.sender.network).ended)

    def test_stopTwice(self) -> None:
        """Calling C{stopListening} twice succeeds, both on the port for packets and on the port for streams."""
        for port in [self.receiver.transport, self.successResultOf(self.receiver.listening)] * 2:
            self.successResultOf(port.stopListening())

    def test_packetAfterStop(self) -> None:
        """A stopped receiver gets nothing, for example from a UDP port that closes later."""
        port = self.receiver.transport
        port.stopListening()
        port.deliver(b"ping", ADVERTISED, 0.0, self.clock.seconds())
        self.assertEqual(self.receiver.packets, [])

    def test_connectedPort(self) -> None:
        """A connected port receives only from its peer."""
        self.receiver.transport.connect(*ADVERTISED)
        self.send(_Member(self.wire, "10.0.0.3"))
        self.send(self.sender)
        self.assertEqual(self.receiver.packets, [(b"ping", ADVERTISED)])

    def test_refusalNeedsConnectedPort(self) -> None:
        """As with UDP, only a connected port learns that nothing listens."""
        closed, members = ("10.0.0.3", PORT), (self.sender, self.receiver)
        self.wire.host("empty", "10.0.0.3")
        self.sender.transport.connect(*closed)
        for member in members:
            member.connectionRefused = Mock()
            member.transport.write(b"ping", closed)
        self.clock.advance(1)
        self.assertEqual([member.connectionRefused.call_count for member in members], [1, 0])
