"""
Tests that every provider of INetwork must pass.

A test case of your provider inherits one of these classes and C{TestCase}, and defines how to create a network. All
ports are on loopback.
"""

from __future__ import annotations

import os
import stat
from functools import cached_property
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.error import CannotListenError, DNSLookupError
from twisted.internet.interfaces import IListeningPort, IProtocolFactory, IReactorTime
from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.internet.task import deferLater
from zope.interface.verify import verifyObject

from txconsul.interfaces import INetwork
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import HTTPFactory
from txconsul.testing.contracts.hosts import PATIENCE_SECONDS
from txconsul.testing.contracts.streams import Collector, Connect, Echo, StreamContract, payload


class Datagrams(DatagramProtocol):
    """Returns received datagrams, one after the other."""

    noisy = False
    transport: Any

    def __init__(self) -> None:
        self._waiting: Deferred[tuple[bytes, tuple[str, int]]] | None = None
        self.refused: Deferred[None] = Deferred()

    def next(self) -> Deferred[tuple[bytes, tuple[str, int]]]:
        """Return a Deferred of the next datagram: bytes and address."""
        self._waiting = Deferred()
        return self._waiting

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        if self._waiting is not None:
            self._waiting.callback((datagram, addr))

    def connectionRefused(self) -> None:
        if not self.refused.called:
            self.refused.callback(None)

    stopProtocol = connectionRefused


class EchoDatagrams(DatagramProtocol):
    """Sends each datagram back."""

    noisy = False

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        assert self.transport is not None
        self.transport.write(datagram, addr)


