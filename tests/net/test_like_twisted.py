"""One suite for Twisted's TCP transport and for each of ours."""

from io import BytesIO
from random import Random

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionAborted, ConnectionDone, ConnectionLost
from twisted.internet.interfaces import IHalfCloseableProtocol
from twisted.internet.protocol import Protocol
from twisted.protocols.basic import FileSender
from twisted.trial.unittest import TestCase
from zope.interface import implementer, providedBy
from zope.interface.verify import verifyObject

from tests.net.tls.issued import SERVER, certificate_pem, key_pem
from txconsul.net.dialing import OutgoingTLS, factory_for
from txconsul.net.direct import DirectNetwork
from txconsul.net.memory import Wire
from txconsul.net.reactor import ReactorNetwork
from txconsul.net.tls.certificates import identity
from txconsul.net.tls.contexts import server_options
from txconsul.net.tls.transport import TLSFactory
from txconsul.transports.twisted_network import TwistedNetwork

#: More than the buffers of a connection hold.
MUCH = 12_000_000


class End(Protocol):
    """Counts what it receives after the first byte."""

    def __init__(self):
        self.size, self.greeted, self.ended = -1, Deferred(), Deferred()

    def connectionMade(self):
        self.transport.write(b"!")

    def dataReceived(self, data):
        self.size += len(data)
        if not self.greeted.called:
            self.greeted.callback(None)

    def connectionLost(self, reason):
        self.ended.callback(reason.type)


@implementer(IHalfCloseableProtocol)
class HalfCloseable(End):
    events = ()

    def readConnectionLost(self):
        self.events += ("read",)
        self.transport.loseConnection()

    def writeConnectionLost(self):
        self.events += ("write",)


class Pieces:
    """A push producer of L{MUCH}."""

    def __init__(self, transport):
        self.transport, self.left = transport, 100

    def resumeProducing(self):
        self.is_paused = False
        while self.left and not self.is_paused:
            self.left -= 1
            self.transport.write(bytes(MUCH // 100))
        if not self.left:
            self.transport.unregisterProducer()

    def pauseProducing(self):
        self.is_paused = True

    def stopProducing(self):
        self.left = 0


class CommonCases:
    """What holds with TLS too."""

    timeout = 120

    def wrap(self, factory, is_client):
        return factory

    async def connect(self, kind=End):
        network, near, far = self.make_network(), kind(), kind()
        port = await network.listen("tcp:0:interface=127.0.0.1", self.wrap(factory_for(lambda: near), False))
        self.addCleanup(port.stopListening)
        await network.connect(f"tcp:127.0.0.1:{port.getHost().port}", self.wrap(factory_for(lambda: far), True))
        await near.greeted
        await far.greeted
        return near, far

    async def test_pullProducer(self):
        """A connection that is closed during a C{FileSender}'s transfer still delivers the whole file."""
        near, far = await self.connect()
        FileSender().beginFileTransfer(BytesIO(bytes(1_000_000)), near.transport)
        near.transport.loseConnection()
        self.assertEqual((await near.ended, await far.ended, far.size), (ConnectionDone, ConnectionDone, 1_000_000))

    async def test_pausedProducer(self):
        """A close lets a paused producer write the rest."""
        near, far = await self.connect()

        class Producer:
            def pauseProducing(self): ...

            def resumeProducing(self):
                near.transport.write(b"rest")
                near.transport.unregisterProducer()

        near.transport.registerProducer(Producer(), True)
        near.transport.write(bytes(MUCH))
        near.transport.loseConnection()
        self.assertEqual((await near.ended, await far.ended, far.size), (ConnectionDone, ConnectionDone, MUCH + 4))

    async def test_producerPausedAgain(self):
        """A close waits for as long as the producer is paused again."""
        near, far = await self.connect()
        near.transport.registerProducer(producer := Pieces(near.transport), True)
        producer.resumeProducing()
        near.transport.loseConnection()
        self.assertEqual((await near.ended, await far.ended, far.size), (ConnectionDone, ConnectionDone, MUCH))

    async def test_idleProducer(self):
        """A close does not wait for a producer that is not paused."""
        near, far = await self.connect()
        near.transport.registerProducer(Pieces(near.transport), True)
        near.transport.loseConnection()
        self.assertEqual((await near.ended, await far.ended, far.size), (ConnectionDone, ConnectionDone, 0))

    async def test_abort(self):
        """The other side can tell an abort from a close."""
        near, far = await self.connect()
        for interface in providedBy(near.transport):
            verifyObject(interface, near.transport)
        near.transport.abortConnection()
        self.assertEqual((await near.ended, await far.ended), (ConnectionAborted, ConnectionLost))

    async def test_halfClose(self):
        """
        After C{loseWriteConnection}, the writer gets C{writeConnectionLost}, and the other side gets the data and
        C{readConnectionLost}.
        """
        near, far = await self.connect(HalfCloseable)
        near.transport.write(b"abc")
        near.transport.loseWriteConnection()
        await near.ended
        await far.ended
        self.assertEqual((near.events, far.events, far.size), (("write", "read"), ("read",), 3))


class TwistedTests(CommonCases, TestCase):
    """Twisted's own transport is the reference."""

    def make_network(self):
        return ReactorNetwork(reactor)

    async def test_noInputAfterClose(self):
        """A protocol that has closed its connection receives nothing more."""
        near, far = await self.connect()
        near.transport.write(bytes(MUCH))
        near.transport.loseConnection()
        far.transport.write(b"late")
        await near.ended
        await far.ended
        self.assertEqual(near.size, 0)


class DirectTests(TwistedTests):
    def make_network(self):
        return DirectNetwork(reactor)

    async def test_producerAfterClose(self):
        """All data of a producer arrives even if it starts writing just after C{loseConnection}, in the same turn."""
        near, far = await self.connect()
        near.transport.registerProducer(producer := Pieces(near.transport), True)
        near.transport.loseConnection()
        producer.resumeProducing()
        self.assertEqual((await near.ended, await far.ended, far.size), (ConnectionDone, ConnectionDone, MUCH))


class TwistedTransportTests(TwistedTests):
    def make_network(self):
        return TwistedNetwork(DirectNetwork(reactor))


class MemoryTests(TwistedTests):
    def make_network(self):
        return Wire(reactor, Random(1)).host("a", "10.0.0.1")


class TLSTests(CommonCases, TestCase):
    make_network = DirectTests.make_network

    def wrap(self, factory, is_client):
        if is_client:
            return TLSFactory(OutgoingTLS().client(False, ()).creator("localhost"), factory, is_client=True)
        with open(path := self.mktemp(), "wb") as file:
            file.write(certificate_pem(SERVER[0]) + key_pem(SERVER[1]))
        options = server_options(identity(path, path, "", ""), verify_incoming=False)
        return TLSFactory(options, factory, is_client=False)
