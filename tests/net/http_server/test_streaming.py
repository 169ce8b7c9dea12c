"""
Bodies sent in pieces, and how connections end.
"""

from collections.abc import Iterator
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, succeed

from tests.net.http_server.connected import DATE, Case, Transport, bodies, get, put
from txconsul.errors import TakesTooLong
from txconsul.net.http_server import connection as limits
from txconsul.net.http_server import server
from txconsul.net.http_server.connection import HTTPConnection
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import HTTPFactory


class StreamTests(Case):
    """Answers in pieces."""

    def stream(self, pieces: Any, length: int | None = None, request: bytes = b"") -> tuple[HTTPConnection, Transport]:
        self.application.pieces, self.application.length = pieces, length
        protocol, transport = self.open()
        protocol.dataReceived(request or get(b"/stream"))
        return protocol, transport

    def test_chunked(self) -> None:
        """A body of unknown length is chunked. The answers to later requests follow."""
        _, transport = self.stream(iter([b"ab", b"", b"c" * 20]), request=get(b"/stream") + get(b"/a"))
        self.clock.advance(0)
        head, _, rest = transport.value().partition(b"\r\n\r\n")
        self.assertEqual(head, b"HTTP/1.1 200 OK\r\n" + DATE + b"Transfer-Encoding: chunked")
        body, _, rest = rest.partition(b"0\r\n\r\n")
        self.assertEqual(body, b"2\r\nab\r\n14\r\n" + b"c" * 20 + b"\r\n")
        self.assertEqual(bodies(rest), [b"/a"])
        self.assertFalse(transport.disconnecting)

    def test_knownLength(self) -> None:
        """A streamed body of known length is sent with C{Content-Length} and without chunks."""
        _, transport = self.stream(iter([b"ab", b"c"]), 3)
        self.assertTrue(transport.value().endswith(b"Content-Length: 3\r\n\r\nabc"))

    def test_http10(self) -> None:
        """
        An HTTP/1.0 client gets a body of unknown length without chunks, and the connection is closed to mark its end.
        """
        _, transport = self.stream(iter([b"ab"]), request=get(b"/stream", b"Connection: keep-alive", version=b"1.0"))
        self.assertTrue(transport.value().endswith(b"Connection: close\r\n\r\nab"), transport.value())
        self.assertTrue(transport.disconnecting)

    def test_head(self) -> None:
        """For a C{HEAD} request, the body's iterator is closed without being read, and only the headers are sent."""
        pieces = Pieces([b"a"])
        _, transport = self.stream(pieces, 1, get(b"/stream", method=b"HEAD"))
        self.assertTrue(transport.value().endswith(b"Content-Length: 1\r\n\r\n"))
        self.assertTrue(pieces.closed)
        self.assertEqual(pieces.left, [b"a"])

    def test_backPressure(self) -> None:
        """Pieces are read as fast as the client receives them. Later requests wait."""
        pieces = Pieces([b"a" * 1000] * 10)
        protocol, transport = self.stream(pieces, 10_000)
        self.assertEqual(len(pieces.left), 0)
        pieces.left = [b"a" * 1000] * 10
        protocol, transport = self.open()
        pieces.at_two = protocol.pauseProducing
        protocol.dataReceived(get(b"/stream") + get(b"/a"))
        self.assertEqual(len(pieces.left), 8)
        self.assertTrue(transport.paused)
        protocol.resumeProducing()
        self.clock.advance(0)
        self.assertEqual(bodies(transport.value()), [b"a" * 10_000, b"/a"])
        self.assertFalse(transport.paused)

    def test_sharedTurn(self) -> None:
        """A fast client does not get all of a large stream in one turn."""
        pieces = Pieces([b"a" * 100_000] * 20)
        _, transport = self.stream(pieces, 2_000_000)
        self.assertGreater(len(pieces.left), 10)
        self.clock.pump([0] * 10)
        self.assertEqual(bodies(transport.value()), [b"a" * 2_000_000])

    def test_largeBody(self) -> None:
        """Three pipelined responses of 1 MiB are written over several reactor turns, and all arrive intact."""
        body = bytes(range(256)) * 4096
        factory = HTTPFactory(lambda request: HTTPResponse(200, b"", body), self.clock)
        protocol, transport = self.open(factory)
        protocol.dataReceived(get() * 3)
        self.assertLess(len(transport.value()), len(body))
        self.clock.pump([0] * 20)
        self.assertEqual(bodies(transport.value()), [body] * 3)

    def test_laterPieces(self) -> None:
        """A piece may be a Deferred. The next piece is read after it has fired."""
        first: Deferred[bytes] = Deferred()
        second: Deferred[bytes] = Deferred()
        _, transport = self.stream(iter([first, second, succeed(b"c")]), 3)
        transport.clear()
        first.callback(b"a")
        self.clock.advance(0)
        self.assertEqual(transport.value(), b"a")
        second.callback(b"b")
        self.clock.pump([0, 0, 0])
        self.assertEqual(transport.value(), b"abc")
        self.assertFalse(transport.disconnecting)

    def test_broken(self) -> None:
        """If a body raises, fails, or has a wrong length, the connection is closed."""

        def raising() -> Iterator[bytes]:
            yield b"a"
            raise ZeroDivisionError

        failing: Deferred[bytes] = Deferred()
        for pieces, length in [(raising(), None), (iter([b"a"]), 2), (iter([b"abc"]), 2), (iter([failing]), 2)]:
            _, transport = self.stream(pieces, length)
            if not failing.called and length == 2 and not transport.aborted:
                failing.errback(ZeroDivisionError())
            self.assertTrue(transport.aborted)
            self.assertNotIn(b"0\r\n\r\n", transport.value())
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 2)

    def test_takesTooLong(self) -> None:
        """If a streamed body raises C{TakesTooLong}, the connection is aborted."""

        def pieces() -> Iterator[bytes]:
            yield b"a"
            raise TakesTooLong()

        _, transport = self.stream(pieces())
        self.assertTrue(transport.aborted)

    def test_slowPieces(self) -> None:
        """
        A body whose empty pieces take a millisecond each yields to the reactor before the fifth piece, and continues
        later.
        """
        made: list[int] = []

        def pieces() -> Iterator[bytes]:
            for number in range(50):
                made.append(number)
                self.clock.rightNow += 0.001
                yield b""
            yield b"end"

        self.stream(pieces(), 3)
        self.assertLess(len(made), 5)
        self.clock.pump([0] * 50)
        self.assertEqual(len(made), 50)

    def test_clientGone(self) -> None:
        """If the client disconnects, the pieces are released, and a pending one is cancelled."""
        cancelled: list[Any] = []
        pieces = Pieces([Deferred(cancelled.append)])
        protocol, _ = self.stream(pieces)
        self.close(protocol)
        self.assertTrue(pieces.closed)
        self.assertEqual(len(cancelled), 1)
        self.flushLoggedErrors(CancelledError)


