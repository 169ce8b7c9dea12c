"""
A program that runs the duties of a transport at both ends of tcp:, ssl: and mesh:, and prints what happens as JSON.

It is a process of its own, since the endpoints of the mesh take their agent from the environment.
"""

import json
import sys
from io import BytesIO

from OpenSSL import crypto
from twisted.internet import interfaces
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.endpoints import SSL4ClientEndpoint, SSL4ServerEndpoint, clientFromString, serverFromString
from twisted.internet.error import ConnectError
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.ssl import CertificateOptions
from twisted.internet.task import deferLater, react
from twisted.protocols.basic import FileSender
from twisted.protocols.policies import ProtocolWrapper
from twisted.protocols.tls import TLSMemoryBIOProtocol
from zope.interface import implementer, providedBy

from tests.net.tls.issued import SERVER

PIECE, PIECES = bytes(1 << 16), 16
SIZE = len(PIECE) * PIECES
#: Each duty with its result, and with that of tcp: if it differs.
DUTIES = {}


def duty(expected, **others):
    def add(function):
        DUTIES[function.__name__] = function, expected, others
        return function

    return add


class End(Protocol):
    """Records its events. C{at_start} is called with the transport in C{connectionMade}."""

    def __init__(self, at_start=lambda transport: None):
        self.at_start, self.data, self.events = at_start, b"", []
        self.made, self.heard, self.ended = Deferred(), Deferred(), Deferred()

    def connectionMade(self):
        self.at_start(self.transport)
        self.events.append("made")
        self.made.callback(None)

    def dataReceived(self, data):
        self.data += data
        if not self.heard.called:
            self.events.append("data")
            self.heard.callback(None)

    def connectionLost(self, reason):
        self.ended.callback(reason.type.__name__)


@implementer(interfaces.IHandshakeListener)
class Listening(End):
    def handshakeCompleted(self):
        self.events.append("handshake")


@implementer(interfaces.IHalfCloseableProtocol)
class HalfCloseable(End):
    def readConnectionLost(self):
        self.events.append("read lost")
        self.transport.loseConnection()

    def writeConnectionLost(self):
        self.events.append("write lost")


class Pusher:
    """A streaming producer that writes until it is paused, and unregisters at its end."""

    def __init__(self, pieces=PIECES):
        self.left, self.calls = pieces, []

    def start(self, transport):
        self.transport = transport
        transport.registerProducer(self, True)
        self.resumeProducing()

    def resumeProducing(self):
        self.is_paused = False
        while self.left and not self.is_paused:
            self.left -= 1
            self.transport.write(PIECE)
        if not self.left:
            self.transport.unregisterProducer()

    def pauseProducing(self):
        self.is_paused = True

    def stopProducing(self):
        self.calls.append("stop")


class Handing(Factory):
    """Hands out the protocol that it was given, and records its calls."""

    noisy = False

    def __init__(self, next=None):
        self.next, self.events = next, []

    def startFactory(self):
        self.events.append("start")

    def stopFactory(self):
        self.events.append("stop")

    def buildProtocol(self, addr):
        self.address = addr
        return self.next


class Way:
    """A port and a client endpoint. The protocol under test is at one of the two ends."""

    def __init__(self, reactor, listener, endpoint, end):
        self.reactor, self.listener, self.endpoint, self.end = reactor, listener, endpoint, end

    async def connect(self, ours, theirs):
        self.listener.next, client = (ours, theirs) if self.end == "server" else (theirs, ours)
        caller = Handing(client)
        self.factory = self.listener if self.end == "server" else caller
        assert await self.endpoint.connect(caller) is client
        await gatherResults([ours.made, theirs.made])
        return ours, theirs

    async def greeted(self, kind=End):
        """Return two protocols that have heard of each other."""
        ends = await self.connect(kind(greet), kind(greet))
        await gatherResults([one.heard for one in ends])
        return ends

    async def turns(self):
        """Let the reactor deliver all that can be delivered."""
        for _ in range(20):
            await deferLater(self.reactor, 0)


def greet(transport):
    transport.write(b"hello")


async def closed(ours, theirs):
    ours.transport.loseConnection()
    return await gatherResults([ours.ended, theirs.ended])


