"""Copying bytes between two connections."""

import socket
from unittest import mock, skipUnless

from twisted.internet.error import ConnectionDone, ConnectionLost
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.net.fake_pollers import Poller, Reactor
from tests.net.protocols import Side, Sides
from tests.net.tls.chains import SERVER, identity
from tests.net.tls.memory_client import Client
from txconsul.basics.steps import SLICE_SECONDS
from txconsul.metrics.metrics import Metrics
from txconsul.net.dialing import factory_for
from txconsul.net.memory.stream import READ_BYTES_MAX, WINDOW_BYTES, WRITE_BYTES_HELD_MAX
from txconsul.net.poller import BulkPoller, ReactorPoller
from txconsul.net.relay import Relay
from txconsul.net.stream import Stream
from txconsul.net.tls.contexts import server_options
from txconsul.net.tls.transport import TLSTransport
from txconsul.system import IS_LINUX
from txconsul.testing import MemoryCluster

LARGE = bytes(range(256)) * 16384


class PromisedTransport:
    """Has only what C{INetwork} promises of a transport, and so no C{stopProducing}."""

    def __init__(self, transport):
        for name in ("write", "loseConnection", "abortConnection", "pauseProducing", "resumeProducing"):
            setattr(self, name, getattr(transport, name))
        self.registerProducer = transport.registerProducer
        self.unregisterProducer = transport.unregisterProducer


class RelayTests(SynchronousTestCase):
    """A caller and a target on the network in memory, and a relay with the least transports between them."""

    def setUp(self):
        self.cluster = MemoryCluster(0)
        self.host = self.cluster.wire.host("relay", "10.0.0.1")
        self.ended = []
        self.relay = Relay(BulkPoller(), self.ended.append)
        self.relay.near.counter = self.counter = Metrics().counter("bytes")
        for end in (self.relay.near, self.relay.far):
            end.makeConnection = lambda transport, made=end.makeConnection: made(PromisedTransport(transport))

    def connect(self, end, port):
        """Give an end its connection, and return the protocol at the other side."""
        self.host.listen(f"tcp:{port}", factory_for(lambda: end))
        side = self.cluster.result(self.cluster.client.connect(f"tcp:10.0.0.1:{port}", Sides(Side)))
        self.cluster.advance(1)
        return side

    def connect_both(self):
        return self.connect(self.relay.near, 1), self.connect(self.relay.far, 2)

    def test_bothDirections(self):
        """Bytes pass in both directions, and each end counts those that it receives."""
        caller, target = self.connect_both()
        caller.transport.write(b"question")
        target.transport.write(b"answer")
        self.cluster.advance(1)
        self.assertEqual((target.data, caller.data, self.counter.count), (b"question", b"answer", 8))

    def test_earlyData(self):
        """A caller that sends much before the target is connected waits, and loses nothing."""
        caller = self.connect(self.relay.near, 1)
        caller.transport.write(LARGE)
        self.cluster.advance(5)
        self.assertLessEqual(len(self.relay.near.early_data), READ_BYTES_MAX)
        target = self.connect(self.relay.far, 2)
        self.cluster.advance(5)
        self.assertEqual(target.data, LARGE)

    def test_slowReader(self):
        """While the target reads nothing, the relay takes a bounded amount. The rest arrives later, before the end."""
        caller, target = self.connect_both()
        target.transport.pauseProducing()
        caller.transport.write(LARGE)
        caller.transport.loseConnection()
        self.cluster.advance(5)
        self.assertLessEqual(self.counter.count, WINDOW_BYTES + WRITE_BYTES_HELD_MAX + READ_BYTES_MAX)
        target.transport.resumeProducing()
        self.cluster.advance(5)
        self.assertEqual((target.data == LARGE, target.reason, self.ended), (True, ConnectionDone, [self.relay]))

    def test_resetWhilePaused(self):
        """If a target that reads nothing is reset, the caller's connection ends, too."""
        caller, target = self.connect_both()
        target.transport.pauseProducing()
        caller.transport.write(LARGE)
        self.cluster.advance(5)
        target.transport.abortConnection()
        self.cluster.advance(5)
        self.assertEqual((caller.reason is not None, self.ended), (True, [self.relay]))

    def test_endsWithLastConnection(self):
        """The relay is not over while one connection still has bytes to send."""
        caller, target = self.connect_both()
        target.transport.pauseProducing()
        caller.transport.write(bytes(WINDOW_BYTES + 1))
        caller.transport.loseConnection()
        self.cluster.advance(5)
        self.assertEqual((self.relay.near.relay, self.ended), (None, []))

    def test_discard(self):
        """Discarding the end without a connection aborts the other, and ends the relay once."""
        target = self.connect(self.relay.far, 2)
        self.relay.near.discard()
        self.relay.near.discard()
        self.cluster.advance(1)
        self.assertEqual((target.reason, self.ended), (ConnectionLost, [self.relay]))

    def test_connectedAfterAbort(self):
        """A connection that is made after the abort is aborted, too."""
        self.relay.abort()
        self.assertEqual((self.connect(self.relay.far, 2).reason, self.ended), (ConnectionLost, [self.relay]))