class Pieces:
    """An iterator that records how it ended."""

    def __init__(self, left: list[Any]) -> None:
        self.left = list(left)
        self.given = 0
        self.closed = False
        self.at_two: Any = None

    def __iter__(self) -> Pieces:
        return self

    def __next__(self) -> Any:
        if not self.left:
            raise StopIteration
        if self.at_two is not None:
            self.given += 1
            if self.given == 2:
                self.at_two()
        return self.left.pop(0)

    def close(self) -> None:
        self.closed = True


class EndingTests(Case):
    """Clients that leave, and clients that do not move."""

    def test_gone(self) -> None:
        """If the client disconnects, its pending requests are cancelled, and nothing is left behind."""
        protocol, _ = self.open()
        protocol.dataReceived(get(b"/wait1") + get(b"/wait2") + b"GET")
        self.close(protocol)
        self.assertEqual(self.application.cancelled, [b"/wait1", b"/wait2"])
        self.assertFalse(self.factory.connections)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_answeredTooLate(self) -> None:
        """A late answer that cannot be cancelled is dropped, and its pieces are released."""
        pieces = Pieces([b"a"])
        deferred: Deferred[HTTPResponse] = Deferred(lambda d: d.callback(HTTPResponse(200, b"", pieces)))  # type: ignore[arg-type]
        protocol, _ = self.open(HTTPFactory(lambda request: deferred, self.clock))
        protocol.dataReceived(get())
        self.close(protocol)
        self.assertTrue(pieces.closed)

    def test_halfClosed(self) -> None:
        """A client that has only closed its sending side still gets answers for a short time."""
        protocol, transport = self.open()
        protocol.dataReceived(get(b"/wait"))
        protocol.readConnectionLost()
        self.assertFalse(transport.disconnecting)
        self.application.answer(b"/wait")
        self.assertEqual(bodies(transport.value()), [b"/wait"])
        self.assertTrue(transport.disconnecting)

    def test_halfClosedForLong(self) -> None:
        """A half-closed client gets no answers to long blocking queries, because it may have disconnected."""
        protocol, transport = self.open()
        protocol.dataReceived(get(b"/wait"))
        protocol.readConnectionLost()
        self.clock.pump([1] * int(server.HALF_CLOSED_SECONDS_MAX + 1))
        self.assertTrue(transport.aborted)
        self.close(protocol)
        self.assertEqual(self.application.cancelled, [b"/wait"])

    def test_halfClosedBehindFullQueue(self) -> None:
        """
        A client that closes its sending side with more than C{PIPELINED_MAX} pending requests gets all responses if
        they come soon. Otherwise it is aborted after C{HALF_CLOSED_SECONDS_MAX}.
        """
        protocol, transport = self.open()
        count = limits.PIPELINED_MAX + 5
        protocol.dataReceived(b"".join(get(b"/wait%d" % i) for i in range(count)) + b"GET")
        protocol.readConnectionLost()
        for i in range(count):
            self.application.answer(b"/wait%d" % i)
            self.clock.advance(0)
        self.assertEqual(len(bodies(transport.value())), count)
        self.assertTrue(transport.disconnecting)
        protocol, transport = self.open()
        protocol.dataReceived(b"".join(get(b"/wait%d" % i) for i in range(count)))
        protocol.readConnectionLost()
        self.clock.pump([1] * int(server.HALF_CLOSED_SECONDS_MAX + 1))
        self.assertTrue(transport.aborted)

    def test_halfClosedBeforeItsTurn(self) -> None:
        """
        A client that closes its sending side after more requests than one reactor turn serves gets all responses before
        the server disconnects.
        """
        protocol, transport = self.open()
        protocol.dataReceived(get() * (limits.TURN_REQUESTS_MAX + 3))
        protocol.readConnectionLost()
        self.assertFalse(transport.disconnecting)
        self.clock.advance(0)
        self.assertEqual(len(bodies(transport.value())), limits.TURN_REQUESTS_MAX + 3)
        self.assertTrue(transport.disconnecting)

    def test_halfClosedInRequest(self) -> None:
        """The server disconnects if the client closes its sending side in the middle of a request."""
        for data in (b"GET / HT", put(3) + b"a"):
            protocol, transport = self.open()
            protocol.dataReceived(data)
            protocol.readConnectionLost()
            self.assertTrue(transport.disconnecting)

    def test_halfClosedIdle(self) -> None:
        """The server disconnects if a client without pending requests closes its sending side."""
        protocol, transport = self.open()
        protocol.dataReceived(get())
        protocol.readConnectionLost()
        self.assertTrue(transport.disconnecting)

    def test_idle(self) -> None:
        """An idle connection stays as long as the client likes, as with Consul."""
        protocol, transport = self.open()
        protocol.dataReceived(get())
        self.clock.pump([1] * 1000)
        self.assertFalse(transport.disconnecting or transport.aborted)

    def test_slowHead(self) -> None:
        """A request head that trickles in for longer than C{HEAD_SECONDS_MAX} gets status 408."""
        protocol, transport = self.open()
        protocol.dataReceived(get())
        transport.clear()
        for byte in get(b"/" + b"a" * 100)[: int(server.HEAD_SECONDS_MAX) + 2]:
            protocol.dataReceived(bytes([byte]))
            self.clock.advance(1)
        self.assertTrue(transport.value().startswith(b"HTTP/1.1 408 Request Timeout"))
        self.assertTrue(transport.write_ended)

    def test_headInTime(self) -> None:
        """When the head is complete, its deadline ends, also if the answer takes long."""
        protocol, transport = self.open()
        data = get(b"/wait")
        protocol.dataReceived(data[:10])
        protocol.dataReceived(data[10:])
        self.clock.pump([1] * 200)
        self.assertEqual(transport.value(), b"")
        self.application.answer(b"/wait")
        self.assertEqual(bodies(transport.value()), [b"/wait"])

    def test_slowBody(self) -> None:
        """A body may trickle in for ten minutes, but a pause longer than C{BODY_PAUSE_SECONDS_MAX} gets status 408."""
        protocol, transport = self.open()
        protocol.dataReceived(put(100))
        for _ in range(20):
            self.clock.pump([1] * 30)
            protocol.dataReceived(b"a")
        self.assertEqual(transport.value(), b"")
        self.clock.pump([1] * int(server.BODY_PAUSE_SECONDS_MAX + 1))
        self.assertTrue(transport.value().startswith(b"HTTP/1.1 408 "))

    def test_unread(self) -> None:
        """A client that does not read its answers is disconnected."""
        protocol, transport = self.open()
        protocol.dataReceived(get())
        protocol.pauseProducing()
        self.clock.pump([1] * int(server.UNREAD_SECONDS_MAX - 1))
        protocol.resumeProducing()
        protocol.pauseProducing()
        self.clock.pump([1] * int(server.UNREAD_SECONDS_MAX - 1))
        self.assertFalse(transport.aborted)
        self.clock.pump([1, 1])
        self.assertTrue(transport.aborted)