@duty(["ConnectionDone", "ConnectionDone", "hello world", True])
async def close(way):
    ours, theirs = await way.greeted()
    ours.transport.writeSequence([b" wor", b"ld"])
    return [*await closed(ours, theirs), theirs.data.decode(), bool(ours.transport.disconnecting)]


@duty("")
async def closeAtOnce(way):
    """A protocol that turns a connection down gets nothing of it."""
    ours, theirs = await way.connect(End(lambda transport: transport.loseConnection()), End(greet))
    await gatherResults([ours.ended, theirs.ended])
    return ours.data.decode()


@duty("hello")
async def writeAndCloseAtOnce(way):
    _, theirs = await way.connect(End(lambda transport: (greet(transport), transport.loseConnection())), End())
    await theirs.ended
    return theirs.data.decode()


@duty(["ConnectionLost", "hello", ["stop"]])
async def abort(way):
    ours, theirs = await way.greeted()
    ours.transport.registerProducer(producer := Pusher(), True)
    ours.transport.write(b"lost")
    ours.transport.abortConnection()
    await ours.ended
    return [await theirs.ended, theirs.data.decode(), producer.calls]


@duty(SIZE)
async def pushProducer(way):
    _, theirs = await way.connect(End(lambda transport: (Pusher().start(transport), transport.loseConnection())), End())
    await theirs.ended
    return len(theirs.data)


@duty(SIZE + len("hello"))
async def pullProducer(way):
    ours, theirs = await way.greeted()
    sender = FileSender()
    sender.CHUNK_SIZE = len(PIECE)  # Twisted's ssl: collects smaller writes, and may drop the last ones at a close
    sender.beginFileTransfer(BytesIO(bytes(SIZE)), ours.transport)
    await closed(ours, theirs)
    return len(theirs.data)


@duty("RuntimeError")
async def secondProducer(way):
    ours, theirs = await way.greeted()
    ours.transport.registerProducer(Pusher(), True)
    error = error_of(ours.transport.registerProducer, Pusher(), True)
    ours.transport.unregisterProducer()
    await closed(ours, theirs)
    return error


@duty(["stop"])
async def lateProducer(way):
    ours, theirs = await way.greeted()
    await closed(ours, theirs)
    ours.transport.registerProducer(producer := Pusher(), True)
    return producer.calls


@duty([True, True])
async def slowReader(way):
    """A producer is paused while the other side does not read."""
    ours, theirs = await way.greeted()
    theirs.transport.pauseProducing()
    (producer := Pusher(10_000)).start(ours.transport)
    await way.turns()
    result = [producer.is_paused, producer.left > 9000]
    for end in (ours, theirs):
        end.transport.abortConnection()
    await gatherResults([ours.ended, theirs.ended])
    return result


@duty(["hello", "hello again"])
async def pause(way):
    ours, theirs = await way.greeted()
    ours.transport.pauseProducing()
    theirs.transport.write(b" again")
    theirs.transport.loseConnection()
    await way.turns()
    ours.transport.resumeProducing()
    before = ours.data.decode()
    await ours.ended
    return [before, ours.data.decode()]


@duty(["", "hello"])
async def pauseAtOnce(way):
    leaving = End(lambda transport: (greet(transport), transport.loseConnection()))
    ours, _ = await way.connect(End(lambda transport: transport.pauseProducing()), leaving)
    await way.turns()
    ours.transport.resumeProducing()
    before = ours.data.decode()
    await ours.ended
    return [before, ours.data.decode()]


@duty([[], []], tcp=[["write lost", "read lost"], ["read lost"]])
async def halfClose(way):
    """Twisted's TLS has none: both directions end."""
    ours, theirs = await way.greeted(HalfCloseable)
    ours.transport.loseWriteConnection()
    await gatherResults([ours.ended, theirs.ended])
    return [ours.events[2:], theirs.events[2:]]


@duty(["hello", "more", "ConnectionDone"])
async def replaceProtocol(way):
    ours, theirs = await way.greeted()
    name = "wrappedProtocol" if isinstance(ours.transport, ProtocolWrapper) else "protocol"
    setattr(ours.transport, name, second := End())
    second.makeConnection(ours.transport)
    theirs.transport.write(b"more")
    reasons = await closed(theirs, second)
    return [ours.data.decode(), second.data.decode(), reasons[1]]