class NetworkContract(StreamContract):
    """The tests for all networks."""

    timeout = PATIENCE_SECONDS

    def make_network(self) -> INetwork:
        """Return a new network, on the time of the running reactor."""
        raise NotImplementedError

    @cached_property
    def _stream_network(self) -> INetwork:
        return self.make_network()

    @property
    def _real_clock(self) -> IReactorTime:
        clock: IReactorTime = self._stream_network.clock
        return clock

    def _ways_to_connect(self, *, with_flow_control: bool) -> list[Connect]:
        async def connect(factory: Factory) -> Collector:
            network = self._stream_network
            number = (await self.listen(network, "tcp:0:interface=127.0.0.1", factory)).getHost().port  # type: ignore[attr-defined]
            description = f"tcp:host=127.0.0.1:port={number}:timeout=10:bindAddress=127.0.0.1"  # as for RPC
            client: Collector = await network.connect(description, Factory.forProtocol(Collector))
            return client

        return [connect]

    async def listen(self, network: INetwork, description: str, factory: IProtocolFactory) -> Any:
        port = await network.listen(description, factory)
        self.addCleanup(port.stopListening)
        return port

    def test_interfaces(self) -> None:
        """It is an INetwork with a clock."""
        network = self.make_network()
        verifyObject(INetwork, network)
        self.assertIsInstance(network.clock.seconds(), float)

    async def test_echo(self) -> None:
        """Data is transmitted in both directions, and the connection ends when either side closes it."""
        network = self.make_network()
        port = await self.listen(network, "tcp:0:interface=127.0.0.1", Factory.forProtocol(Echo))
        verifyObject(IListeningPort, port)
        address = port.getHost()
        client = await network.connect(f"tcp:127.0.0.1:{address.port}", Factory.forProtocol(Collector))
        big = payload(3_000_000)
        client.transport.write(big)
        client.transport.write(b"bye")
        data = await client.ended
        self.assertEqual(data, big + b"bye")

    async def test_resolve(self) -> None:
        """A name is resolved to an address, an address to itself, and an invalid name gives an error."""
        network = self.make_network()
        for name, expected in (("10.0.0.1", ("10.0.0.1",)), ("::1", ("::1",)), ("localhost", ("127.0.0.1", "::1"))):
            address = await network.resolve(name)
            self.assertIn(address, expected)
        await self.assertFailure(network.resolve("no..name"), DNSLookupError)

    async def test_resolveAll(self) -> None:
        """All addresses of a name are found, without duplicates."""
        network = self.make_network()
        for name, possible in (("10.0.0.1", {"10.0.0.1"}), ("::1", {"::1"}), ("localhost", {"127.0.0.1", "::1"})):
            addresses = await network.resolve_all(name)
            self.assertLessEqual(set(addresses), possible)
            self.assertEqual(len(set(addresses)), len(addresses))
            self.assertTrue(addresses)
        for name in ("no..name", "no\0name", "", "n" * 64):
            await self.assertFailure(network.resolve_all(name), DNSLookupError)

    async def test_datagrams(self) -> None:
        """Datagrams are sent and received, with the address of the other side; the largest is received completely."""
        network = self.make_network()
        echo, sender = EchoDatagrams(), Datagrams()
        echo_port = await network.datagrams("udp:0:interface=127.0.0.1", echo)
        self.addCleanup(echo_port.stopListening)
        verifyObject(IListeningPort, echo_port)
        destination = ("127.0.0.1", echo_port.getHost().port)
        sender_port = await network.datagrams("udp:0:interface=127.0.0.1", sender)
        self.addCleanup(sender_port.stopListening)
        for data in (b"a", b"b" * 65000):
            sender.transport.write(data, destination)
            received = await sender.next()
            self.assertEqual(received, (data, destination))
        sender.transport.write(b"c", ("127.0.0.1", sender_port.getHost().port))
        received = await sender.next()
        self.assertEqual(received[1][1], sender_port.getHost().port)

    async def test_datagramsRefused(self) -> None:
        """After C{connect} to a closed port, the receiver is notified; an open one works."""
        network = self.make_network()
        closed = await network.datagrams("udp:0:interface=127.0.0.1", Datagrams())
        closed_port = closed.getHost().port
        await maybeDeferred(closed.stopListening)
        sender = Datagrams()
        port = await network.datagrams("udp:0:interface=127.0.0.1", sender)
        self.addCleanup(port.stopListening)
        sender.transport.write(b"a", ("127.0.0.1", closed_port))
        await self.turn(network)
        self.assertFalse(sender.refused.called)
        sender.transport.connect("127.0.0.1", closed_port)
        sender.transport.write(b"a", None)
        await sender.refused

    async def test_datagramsTaken(self) -> None:
        """A port that is in use, and an invalid description, are refused."""
        network = self.make_network()
        port = await network.datagrams("udp:0:interface=127.0.0.1", Datagrams())
        self.addCleanup(port.stopListening)
        taken = f"udp:{port.getHost().port}:interface=127.0.0.1"
        await self.assertFailure(network.datagrams(taken, Datagrams()), CannotListenError)
        for wrong in ("tcp:1", "udp", "udp:x"):
            await self.assertFailure(network.datagrams(wrong, Datagrams()), ValueError)

    async def test_taken(self) -> None:
        """A port that is in use is refused with its number."""
        network = self.make_network()
        port = await self.listen(network, "tcp:0:interface=127.0.0.1", Factory.forProtocol(Echo))
        number = port.getHost().port
        error = await self.assertFailure(
            network.listen(f"tcp:{number}:interface=127.0.0.1", Factory.forProtocol(Echo)), CannotListenError
        )
        self.assertIn(str(number), str(error))

    async def test_http(self) -> None:
        """HTTP connections work: responses, a large body with flow control, and an error for a large request."""
        network = self.make_network()
        large = payload(1_000_000)
        factory = HTTPFactory(
            lambda request: HTTPResponse(200, b"", large if request.target == b"/large" else request.body),
            network.clock,
        )
        port = await self.listen(network, "tcp:0:interface=127.0.0.1", factory)
        destination = f"tcp:host=127.0.0.1:port={port.getHost().port}"
        client = await network.connect(destination, Factory.forProtocol(Collector))
        client.transport.write(b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab")
        client.transport.write(b"GET /large HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        data = await client.ended
        self.assertTrue(data.startswith(b"HTTP/1.1 200 OK\r\n"))
        self.assertIn(b"\r\n\r\nabHTTP/1.1", data)
        self.assertTrue(data.endswith(large))
        client = await network.connect(destination, Factory.forProtocol(Collector))
        client.transport.write(b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 2000000\r\n\r\n" + b"a" * 2_000_000)
        while b"\r\n" not in client.data:
            await self.turn(network)
        self.assertTrue(client.data.startswith(b"HTTP/1.1 413 "))
        client.transport.loseConnection()
        await client.ended
        await factory.stop(5.0)

    def turn(self, network: INetwork) -> Deferred[None]:
        """Wait for one turn of the network's reactor."""
        return deferLater(network.clock, 0)


class SocketContract(NetworkContract):
    """Additional tests for networks with real sockets."""

    async def test_unix(self) -> None:
        """A Unix socket has the given mode, and is deleted when it is closed."""
        network = self.make_network()
        path = os.path.relpath(self.mktemp())
        port = await network.listen(f"unix:{path}:mode=600", Factory.forProtocol(Echo))
        self.assertEqual(stat.S_IMODE(os.stat(path).st_mode), 0o600)
        client = await network.connect(f"unix:path={path}", Factory.forProtocol(Collector))
        client.transport.write(b"bye")
        data = await client.ended
        self.assertEqual(data, b"bye")
        await maybeDeferred(port.stopListening)
        self.assertFalse(os.path.exists(path))
