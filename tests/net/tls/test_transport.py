"""TLS on the sockets of the default network, with the standard library's TLS on the other side."""

import contextlib
import socket
from random import Random
from typing import Any

from OpenSSL import SSL, crypto
from twisted.internet.error import ConnectionDone, ConnectionLost
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.net.fake_pollers import Poller, Producer, Recorder
from tests.net.tls.chains import INTERMEDIATE, SERVER, identity, with_wrong_signature
from tests.net.tls.memory_client import Client
from txconsul.basics.steps import SLICE_SECONDS
from txconsul.net.stream import Stream
from txconsul.net.tls import transport
from txconsul.net.tls.chains import current_store
from txconsul.net.tls.contexts import server_options
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.net.tls.records import PublicRecords
from txconsul.net.tls.transport import TLSTransport


class TransportTests(SynchronousTestCase):
    """One accepted connection."""

    def setUp(self) -> None:
        self.clock, self.poller, self.client, self.protocol = Clock(), Poller(), Client(), Recorder()
        self.handshakes = HandshakeQueue(self.clock)
        ours, self.theirs = socket.socketpair()
        for end in ours, self.theirs:
            end.setblocking(False)
            self.addCleanup(end.close)
        self.stream = Stream(ours, "", self.clock, self.poller)
        options = server_options(identity(SERVER), verify_incoming=False)
        self.tls = TLSTransport(options, self.protocol, is_client=False, handshakes=self.handshakes)
        self.stream.start(self.tls)

    def send(self, data: bytes) -> None:
        if data:
            self.theirs.sendall(data)
            self.poller.read(self.stream)
        self.receive()

    def receive(self) -> None:
        self.poller.end_turn()
        with contextlib.suppress(BlockingIOError):
            while data := self.theirs.recv(1 << 20):
                self.client.incoming.write(data)
                if self.stream in self.poller.watched:
                    self.poller.write(self.stream)

    def establish(self) -> None:
        for _ in range(3):
            self.send(self.client.step())

    def test_writesAreJoined(self) -> None:
        """The writes of a turn are one record."""
        self.establish()
        for piece in b"a", b"b", b"c":
            self.tls.write(piece)
        self.receive()
        self.assertEqual(self.client.records(), [b"abc"])

    def test_errorOfOthers(self) -> None:
        """
        A record that arrives in two pieces is delivered, even if other code has left an error in OpenSSL's error queue.
        """
        self.establish()
        store = current_store(identity(SERVER, INTERMEDIATE).trusted)
        careless = crypto.X509StoreContext(store, crypto.X509.from_cryptography(with_wrong_signature(SERVER[0])))
        self.assertRaises(crypto.X509StoreContextError, careless.verify_certificate)
        record = self.client.encrypt(b"whole")
        self.send(record[:9])
        self.send(record[9:])
        self.assertEqual(self.protocol.data, b"whole")

    def test_anySizes(self) -> None:
        """Messages arrive whole in both directions, however their records are split."""
        self.establish()
        self.protocol.react = self.tls.write
        rng, sent = Random(1), b""
        for size in 1, 2047, 2048, 2049, 16383, 16384, 16385, 32768, 100_000, 5:
            message = rng.randbytes(size)
            sent += message
            data = self.client.encrypt(message)
            while data:
                cut = rng.choice((1, 5, 3000, 40_000))
                self.send(data[:cut])
                data = data[cut:]
        self.assertEqual(b"".join(self.client.records()), sent)

    def test_producer(self) -> None:
        """A producer is paused while the peer does not read, and nothing is lost."""
        self.establish()
        producer: Any = Producer()
        self.tls.registerProducer(producer, True)
        for _ in range(1000):
            self.tls.write(b"a" * 1000)
        self.assertEqual(producer.calls, ["pause"])
        self.receive()
        self.assertEqual(producer.calls, ["pause", "resume"])
        self.assertEqual(len(b"".join(self.client.records())), 1_000_000)

    def test_peerNeverCloses(self) -> None:
        """The socket is closed two minutes after a close_notify that the peer ignores."""
        self.establish()
        self.tls.loseConnection()
        self.receive()
        self.clock.advance(119)
        self.assertNotEqual(self.stream.fileno(), -1)
        self.clock.advance(1)
        self.assertEqual(self.stream.fileno(), -1)

    def test_slowPeerMayClose(self) -> None:
        """
        The two minutes that a peer has for closing start when it last took data, here 500 seconds after the close.
        """
        self.establish()
        self.patch(Stream, "stalled_seconds", lambda _: max(self.clock.seconds() - 500, 0))
        self.tls.loseConnection()
        self.receive()
        self.clock.pump([1] * 619)
        self.assertNotEqual(self.stream.fileno(), -1)
        self.clock.advance(1)
        self.assertEqual(self.stream.fileno(), -1)

    def test_halfCloseHasNoLimit(self) -> None:
        """A connection that has only stopped sending stays open."""
        self.establish()
        self.tls.loseWriteConnection()
        self.receive()
        self.clock.advance(1000)
        self.assertNotEqual(self.stream.fileno(), -1)

    def test_closeLeavesNoTimer(self) -> None:
        """Aborting a connection that waits for the peer's close leaves no timer."""
        self.establish()
        self.tls.loseConnection()
        self.tls.abortConnection()
        self.clock.advance(0)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_close(self) -> None:
        """What was written is sent before close_notify, and the connection ends with that of the peer."""
        self.establish()
        self.tls.write(b"bye")
        self.tls.loseConnection()
        self.tls.write(b"too late")
        self.receive()
        self.assertEqual(self.client.records(), [b"bye", b""])
        self.assertIsNone(self.protocol.reason)
        self.client.tls.unwrap()
        self.send(self.client.outgoing.read())
        self.clock.advance(0)
        self.assertIs(self.protocol.reason, ConnectionDone)

    def test_closeWithUnsentData(self) -> None:
        """A large write and then close_notify both arrive when the producer is unregistered before the close."""
        self.establish()
        producer: Any = Producer()
        self.tls.registerProducer(producer, True)
        self.tls.write(b"a" * 1_000_000)
        self.tls.unregisterProducer()
        self.tls.loseConnection()
        self.receive()
        records = self.client.records()
        self.assertEqual((len(b"".join(records)), records[-1]), (1_000_000, b""))

    def test_closedBelow(self) -> None:
        """What was written is also sent if the connection below TLS is closed in the same turn."""
        self.establish()
        self.tls.write(b"bye")
        self.stream.loseConnection()
        self.receive()
        self.assertEqual(self.client.records(), [b"bye"])

    def test_truncated(self) -> None:
        """An end without close_notify is not a clean one."""
        self.establish()
        self.theirs.shutdown(socket.SHUT_WR)
        self.poller.read(self.stream)
        self.assertIs(self.protocol.reason, ConnectionLost)

    def test_damaged(self) -> None:
        """A damaged record ends the connection, after the records before it are delivered."""
        self.establish()
        good, bad = self.client.encrypt(b"good"), self.client.encrypt(b"bad")
        self.send(good + bad[:-1] + bytes([bad[-1] ^ 1]) + self.client.encrypt(b"later"))
        self.assertEqual((self.protocol.data, self.protocol.reason), (b"good", SSL.Error))

    def use_up_turn(self) -> None:
        def step() -> None:
            self.clock.rightNow += 2 * SLICE_SECONDS

        self.handshakes.run(step)

    def test_handshakeWaits(self) -> None:
        """
        When a turn's time for handshakes is used up, each handshake step waits for the next turn. Data that comes with
        the last step is delivered then, and the socket is not read meanwhile.
        """
        for _ in range(3):
            data = self.client.step()
            if self.client.tls.version() is not None:
                break
            self.use_up_turn()
            self.send(data)
            self.assertEqual(self.client.incoming.pending, 0)
            self.clock.advance(0)
            self.receive()
        self.use_up_turn()
        self.send(data + self.client.encrypt(b"request"))
        self.assertEqual((self.protocol.data, self.poller.watched[self.stream]), (b"", (False, False)))
        self.clock.advance(0)
        self.assertEqual((self.protocol.data, self.poller.watched[self.stream]), (b"request", (True, False)))

    def test_clientGivesUp(self) -> None:
        """No handshake is done for a client that has disconnected while it waited."""
        self.use_up_turn()
        self.send(self.client.step())
        self.theirs.close()
        self.poller.read(self.stream)
        self.clock.advance(0)
        self.assertIsNone(self.tls.getHandle().get_cipher_name())


class PublicTransportTests(TransportTests):
    """The same without private names of pyOpenSSL."""

    def setUp(self) -> None:
        self.patch(transport, "records_of", PublicRecords)
        super().setUp()
