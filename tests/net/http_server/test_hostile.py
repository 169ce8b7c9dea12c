"""Hostile clients by the hundred on real sockets, and one honest client among them."""

import contextlib
import socket
from random import Random
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.protocol import Factory
from twisted.trial.unittest import TestCase

from tests import slow
from txconsul.net.direct import DirectNetwork
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import HTTPFactory
from txconsul.testing.contracts.streams import Collector

#: SO_LINGER of zero seconds: closing resets the connection.
RESET = b"\1\0\0\0\0\0\0\0"

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"


def hostile(rng: Random) -> list[bytes]:
    """The first bytes of each kind of hostile client. No answer is read."""
    return [
        b"",
        b"G",
        GET[:-2],
        b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"a" * 50_000,
        b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n" + b"a" * 50_000,
        b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999999\r\n\r\n" + b"a" * 50_000,
        b"PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n" + b"1\r\na\r\n" * 8000,
        b"GET /wait HTTP/1.1\r\nHost: a\r\n\r\n" * 100,
        b"GET /large HTTP/1.1\r\nHost: a\r\n\r\n" * 100,
        GET * 1000,
        b"\n" * 1000,
        b"GET / HTTP/1.1\r\n" + b"X: y\r\n" * 5000 + b"\r\n",
        rng.randbytes(200),
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
    ]


class HostileTests(TestCase):
    """A hostile client does not affect others."""

    def application(self, request: Request) -> Any:
        if request.target == b"/wait":
            self.waiting += 1
            deferred: Deferred[HTTPResponse] = Deferred(self.cancelled)
            return deferred
        return HTTPResponse(200, b"", self.large if request.target == b"/large" else b"here")

    def cancelled(self, deferred: Any) -> None:
        self.waiting -= 1

    @slow
    async def test_othersAreServed(self) -> None:
        """An honest client is served during and after the attack, and all resources are released."""
        self.waiting = 0
        self.large = Random(2).randbytes(1_000_000)
        network = DirectNetwork(reactor)
        factory = HTTPFactory(self.application, network.clock, connections_per_client_max=1000)
        port = await network.listen("tcp:0:interface=127.0.0.1", factory)
        where = f"tcp:127.0.0.1:{port.getHost().port}"
        honest = await network.connect(where, Factory.forProtocol(Collector))
        await self.ask(honest)
        rng = Random(1)
        clients = []
        for turn in range(10):
            for data in hostile(rng):
                client = socket.create_connection(("127.0.0.1", port.getHost().port))
                client.settimeout(0.01)
                if turn % 3 == 0:
                    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
                clients.append(client)
                with contextlib.suppress(OSError):  # it reads nothing more, or has closed the connection already
                    client.sendall(data)
            await self.ask(honest)
        for i, client in enumerate(clients):
            if i % 2:
                client.close()
            await self.ask(honest)
        for client in clients:
            client.close()
        while len(factory.connections) > 1:
            await self.ask(honest)
        self.assertEqual(self.waiting, 0)
        self.assertEqual((factory.rules.held, factory.rules.unfinished), (0, 0))
        await port.stopListening()
        honest.transport.loseConnection()
        await factory.stop(5.0)

    async def ask(self, client: Any) -> None:
        """Send one request, and wait for the whole answer."""
        client.data = b""
        client.transport.write(GET)
        while not client.data.endswith(b"here"):
            turn: Deferred[None] = Deferred()
            reactor.callLater(0, turn.callback, None)  # type: ignore[attr-defined]
            await turn
        self.assertEqual(client.data.count(b"HTTP/1.1 200 OK"), 1)