@duty(["made", "handshake", "data"], tcp=["made", "data"])
async def handshakeListener(way):
    ours, theirs = await way.greeted(Listening)
    await closed(ours, theirs)
    return ours.events


@duty(["start", True])
async def factory(way):
    """It is started, and gets the other side's address. That of a client stops with its connection."""
    ours, theirs = await way.greeted()
    events, has_address = list(way.factory.events), way.factory.address == ours.transport.getPeer()
    await closed(ours, theirs)
    await way.turns()
    assert way.factory.events == (["start"] if way.end == "server" else ["start", "stop"])
    return [*events, has_address]


@duty("TypeError")
async def text(way):
    ours, theirs = await way.greeted()
    error = error_of(ours.transport.write, "text")
    await closed(ours, theirs)
    return error


@duty(True)
async def errorOfProtocol(way):
    """It ends the connection."""
    ours = End()
    ours.dataReceived = lambda data: 1 / 0
    _, theirs = await way.connect(ours, End(greet))
    return all(await gatherResults([ours.ended, theirs.ended]))


_PLAIN = ["IConsumer", "IPushProducer", "ISystemHandle", "ITCPTransport", "ITLSTransport"]


@duty([[*_PLAIN, "INegotiated", "ISSLTransport"], [], True], tcp=[_PLAIN, [], False])
async def declarations(way):
    """The transport has all that its interfaces name."""
    ours, theirs = await way.greeted()
    transport = ours.transport
    names = [*_PLAIN, "INegotiated", "ISSLTransport"]
    declared = [name for name in names if getattr(interfaces, name).providedBy(transport)]
    missing = [name for one in providedBy(transport).flattened() for name in one if not hasattr(transport, name)]
    assert transport.getHost() == theirs.transport.getPeer() and transport.getHandle() is not None
    transport.setTcpKeepAlive(True)
    assert transport.getTcpKeepAlive()
    await closed(ours, theirs)
    return [declared, missing, isinstance(transport, TLSMemoryBIOProtocol)]


def error_of(function, *arguments):
    try:
        function(*arguments)
    except Exception as error:
        return type(error).__name__
    return None


async def open_ways(reactor, host):
    """Return the listener and the client endpoint of each kind."""
    listeners = {kind: Handing(Protocol()) for kind in ("tcp", "ssl", "mesh")}
    options = CertificateOptions(crypto.PKey.from_cryptography_key(SERVER[1]), crypto.X509.from_cryptography(SERVER[0]))
    plain = await serverFromString(reactor, f"tcp:0:interface={host}").listen(listeners["tcp"])
    secure = await SSL4ServerEndpoint(reactor, 0, options, interface=host).listen(listeners["ssl"])
    await serverFromString(reactor, f"mesh:db:tcp:0:interface={host}").listen(listeners["mesh"])
    endpoints = {
        "tcp": clientFromString(reactor, f"tcp:{host}:{plain.getHost().port}"),
        "ssl": SSL4ClientEndpoint(reactor, host, secure.getHost().port, CertificateOptions()),
        "mesh": clientFromString(reactor, "mesh:db:source=web"),
    }
    while True:
        try:
            await closed(*await Way(reactor, listeners["mesh"], endpoints["mesh"], "client").greeted())
        except ConnectError:  # the instance is not registered yet
            await deferLater(reactor, 0.1)
        else:
            return {kind: (listeners[kind], endpoints[kind]) for kind in listeners}


async def main(reactor, host, seconds):
    results = {name: {} for name in DUTIES}
    for kind, parts in (await open_ways(reactor, host)).items():
        for end in ("server", "client"):
            for name, (function, _, _) in DUTIES.items():
                running = Deferred.fromCoroutine(function(Way(reactor, *parts, end)))
                running.addTimeout(float(seconds), reactor).addErrback(lambda reason: repr(reason.value))
                results[name][f"{kind} {end}"] = await running
    print("results", json.dumps(results), flush=True)


if __name__ == "__main__":
    react(main, sys.argv[1:])
