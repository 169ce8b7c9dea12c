"""What the contracts of networks and of transports require of a connection; see C{INetwork}."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IPushProducer
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.testing.contracts.hosts import SimulatedHosts

_METHODS = ("write", "writeSequence", "loseConnection", "abortConnection", "disconnecting", "getPeer", "getHost")
_FLOW_CONTROL = ("pauseProducing", "resumeProducing", "registerProducer", "unregisterProducer")
#: More than any connection may hold for a side that does not read.
_BUFFERED_BYTES_MAX = 32 << 20


def payload(size: int) -> bytes:
    """Return arbitrary bytes that do not end an L{Echo}."""
    return Random(size).randbytes(size).replace(b"bye", b"bee")


class Echo(Protocol):
    """Returns all received data; closes the connection after C{bye}."""

    transport: Any
    _last = b""

    def dataReceived(self, data: bytes) -> None:
        self.transport.write(data)
        self._last = (self._last + data)[-3:]
        if self._last == b"bye":
            self.transport.loseConnection()


@implementer(IPushProducer)
class Collector(Protocol):
    """Collects the received data until the connection ends. As a producer, it only notes whether it is paused."""

    transport: Any

    def __init__(self) -> None:
        self.data = bytearray()
        self.is_paused = False
        self.ended: Deferred[bytes] = Deferred()

    def dataReceived(self, data: bytes) -> None:
        self.data += data

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.ended.callback(bytes(self.data))

    def pauseProducing(self) -> None:
        self.is_paused = True

    def resumeProducing(self) -> None:
        self.is_paused = False

    stopProducing = resumeProducing


#: Listens with a factory, and connects a L{Collector} to it.
Connect = Callable[[Factory], Awaitable[Collector]]


class StreamContract(SimulatedHosts):
    """Tests of connections, from both ends. They accept data in any pieces, and need no half-close."""

    def _ways_to_connect(self, *, with_flow_control: bool) -> list[Connect]:
        raise NotImplementedError

    async def _pairs(self, *, with_flow_control: bool = False) -> list[tuple[Collector, Collector]]:
        """Return the two ends of new connections: first the one that has connected, then the other way round."""
        pairs = []
        for connect in self._ways_to_connect(with_flow_control=with_flow_control):
            pairs += [await self._pair(connect), (await self._pair(connect))[::-1]]
        return pairs

    async def _pair(self, connect: Connect) -> tuple[Collector, Collector]:
        server = Collector()
        client = await connect(Factory.forProtocol(lambda: server))
        self.addCleanup(lambda: Deferred.fromCoroutine(self._end(client, server)))
        client.transport.write(b"hello")
        await self._until(lambda: server.data == b"hello", "the first bytes arrive")
        server.data.clear()
        return client, server

    async def _end(self, *ends: Collector) -> None:
        for end in ends:
            if not end.ended.called and hasattr(end.transport, "abortConnection"):
                end.transport.abortConnection()
        await self._sleep(0.0)

    def _assert_has(self, end: Collector, names: tuple[str, ...]) -> None:
        self.assertEqual([name for name in names if not hasattr(end.transport, name)], [], "missing in the transport")

    async def test_connectionMethods(self) -> None:
        """A connection has all required methods, and the IP addresses that limits and logs use."""
        for end, _ in await self._pairs():
            self._assert_has(end, _METHODS)
            for address in (end.transport.getPeer(), end.transport.getHost()):
                self.assertTrue(getattr(address, "host", "") and hasattr(address, "port"), f"no IP address: {address}")

    async def test_emptyWrite(self) -> None:
        """An empty write neither ends a connection nor changes its data. Gossip makes no such writes."""
        what = 'data must arrive after write(b""), which agents call. Let write and writeSequence skip empty data'
        for sender, receiver in await self._pairs(with_flow_control=True):
            sender.transport.write(b"")
            sender.transport.writeSequence([b"", b"first"])
            await self._expect(receiver, b"first", what)
            sender.transport.write(b"second")
            await self._expect(receiver, b"firstsecond", what)

    async def _expect(self, end: Collector, data: bytes, what: str) -> None:
        """Wait until one end has received exactly this data. Fail as soon as that is impossible."""
        await self._until(lambda: end.ended.called or end.data == data or not data.startswith(end.data), what)
        self.assertTrue(end.data == data, what)

    async def test_loseConnection(self) -> None:
        """All that was written before C{loseConnection} arrives, and then both sides get C{connectionLost}."""
        data = payload(300_000)
        for sender, receiver in await self._pairs():
            self.assertFalse(sender.transport.disconnecting)
            sender.transport.write(data)
            sender.transport.loseConnection()
            received = await self._result(receiver.ended, "the other side gets connectionLost")
            self.assertTrue(received == data, f"{len(received)} of {len(data)} bytes have arrived, or other ones")
            await self._result(sender.ended, "connectionLost follows loseConnection")

    async def test_abortConnection(self) -> None:
        """C{abortConnection} ends the connection on both sides."""
        for sender, receiver in await self._pairs():
            self._assert_has(sender, _METHODS)
            sender.transport.abortConnection()
            await self._result(sender.ended, "connectionLost follows abortConnection")
            await self._result(receiver.ended, "the other side gets connectionLost")

    async def test_flowControl(self) -> None:
        """While one side is paused, the other's producer is paused soon. Then both go on, and nothing is lost."""
        for sender, receiver in await self._pairs(with_flow_control=True):
            await self._fill_and_drain(sender, receiver)

    async def _fill_and_drain(self, sender: Collector, receiver: Collector) -> None:
        for end in (sender, receiver):
            self._assert_has(end, _FLOW_CONTROL)
        piece, count = payload(1 << 16), 0
        receiver.transport.pauseProducing()
        sender.transport.registerProducer(sender, True)
        while not sender.is_paused:
            for _ in range(32):
                if not sender.is_paused:
                    sender.transport.write(piece)
                    count += 1
            self.assertLess(count * len(piece), _BUFFERED_BYTES_MAX, "no flow control: the producer is not paused")
            await self._sleep(1.0 if self._real_clock is None else 0.02)
        receiver.transport.resumeProducing()
        await self._until(lambda: not sender.is_paused, "the producer is resumed")
        sender.transport.unregisterProducer()
        await self._until(lambda: len(receiver.data) >= count * len(piece), "all data arrives")
        self.assertTrue(receiver.data == piece * count, "the data of a stream has changed")
