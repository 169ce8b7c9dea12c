"""Packets and streams over TLS, between simulated hosts."""

from twisted.internet.defer import CancelledError
from twisted.internet.error import CannotListenError, MessageLengthError
from twisted.internet.protocol import Protocol
from twisted.internet.task import Clock
from twisted.protocols.tls import TLSMemoryBIOFactory

from tests import slow
from tests.transports.tls.hosts import PORT, Host, HostsTestCase
from txconsul.basics.steps import SLICE_SECONDS
from txconsul.interfaces import ISecureNetwork
from txconsul.net.dialing import factory_for
from txconsul.net.tls import handshakes
from txconsul.testing.contracts.streams import Collector, Echo
from txconsul.transports.framing import outgoing, wire


class PacketTests(HostsTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.a, self.b = self.host("10.0.0.1"), self.host("10.0.0.2")

    def test_oneConnection(self) -> None:
        """Packets of any size keep their boundaries, share a connection, and need no UDP port."""
        packets = [b"", b"x", bytes(range(256)) * 255, b"y"]
        for packet in packets:
            self.a.transport.write(packet, self.b.address)
        self.clock.advance(1)
        self.assertTrue(self.send(self.a, self.b))
        self.assertEqual(self.b.packets, [(packet, self.a.address) for packet in [*packets, b"hello"]])
        self.assertEqual(self.a.count("handshakes"), 1)
        self.assertIsNone(self.b.below.port_at("UDP", *self.b.address))
        self.assertRaises(MessageLengthError, self.a.transport.write, bytes(65508), self.b.address)

    def test_sender(self) -> None:
        """The sender is the advertised address; without one, the address of the connection with the listening port."""
        self.send(self.host("10.0.0.3", advertised=("192.0.2.1", 9000)), self.b)
        self.assertEqual(self.b.packets, [(b"hello", ("192.0.2.1", 9000))])
        receiver = self.host("fd00::2")
        self.send(self.host("fd00::1"), receiver)
        self.assertEqual(receiver.packets, [(b"hello", ("fd00::1", PORT))])

    def test_claimedAddress(self) -> None:
        """A host outside the allowed networks cannot claim an address inside, and gets no packets for that address."""
        receiver = self.host("10.0.0.3", allowed_networks=("10.0.0.0/24",))
        outside = self.host("10.9.0.1", advertised=self.a.address)
        inside = self.host("10.0.0.4", advertised=self.a.address)
        self.send(outside, receiver)
        self.send(inside, receiver)
        self.assertEqual([sender for _, sender in receiver.packets], [outside.address, self.a.address])
        self.assertTrue(self.send(receiver, self.a))
        self.assertEqual(inside.packets + outside.packets, [])

    def test_notReading(self) -> None:
        """
        While a peer does not read, the sender buffers little more than C{UNCONFIRMED_BYTES_MAX} and drops further
        packets. Packets to another peer still arrive.
        """
        other = self.host("10.0.0.3")
        self.send(self.a, self.b)
        for _ in range(200):
            for stream in self.b.below.streams:
                stream.pauseProducing()
            for _ in range(20):
                self.a.transport.write(bytes(1400), self.b.address)
            self.assertTrue(self.send(self.a, other, seconds=0.02))
            held = sum(stream._unread + stream._unsent_bytes for stream in self.a.below.streams)
            self.assertLess(held, outgoing.UNCONFIRMED_BYTES_MAX * 1.1)
        self.assertGreater(self.a.count("dropped"), 3000)

    def test_stale(self) -> None:
        """Packets that have waited for seconds are not delivered."""
        self.wire.part([self.a.below.name], [self.b.below.name])
        self.send(self.a, self.b, b"old", 2.5)
        self.wire.mend()
        self.send(self.a, self.b, b"new", 10)
        self.assertEqual(self.b.data, [b"new"])

    def test_restarted(self) -> None:
        """The first packet after a restart arrives, although the old connection was never closed."""
        self.send(self.a, self.b)
        self.b.below.kill(silent=True)
        self.assertTrue(self.send(self.a, self.host("10.0.0.2")))

    def test_silentlyLost(self) -> None:
        """
        If a connection stops delivering packets without being closed, a packet that is sent a second later still
        arrives.
        """
        self.send(self.a, self.b)
        (stream,) = self.b.below.streams
        stream.pauseProducing()
        self.assertFalse(self.send(self.a, self.b, b"first", 1))
        self.assertTrue(self.send(self.a, self.b, b"second", 1.1))

    @slow
    def test_boundedPools(self) -> None:
        """
        An agent with C{max_connections} of 8 that exchanges packets with 30 others keeps 8 outgoing and 16 incoming
        connections. No packet is lost, and a frequently used connection is never replaced.
        """
        tls = self.tls()
        hub = self.host("10.0.1.1", tls, {"max_connections": "8"})
        others = [self.host(f"10.0.2.{number}", tls) for number in range(1, 31)]
        for other in others * 2:
            self.assertTrue(self.send(hub, other))
            self.assertTrue(self.send(other, hub))
            self.assertTrue(self.send(hub, self.b))
        self.assertEqual(len(hub.below.streams), 8 + 16)
        self.assertEqual(self.b.count("handshakes"), 1)
        self.assertEqual(hub.metrics.level("memberlist.tls.connections", network="lan", direction="incoming").value, 16)

    @slow
    def test_burst(self) -> None:
        """
        The packets of 40 simultaneous senders all arrive, although the receiver has to close many of their connections
        to stay within its limit.
        """
        tls = self.tls()
        hub = self.host("10.0.1.1", tls, {"max_connections": "8"})
        for number in range(1, 41):
            self.host(f"10.0.2.{number}", tls).transport.write(b"%d" % number, hub.address)
        self.clock.advance(2)
        self.assertEqual(len(set(hub.data)), 40)
        self.assertGreater(hub.count("evicted"), 24)

    def test_silentConnections(self) -> None:
        """
        Of 50 connections that send nothing, a port keeps only 16 and closes those within 5 seconds. An agent's packet
        still arrives meanwhile.
        """
        hub = self.host("10.0.1.1", options={"max_connections": "8"})
        for _ in range(50):
            self.b.below.connect(f"tcp:10.0.1.1:{PORT}", factory_for(Protocol))
        self.clock.advance(0.1)
        self.assertEqual(len(hub.below.streams), 16)
        self.assertTrue(self.send(self.a, hub))
        self.clock.advance(5)
        self.assertEqual(len(hub.below.streams), 1)

    def test_idle(self) -> None:
        """An unused connection is closed."""
        self.send(self.a, self.b, seconds=outgoing.IDLE_SECONDS + 1)
        self.assertEqual((self.a.below.streams, self.b.below.streams), ({}, {}))

    def test_stop(self) -> None:
        """
        After C{stopListening}, no timer and no listening TCP port remain, even if a connection attempt was pending.
        """
        self.send(self.a, self.b)
        self.send(self.b, self.a)
        self.a.transport.write(b"lost", ("10.0.0.99", PORT))
        for host in (self.a, self.b):
            self.successResultOf(host.port.stopListening())
        self.clock.advance(0.1)
        self.assertIsNone(self.clock.next_time())
        self.assertIsNone(self.a.below.port_at("TCP", *self.a.address))

    def test_streams(self) -> None:
        """
        Streams work on the same port as packets, and a second listener for streams is refused. Packets still arrive
        after the listener for streams has stopped.
        """
        description = f"tcp:{PORT}:interface=0.0.0.0"
        port = self.successResultOf(self.b.network.listen(description, factory_for(Echo)))
        self.failureResultOf(self.b.network.listen(description, factory_for(Echo)), CannotListenError)
        connecting = self.a.network.connect(f"tcp:10.0.0.2:{PORT}", factory_for(Collector))
        self.clock.advance(0.1)
        collector, data = self.successResultOf(connecting), bytes(1_000_000) + b"bye"
        collector.transport.write(data)
        self.clock.advance(1)
        self.assertEqual(self.successResultOf(collector.ended), data)
        self.assertEqual(self.b.below.streams, {})
        port.stopListening()
        self.assertTrue(self.send(self.a, self.b))

    def test_cancel(self) -> None:
        """A connection attempt can be cancelled during the handshake."""
        self.b.below.listen("tcp:1", factory_for(Protocol))
        connecting = self.a.network.connect("tcp:10.0.0.2:1", factory_for(Protocol))
        self.clock.advance(0.1)
        connecting.cancel()
        self.failureResultOf(connecting, CancelledError)
        self.clock.advance(0.1)
        self.assertEqual(self.b.below.streams, {})

    def write_with_twisted(self, pieces: list[bytes]) -> None:
        """Send bytes inside Twisted's TLS, as another transport can."""
        protocol = Protocol()
        factory = TLSMemoryBIOFactory(self.a.tls.mutual("datacenter"), True, factory_for(lambda: protocol), self.clock)
        self.a.below.connect(f"tcp:10.0.0.2:{PORT}", factory)
        for piece in [*pieces, b""]:
            self.clock.advance(0.1)
            protocol.transport.write(piece)

    def test_format(self) -> None:
        """The documented format is read, in any pieces."""
        data = b"txg1P" + bytes.fromhex("00000000000000000000ffff0a000009 206d 0002 00000000") + b"hi"
        self.write_with_twisted([bytes([byte]) for byte in data])
        self.assertEqual(self.b.packets, [(b"hi", ("10.0.0.9", 8301))])

    def test_unknownFormat(self) -> None:
        """Another format inside TLS is refused, and logged."""
        self.write_with_twisted([wire.PACKETS.replace(b"1", b"2")])
        self.assertTrue(self.logged("incompatible transports"))
        self.assertEqual(self.b.below.streams, {})


class OptionTests(HostsTestCase):
    def test_invalid(self) -> None:
        """Invalid options, and links that would be without TLS, are refused."""
        for options, context, text in [
            ({"color": "red"}, {}, "unknown option 'color'"),
            ({"accept_plaintext": "yes"}, {}, "must be true or false"),
            ({"send_plaintext": "true"}, {}, "needs accept_plaintext"),
            ({"max_connections": "1"}, {}, "from 8 to"),
            ({}, {"link": "clients", "traffic": "requests"}, "ports.https"),
            ({"max_connections": "9"}, {"link": "rpc", "traffic": "calls"}, "for gossip"),
        ]:
            error = self.assertRaises(ValueError, Host, self.wire, "", self.tls(), options, **context)
            self.assertIn(text, str(error))

    def test_secure(self) -> None:
        """A network that accepts plaintext does not count as secure, and warns."""
        self.assertTrue(ISecureNetwork.providedBy(self.host("10.0.0.1").network))
        self.assertFalse(self.logged("without TLS"))
        self.assertFalse(ISecureNetwork.providedBy(self.host("10.0.0.2", None, {"accept_plaintext": "true"}).network))
        self.assertTrue(self.logged("without TLS"))


class HandshakeQueueTests(HostsTestCase):
    def test_turns(self) -> None:
        """Handshakes beyond the time of one turn run in later turns, first those that have begun."""
        clock, done = Clock(), []
        queue = handshakes.HandshakeQueue(clock)

        def step(number: int) -> None:
            clock.rightNow += SLICE_SECONDS * 0.6
            done.append(number)

        for number in range(5):
            queue.run(lambda number=number: step(number), is_first=number < 4)
        self.assertEqual(done, [0, 1])
        turn = clock.calls.pop()
        turn.func()
        self.assertEqual(done, [0, 1, 4, 2])
        clock.advance(0)
        self.assertEqual((done, queue.is_busy), ([0, 1, 4, 2, 3], False))

    def test_delayedHandshakes(self) -> None:
        """Connections whose handshakes had to wait work."""
        self.patch(handshakes.HandshakeQueue, "is_busy", True)
        self.patch(handshakes.HandshakeQueue, "run", lambda queue, step, is_first: self.clock.callLater(0.01, step))
        a, b = self.host("10.0.0.1"), self.host("10.0.0.2")
        self.assertTrue(self.send(a, b, seconds=0.2))
        self.assertTrue(self.send(a, b))
