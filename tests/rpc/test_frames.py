"""Calls in frames, between two hosts on a simulated network."""

import gc
from collections.abc import Iterator
from itertools import product
from typing import Any

from twisted.internet.defer import CancelledError, Deferred

from tests.rpc.connections import disconnect
from tests.rpc.wire import PEER, Raw, WireCase
from txconsul.errors import CallLost, CallTimedOut, PeerMisbehaved, RemoteError, ServerUnreachable, TakesTooLong
from txconsul.records.codec import gomsgpack
from txconsul.rpc import frame_server, frames
from txconsul.rpc.frame_server import SILENT_SECONDS_MAX, serve_frames
from txconsul.rpc.frames import BODY_BYTES_MAX, HEADER, WINDOW_STEP
from txconsul.rpc.pool import IDLE_SECONDS, IDLE_STREAMS_MAX
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.yamux.connection import WRITE_TIMEOUT

PIECE = bytes(range(256)) * 64
PIECES = 200


def frame(kind: int, number: int, payload: bytes = b"") -> bytes:
    """Encode a frame."""
    return HEADER.pack(kind, number, len(payload)) + payload


def read_frames(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Decode complete frames."""
    position = 0
    while position < len(data):
        kind, number, length = HEADER.unpack_from(data, position)
        position += HEADER.size + length
        yield kind, number, data[position - length : position]


class FrameCase(WireCase):
    """
    A server that accepts frames. After each test, it must hold nothing for its former clients.

    @ivar pieces_made: the number of pieces that C{Test.Long} has made.
    """

    def setUp(self) -> None:
        super().setUp()
        serve_frames(self.calling, self.port)
        self.pieces_made = 0

    def tearDown(self) -> None:
        self.port.stop()
        self.pool.stop()
        self.settle(WRITE_TIMEOUT + 1)
        server = self.calling
        self.assertEqual((server.held.taken, server.unread.taken, server.streams.taken), (0, 0, 0))
        self.assertEqual((server._pending, server.active, self.clock.getDelayedCalls()), (0, set(), []))

    def serve(self, method: str, body: bytes, source: str) -> Any:
        if method == "Test.Long":
            return self.make_pieces(fails=body == b"fail")
        if method == "Test.Large":
            return PIECE * int(body)
        return super().serve(method, body, source)

    def make_pieces(self, fails: bool) -> Iterator[bytes]:
        """A long reply."""
        for _ in range(PIECES):
            self.pieces_made += 1
            yield PIECE
            yield b""
        if fails:
            raise TakesTooLong()

    def send(self, method: str, body: bytes = b"", timeout: float = 60.0) -> Deferred[bytes]:
        """Send a call in a frame."""
        return self.pool.call(PEER, method, body, timeout, framed=True)

    def call(self, method: str, body: bytes = b"", timeout: float = 60.0) -> Deferred[bytes]:
        response = self.send(method, body, timeout)
        self.settle()
        return response

    def connect(self) -> Raw:
        """A connection for any frames."""
        client = self.raw()
        client.send(bytes([FirstByte.FRAMES]))
        self.settle()
        self.assertEqual(client.received, frame(frames.READY, 0))
        client.received = b""
        return client


class CallTests(FrameCase):
    """The pool and the server together."""

    def test_concurrent(self) -> None:
        """Calls share one connection, and each gets its own reply, in any order."""
        waits = [self.send("Test.Wait") for _ in range(100)]
        self.assertEqual(self.successResultOf(self.call("Test.Echo", b"a b")), b"a b")
        for number in reversed(range(100)):
            self.waiting[number].callback(b"%d" % number)
        self.settle()
        self.assertEqual([*map(self.successResultOf, waits)], [b"%d" % number for number in range(100)])
        self.assertEqual(self.connections, 1)

    def test_errors(self) -> None:
        """
        An unknown method's error reaches the caller with its text. An unexpected exception is logged and sent as
        "Internal error", and a pending call is not affected.
        """
        waiting = self.call("Test.Wait")
        error = self.failureResultOf(self.call("Test.Nope"), RemoteError).value
        self.assertEqual(str(error), "rpc: can't find method Test.Nope")
        self.assertEqual(str(self.failureResultOf(self.call("Test.Bug"), RemoteError).value), "Internal error")
        self.waiting[0].errback(ZeroDivisionError())
        self.settle()
        self.assertEqual(str(self.failureResultOf(waiting, RemoteError).value), "Internal error")
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 2)

    def test_cancelAndTimeout(self) -> None:
        """
        A call that is cancelled or times out is cancelled on the server too. A reply that crosses its cancellation is
        ignored, and the connection stays open.
        """
        slow, cancelled, crossed = self.call("Test.Wait", timeout=5.0), self.call("Test.Wait"), self.call("Test.Wait")
        self.waiting[2].callback(b"late")
        for response in (cancelled, crossed):
            response.cancel()
            self.failureResultOf(response, CancelledError)
        self.settle(6.0)
        self.failureResultOf(slow, CallTimedOut)
        self.assertEqual((self.cancelled, self.connections), (2, 1))

    def test_lost(self) -> None:
        """
        When the connection is lost, its pending calls fail with L{CallLost} and are cancelled on the server. The next
        call connects again.
        """
        waits = [self.call("Test.Wait") for _ in range(40)]
        self.port.stop()
        self.settle()
        self.assertEqual({str(self.failureResultOf(response, CallLost).value) for response in waits}, {"EOF"})
        self.assertEqual(self.cancelled, 40)
        self.successResultOf(self.call("Test.Echo"))

    def test_serverWithoutFrames(self) -> None:
        """
        A call in frames to a server that does not support them fails with L{ServerUnreachable}, which means that it was
        not sent.
        """
        del self.port.protocols[FirstByte.FRAMES]
        self.failureResultOf(self.call("Test.Echo"), ServerUnreachable)

    def test_stoppingServer(self) -> None:
        """A stopping server refuses new calls, and waits for pending ones."""
        waiting = self.call("Test.Wait")
        finished = Deferred.fromCoroutine(self.calling.finish(10.0))
        self.assertEqual(str(self.failureResultOf(self.call("Test.Echo"), RemoteError).value), "No cluster leader")
        self.settle(1.0)
        self.assertNoResult(finished)
        self.waiting[0].callback(b"done")
        self.settle()
        self.successResultOf(finished)
        self.assertEqual(self.successResultOf(waiting), b"done")

    def test_idle(self) -> None:
        """Pings keep a connection with a call open. Without a call it is closed."""
        waiting = self.call("Test.Wait", timeout=1000.0)
        for _ in range(20):
            self.settle(20.0)
        self.waiting[0].callback(b"")
        self.settle()
        self.successResultOf(waiting)
        self.settle(IDLE_SECONDS - 10)
        self.assertEqual(self.connections, 1)
        self.settle(20.0)
        self.assertEqual((self.connections, self.pool.peers), (0, []))

    def test_silentServer(self) -> None:
        """A call to a server that has become silent fails within about 40 seconds."""
        waiting = self.call("Test.Wait", timeout=1000.0)
        self.server.kill(silent=True)
        self.until(lambda: waiting.called, 41.0)
        self.failureResultOf(waiting, CallLost)
        self.tearDown = lambda: None  # type: ignore[method-assign]  # a killed server releases nothing

    def test_slowReply(self) -> None:
        """A reply that is still arriving outlasts the timeout, and one that has stopped does not."""
        self.wire.limit([self.server.name], set(self.wire.hosts) - {self.server.name}, 2, 0.3)
        count = 4_000_000 // len(PIECE)
        for framed in (True, False):
            body = gomsgpack.pack(PIECE * count)
            response = self.pool.call(PEER, "Test.Wait", b"\xc0", 3.0, framed)
            self.settle(1.5)
            self.waiting.pop().callback(body)
            self.until(lambda response=response: response.called, 60.0)
            self.assertEqual(len(self.successResultOf(response)), len(body))
        response = self.send("Test.Large", b"%d" % count, 3.0)
        self.settle(2.0)
        self.patch(frames, "MORE", frames.CANCEL)
        self.settle(25.0)
        self.failureResultOf(response, CallTimedOut)

    def test_slowUpload(self) -> None:
        """
        During a slow upload of calls that get no reply, the client still receives data from the server every second.
        """
        self.wire.limit([self.server.name], set(self.wire.hosts) - {self.server.name}, 2, 0.3)
        calls = [self.send("Test.Wait", bytes(10_000)).addErrback(lambda _: None) for _ in range(200)]
        while len(self.waiting) < len(calls):
            self.settle(1.0)
            self.assertGreater(self.pool.links[0].received_at, self.clock.seconds() - 1.0)

    def test_longReplies(self) -> None:
        """Long replies arrive completely, and a short reply does not wait for them."""
        long = [self.send("Test.Long"), self.send("Test.Large", b"%d" % PIECES)]
        made_before_short = self.send("Test.Echo").addCallback(lambda _: self.pieces_made)
        self.until(lambda: all(response.called for response in long))
        self.assertLess(self.successResultOf(made_before_short), PIECES / 4)
        for response in long:
            self.assertTrue(self.successResultOf(response) == PIECE * PIECES)

    def test_disconnect(self) -> None:
        """A connection that takes no new calls is closed after its last reply, which is complete."""
        response = self.send("Test.Long")
        disconnect(self.pool, PEER)
        self.until(lambda: response.called and not self.connections)
        self.assertTrue(self.successResultOf(response) == PIECE * PIECES)

    def test_abortedReply(self) -> None:
        """A call fails with L{CallLost} if the server fails after sending part of its reply."""
        response = self.send("Test.Long", b"fail")
        self.until(lambda: response.called)
        self.failureResultOf(response, CallLost)

    def test_replyTooLong(self) -> None:
        """
        A call whose reply exceeds the client's limit fails with L{PeerMisbehaved}, and the server stops producing the
        reply.
        """
        self.pool.reply_bytes_max = WINDOW_STEP
        self.failureResultOf(self.call("Test.Long"), PeerMisbehaved)
        self.assertEqual(self.calling._pending, 0)
        self.assertLess(self.pieces_made, PIECES / 4)

    def test_tooManyCalls(self) -> None:
        """Calls above the limit of a connection, or of the server, are dropped until others have ended."""
        for owner, name in ((frame_server, "SESSION_STREAMS_MAX"), (self.calling.streams, "most")):
            limit = self.patch(owner, name, 64)
            waits = [self.send("Test.Wait") for _ in range(100)]
            self.settle()
            dropped = [self.failureResultOf(response, CallLost) for response in waits if response.called]
            self.assertIn(len(dropped), range(20, 37))
            while self.waiting:
                self.waiting.pop().callback(b"")
            self.successResultOf(self.call("Test.Echo"))
            limit.restore()


class TurnTests(FrameCase):
    """Calls that take a millisecond each."""

    def setUp(self) -> None:
        super().setUp()
        self.busy_seconds = 0.0
        self.calling.queue._seconds = lambda: self.busy_seconds

    def serve(self, method: str, body: bytes, source: str) -> Any:
        self.busy_seconds += 0.001
        self.calls.append((method, body))
        return body

    def test_fairness(self) -> None:
        """The last of many calls is one of the first to be served if it has another method."""
        reads = [self.send("Test.Read", b"%d" % number) for number in range(100)]
        self.call("Test.Write")
        self.assertLess(self.calls.index(("Test.Write", b"")), 10)
        self.assertEqual([*map(self.successResultOf, reads)], [b"%d" % number for number in range(100)])

    def test_cancelledInQueue(self) -> None:
        """A call that is cancelled while it is in the queue does not run."""
        calls = b"".join([frame(frames.CALL, number, b"Test.Read %d" % number) for number in range(20)])
        self.connect().send(calls + frame(frames.CANCEL, 19))
        self.settle()
        self.assertEqual([body for _, body in self.calls], [b"%d" % number for number in range(19)])

    def test_fullQueue(self) -> None:
        """Nothing is read while too much is queued, and then the rest is served."""
        self.calling.held.most = 1000
        client = self.connect()
        connection: Any
        (connection,) = self.calling.active
        connection.dataReceived(b"".join([frame(frames.CALL, number, b"Test.Read ") for number in range(20)]))
        self.assertFalse(connection._is_reading)
        client.send(frame(frames.CALL, 20, b"Test.Read "))
        self.settle()
        self.assertEqual(len(self.calls), 21)

    def test_manyReplies(self) -> None:
        """
        Of 100 replies that arrive together, the client handles only a few at once, and the rest in later turns of the
        reactor.
        """
        self.call("Test.Read")
        (link,) = self.pool._links.values()
        connection = link._connection  # type: ignore[attr-defined]
        handled: list[bytes] = []
        connection._seconds = lambda: len(handled) * 0.001
        for _ in range(100):
            self.send("Test.Read").addCallback(handled.append)
        connection.dataReceived(b"".join([frame(frames.REPLY, number, b"early") for number in range(2, 102)]))
        self.assertIn(len(handled), range(1, 10))
        self.settle()
        self.assertEqual(handled, [b"early"] * 100)


class FaultyClientTests(FrameCase):
    """The server, with a client that is not the pool."""

    def test_split(self) -> None:
        """Frames may be split anywhere."""
        client = self.connect()
        for byte in frame(frames.CALL, 7, b"Test.Echo abc") + frame(frames.PING, 0):
            client.send(bytes([byte]))
            self.settle()
        self.assertEqual([*read_frames(client.received)], [(frames.REPLY, 7, b"abc"), (frames.READY, 0, b"")])

    def test_malformed(self) -> None:
        """
        After a malformed frame, the server closes the connection, cancels its pending call, and runs no later one.
        """
        for count, data in enumerate(
            (
                frame(99, 2),
                frame(frames.CALL, 1, b"Test.Echo "),
                frame(frames.CALL, 2, b"x" * 300),
                HEADER.pack(frames.CALL, 2, 2 * BODY_BYTES_MAX),
            ),
            1,
        ):
            client = self.connect()
            client.send(frame(frames.CALL, 1, b"Test.Wait ") + data + frame(frames.CALL, 3, b"Test.Echo "))
            self.settle()
            self.assertEqual((client.lost, self.cancelled, len(self.calls)), (True, count, count))

    def test_window(self) -> None:
        """Pieces are made only as the client asks for them."""
        client = self.connect()
        client.send(frame(frames.CALL, 1, b"Test.Long "))
        self.settle(1.0)
        self.assertEqual(self.pieces_made * len(PIECE), 2 * WINDOW_STEP)
        client.send(frame(frames.MORE, 1))
        self.settle(1.0)
        self.assertEqual(self.pieces_made * len(PIECE), 3 * WINDOW_STEP)

    def test_unread(self) -> None:
        """Replies above the limit are dropped while the client reads nothing. The others arrive when it does."""
        self.calling.unread.most = 1 << 20
        client = self.connect()
        transport: Any = client.transport
        transport.pauseProducing()
        client.send(b"".join([frame(frames.CALL, number, b"Test.Large 4") for number in range(100)]))
        self.settle()
        self.assertEqual(self.calling.unread.taken, 1 << 20)
        transport.resumeProducing()
        self.settle(2.0)
        replies = [*read_frames(client.received)]
        self.assertEqual([number for _, number, _ in replies], [*range(100)])
        self.assertEqual({(kind, body) for kind, _, body in replies}, {(frames.REPLY, PIECE * 4), (frames.RESET, b"")})
        self.assertEqual(self.calling.unread.taken, 0)

    def test_neverReads(self) -> None:
        """The connection of a client that never reads is closed."""
        client = self.connect()
        transport: Any = client.transport
        transport.pauseProducing()
        client.send(
            b"".join([frame(frames.CALL, number, b"Test.Large %d" % (4 + number % 8)) for number in range(100)])
        )
        self.settle()
        self.settle(WRITE_TIMEOUT + 1)
        self.assertEqual(self.connections, 0)

    def test_silent(self) -> None:
        """The server closes a connection that sends nothing for C{SILENT_SECONDS_MAX}, and cancels its pending call."""
        self.connect().send(frame(frames.CALL, 1, b"Test.Wait "))
        self.settle(SILENT_SECONDS_MAX - 5)
        self.assertEqual(self.cancelled, 0)
        self.settle(10.0)
        self.assertEqual((self.cancelled, self.connections), (1, 0))


class CycleTests(FrameCase):
    """Long-lived objects are frozen, so that the garbage collector would never free a cycle of them."""

    def test_connections(self) -> None:
        """
        Closed streams and connections, with frames or yamux, leave no reference cycles of RPC objects on the client or
        the server.
        """
        gc.freeze()  # what earlier tests have left may become garbage during this one
        self.addCleanup(gc.unfreeze)
        self.addCleanup(gc.enable)
        gc.disable()
        for framed, close in product((False, True), (self.port.stop, lambda: self.pool.give_up(PEER))):
            for method in ("Test.Wait", *["Test.Echo"] * (IDLE_STREAMS_MAX + 1)):
                self.pool.call(PEER, method, b"\x80", framed=framed).addErrback(lambda failure: None)
            self.settle()
            close()
            self.settle()
        self.waiting.clear()
        self.addCleanup(gc.garbage.clear)
        self.addCleanup(gc.set_debug, 0)
        gc.set_debug(gc.DEBUG_SAVEALL)
        gc.collect()
        # The simulated network has cycles of its own, which keep the protocol of a client.
        modules = {type(garbage).__module__.removeprefix("txconsul.") for garbage in gc.garbage}
        self.assertEqual(modules & {"rpc.call_server", "rpc.frame_server", "rpc.link", "rpc.yamux.stream"}, set())