class ClosingTLSTests(SynchronousTestCase):
    def test_callerSendsOn(self):
        """A caller that sends on after the target has gone is cut off, even if it ignores the close of TLS."""
        clock, poller, client, relay = Clock(), Poller(), Client(), Relay(None, lambda relay: None)
        ours, theirs = socket.socketpair()
        self.addCleanup(ours.close)
        self.addCleanup(theirs.close)
        stream, options = Stream(ours, "", clock, poller), server_options(identity(SERVER), verify_incoming=False)
        stream.start(TLSTransport(options, relay.near, is_client=False))
        relay.far.makeConnection(mock.Mock())

        def send(data):
            theirs.sendall(data)
            poller.read(stream)
            poller.end_turn()
            client.incoming.write(theirs.recv(1 << 16))

        send(client.step())
        theirs.sendall(client.step())
        poller.read(stream)
        relay.far.connectionLost()
        send(client.encrypt(b"for nobody"))
        clock.advance(0)
        self.assertEqual(stream.fileno(), -1)


@skipUnless(IS_LINUX, "only Linux has epoll")
class BulkPollerTests(SynchronousTestCase):
    """Relays on sockets that the reactor watches itself at first, as it does outgoing connections."""

    def setUp(self):
        self.reactor = Reactor()
        self.bulk_poller = BulkPoller()

    def connect(self, protocol):
        """Give a protocol a connection, and return the socket at the other side."""
        ours, theirs = socket.socketpair()
        self.addCleanup(ours.close)
        self.addCleanup(theirs.close)
        ours.setblocking(False)
        Stream(ours, "", self.reactor, ReactorPoller(self.reactor)).start(protocol)
        return theirs

    def test_turnIsLimited(self):
        """All transfers together get one slice of time in a turn."""
        counter = Metrics().counter("bytes")
        for _ in range(40):
            relay = Relay(self.bulk_poller, lambda relay: None)
            relay.near.counter = counter
            self.connect(relay.far)
            self.connect(relay.near).send(b"a")
        self.reactor.seconds = lambda: counter.count * SLICE_SECONDS / 8
        (poller,) = self.reactor.readers
        poller.doRead()
        self.assertEqual(counter.count, 8)

    def test_insideTLS(self):
        """A connection with TLS between the socket and the relay moves to the bulk poller, too."""
        relay = Relay(self.bulk_poller, lambda relay: None)
        self.connect(relay.far)
        with mock.patch("txconsul.net.tls.transport.records_of"):
            self.connect(TLSTransport(mock.Mock(), relay.near, is_client=False))
        self.assertEqual(self.reactor.readers, {self.bulk_poller.get(self.reactor)})
