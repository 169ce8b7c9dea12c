"""Incoming calls, valid and invalid."""

import struct
from collections.abc import Iterator

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred, succeed
from twisted.logger import LogLevel, globalLogPublisher

from tests import tries
from tests.rpc.wire import Raw, WireCase
from tests.rpc.yamux.framing import data, frame, frames
from txconsul.errors import TakesTooLong
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.rpc.call import EMPTY, Reply, ReplyReader, reply, request
from txconsul.rpc.yamux.connection import WRITE_TIMEOUT
from txconsul.rpc.yamux.stream import INITIAL_WINDOW

SYN, ACK, FIN, RST = 1, 2, 4, 8
OPEN = frame(1, SYN, 1)


def replies(received: bytes) -> list[Reply]:
    """Return all responses in a stream."""
    reader = ReplyReader()
    reader.feed(received)
    found = []
    while (one := reader.next()) is not None:
        found.append(one)
    return found


def stream(received: bytes, id: int = 1) -> bytes:
    """Return the received data of a stream."""
    return b"".join(payload for kind, _, one, _, payload in frames(received) if kind == 0 and one == id)


class SingleTests(WireCase):
    """Byte 0: a connection with one stream."""

    def test_calls(self) -> None:
        """Several calls get their responses in order, whatever their numbers are."""
        raw = self.raw()
        raw.send(
            b"\x00"
            + request(7, "Test.Echo", b"\x01")
            + request(7, "Test.Wait", EMPTY)
            + request(1, "Test.Echo", b"\x03")
        )
        self.settle()
        self.assertEqual(replies(raw.received), [Reply(7, "Test.Echo", "", b"\x01")])
        self.waiting[0].callback(b"\x02")
        self.settle()
        self.assertEqual([one.body for one in replies(raw.received)], [b"\x01", b"\x02", b"\x03"])

    def test_halfClose(self) -> None:
        """A client that closes its direction after a request still gets the response; then the connection ends."""
        raw = self.raw()
        raw.send(b"\x00" + request(1, "Test.Wait", EMPTY))
        raw.transport.loseWriteConnection()  # type: ignore[union-attr]
        self.settle()
        self.assertFalse(raw.lost)
        self.waiting[0].callback(b"\x02")
        self.settle()
        self.assertEqual(replies(raw.received), [Reply(1, "Test.Wait", "", b"\x02")])
        self.assertTrue(raw.lost)

    def test_lost(self) -> None:
        """If the client disconnects, the call is cancelled."""
        raw = self.raw()
        raw.send(b"\x00" + request(1, "Test.Wait", EMPTY))
        self.settle()
        raw.transport.abortConnection()  # type: ignore[union-attr]
        self.settle()
        self.assertEqual(self.cancelled, 1)
        self.assertEqual(self.calling.active, set())

    def test_unknownMethod(self) -> None:
        """For an unknown method, an error is returned and the connection ends."""
        raw = self.raw()
        raw.send(b"\x00" + request(5, "Test.Nope", EMPTY) + request(6, "Test.Echo", EMPTY))
        self.settle()
        self.assertEqual(raw.received, reply(5, "Test.Nope", b"", "rpc: can't find method Test.Nope"))
        self.assertTrue(raw.lost)

    def test_noDot(self) -> None:
        """A call to a method name without a dot gets an "ill-formed" error, and the connection is closed."""
        raw = self.raw()
        raw.send(b"\x00" + request(5, "Nope", EMPTY))
        self.settle()
        self.assertEqual(replies(raw.received)[0].error, "rpc: service/method request ill-formed: Nope")
        self.assertTrue(raw.lost)

    def test_flood(self) -> None:
        """While a call is pending, only a window and some buffers of further requests are read."""
        raw = self.raw()
        raw.send(b"\x00" + request(1, "Test.Wait", EMPTY))
        raw.send(request(2, "Test.Echo", b"\xda\xff\xff" + bytes(65535)) * 100)
        self.settle()
        (single,) = self.calling.active
        self.assertLess(single._unconsumed, 2 * INITIAL_WINDOW)  # type: ignore[union-attr]
        self.waiting[0].callback(b"\x01")
        self.until(lambda: len(raw.received) > 6553500)
        self.assertEqual(len(replies(raw.received)), 101)


class MultiplexedTests(WireCase):
    """Byte 4."""

    def connect(self, *sent: bytes) -> Raw:
        """Return a connection that has sent its first byte, and more."""
        raw = self.raw()
        raw.send(b"\x04" + b"".join(sent))
        self.settle()
        return raw

    def test_unknownMethodClosesTheStream(self) -> None:
        """An unknown method ends its stream, but not the session."""
        raw = self.connect(OPEN, data(1, request(1, "Test.Nope", EMPTY)))
        self.assertEqual(frames(raw.received)[-1], (1, FIN, 1, 0, b""))
        self.assertEqual(replies(stream(raw.received))[0].error, "rpc: can't find method Test.Nope")
        raw.send(frame(1, SYN, 3) + data(3, request(2, "Test.Echo", b"\x01")))
        self.settle()
        self.assertEqual(replies(stream(raw.received, 3)), [Reply(2, "Test.Echo", "", b"\x01")])

    def test_badBody(self) -> None:
        """For a malformed body, an error is returned and the stream ends."""

        def refuse(method: str, body: bytes, source: str) -> bytes:
            raise BadMessage("expected a map, found list")

        self.calling.serve = refuse
        raw = self.connect(OPEN, data(1, request(1, "Test.Echo", b"\x90")))
        self.assertEqual(replies(stream(raw.received))[0].error, "expected a map, found list")
        self.assertEqual(frames(raw.received)[-1][1], FIN)

    def test_badHeader(self) -> None:
        """A malformed header ends its stream without a response, and does not affect others."""
        for bad in (b"\xc1", b"\x93\x01\x02\x03\x80", b"\x05\x80", b"\x91" * 4000):
            raw = self.connect(OPEN, frame(1, SYN, 3), data(1, bad), data(3, request(1, "Test.Echo", b"\x01")))
            self.assertIn((1, RST, 1, 0, b""), frames(raw.received))
            self.assertEqual(len(replies(stream(raw.received, 3))), 1)

    def test_bomb(self) -> None:
        """A request above the maximum size ends its stream when this size is reached."""
        self.calling.request_bytes_max = 1 << 20
        raw = self.connect(OPEN, data(1, request(1, "Test.Echo", b"\xdb\xff\xff\xff\xff")))
        for _ in range(9):
            raw.send(data(1, bytes(INITIAL_WINDOW // 2)))
            self.settle()
        self.assertIn((1, RST, 1, 0, b""), frames(raw.received))
        self.assertFalse(raw.lost)
        raw.send(frame(1, SYN, 3) + data(3, request(2, "Test.Echo", b"\x01")))
        self.settle()
        self.assertEqual(len(replies(stream(raw.received, 3))), 1)

    def test_beyondTheWindow(self) -> None:
        """Data above the window is a protocol error, which ends the connection; others continue."""
        raw = self.connect(OPEN, frame(0, 0, 1, INITIAL_WINDOW + 1))
        self.assertEqual(frames(raw.received)[-1], (3, 0, 0, 1, b""))
        self.assertTrue(raw.lost)
        self.successResultOf(self.call("Test.Echo", b"\x80"))

    def test_loggedOnce(self) -> None:
        """Twenty connections from one client that send an invalid frame produce a single warning."""
        said = []

        def heard(event: object) -> None:
            if event["log_level"] is LogLevel.warn:  # type: ignore[index]
                said.append(event)

        globalLogPublisher.addObserver(heard)  # type: ignore[arg-type]
        self.addCleanup(globalLogPublisher.removeObserver, heard)
        for _ in range(20):
            self.connect(OPEN, frame(9)).transport.abortConnection()  # type: ignore[union-attr]
            self.settle()
        self.assertEqual(len(said), 1)

    def test_whoDoesNotRead(self) -> None:
        """
        A client that sends requests, but reads no responses, is not served further, and is disconnected after ten
        seconds.
        """
        raw = self.connect(OPEN)
        raw.transport.pauseProducing()  # type: ignore[union-attr]
        body = b"\xda\xff\xff" + bytes(65535)
        for number in range(40):
            id = 3 + 2 * number
            raw.send(frame(1, SYN, id) + data(id, request(1, "Test.Echo", body)))
        self.settle(1.0)
        served = len(self.calls)
        self.assertLess(served, 40)
        self.settle(WRITE_TIMEOUT - 2.0)
        self.assertEqual((len(self.calls), self.connections), (served, 1))
        self.settle(3.0)
        self.assertEqual(self.connections, 0)

    def test_windowOfTheOther(self) -> None:
        """A response waits for the stream's window; the next call is handled after it."""
        body = b"\xdb" + struct.pack(">I", INITIAL_WINDOW) + bytes(INITIAL_WINDOW)
        asked = request(1, "Test.Echo", body)
        raw = self.connect(OPEN, data(1, asked[:1000]), data(1, asked[1000 : INITIAL_WINDOW - 10]))
        raw.send(data(1, asked[INITIAL_WINDOW - 10 :]) + data(1, request(2, "Test.Echo", b"\x01")))
        self.settle()
        self.assertEqual(len(self.calls), 1)
        self.assertEqual(len(stream(raw.received)), INITIAL_WINDOW)
        raw.send(frame(1, 0, 1, 1000))
        self.settle()
        self.assertEqual([one.sequence for one in replies(stream(raw.received))], [1, 2])

    def test_pieces(self) -> None:
        """A long response is produced as the client reads it, and complete; the next call is handled after it."""
        made: list[int] = []

        def pieces() -> Iterator[bytes]:
            yield b"\xdb" + (200 * 10_000).to_bytes(4, "big")
            for number in range(200):
                made.append(number)
                yield b"x" * 10_000

        raw = self.connect(OPEN, data(1, request(1, "Test.Wait", EMPTY) + request(2, "Test.Echo", b"\x07")))
        self.waiting[0].callback(pieces())
        self.settle()
        self.assertLess(len(made), 30)
        for _ in range(40):
            raw.send(frame(1, 0, 1, 1 << 16))
            self.settle()
        first, second = replies(stream(raw.received))
        self.assertEqual((first.sequence, len(first.body), second), (1, 2_000_005, Reply(2, "Test.Echo", "", b"\x07")))

    def test_finish(self) -> None:
        """A stopping server refuses new calls, and completes a long response that the client is still reading."""
        raw = self.connect(OPEN, frame(1, SYN, 3), data(1, request(1, "Test.Wait", EMPTY)))
        self.waiting[0].callback(iter([b"\xc5\xff\xff", b"x" * 0xFFFF, b"y" * INITIAL_WINDOW]))
        self.settle()
        finished = Deferred.fromCoroutine(self.calling.finish(1.0))
        raw.send(data(3, request(2, "Test.Echo", b"\x01")))
        self.settle()
        self.assertEqual(replies(stream(raw.received, 3))[0].error, "No cluster leader")
        self.clock.advance(0.2)
        self.assertNoResult(finished)
        raw.send(frame(1, 0, 1, INITIAL_WINDOW))
        self.settle()
        self.clock.advance(0.2)
        self.successResultOf(finished)

    def test_brokenPieces(self) -> None:
        """
        The generator of a long response is finished both when it raises an error and when the client resets the stream.
        """
        closed: list[int] = []

        def pieces() -> Iterator[bytes]:
            try:
                yield b"\x92"
                yield b"x" * (INITIAL_WINDOW + 1)
                raise TakesTooLong()
            finally:
                closed.append(1)

        for window in (1 << 16, 0):
            raw = self.connect(OPEN, data(1, request(1, "Test.Wait", EMPTY)))
            self.waiting[-1].callback(pieces())
            self.settle()
            raw.send(frame(1, 0, 1, window) if window else frame(0, RST, 1))
            self.settle()
        self.assertEqual(closed, [1, 1])

    def test_resetGivesUp(self) -> None:
        """The call of a reset stream is cancelled; after a normal end of the client's direction, it gets a response."""
        raw = self.connect(OPEN, frame(1, SYN, 3))
        raw.send(data(1, request(1, "Test.Wait", EMPTY)) + data(3, request(2, "Test.Wait", EMPTY)))
        raw.send(frame(1, RST, 1) + frame(1, FIN, 3))
        self.settle()
        self.assertEqual(self.cancelled, 1)
        self.waiting[1].callback(b"\x01")
        self.settle()
        self.assertEqual(len(replies(stream(raw.received, 3))), 1)
        self.assertEqual(frames(raw.received)[-1], (1, FIN, 3, 0, b""))

    def test_firedDeferreds(self) -> None:
        """A Deferred that has already fired works like a result."""
        self.calling.serve = lambda method, body, source: succeed(body)
        asked = b"".join(request(number, "Test.Echo", b"\x01") for number in range(500))
        raw = self.connect(OPEN, data(1, asked))
        self.assertEqual([one.sequence for one in replies(stream(raw.received))], list(range(500)))

    def test_cutWithinARequest(self) -> None:
        """A stream that ends inside a request is closed."""
        raw = self.connect(OPEN, data(1, request(1, "Test.Echo", EMPTY)[:9], FIN))
        self.assertEqual(frames(raw.received)[-1], (1, FIN, 1, 0, b""))

    def test_heldBehindACall(self) -> None:
        """
        Requests behind a pending call count for the memory limit; above it, the stream is reset and the call cancelled.
        """
        self.calling.held.most = 3 * INITIAL_WINDOW // 2
        more = request(2, "Test.Echo", b"\xdb" + struct.pack(">I", INITIAL_WINDOW) + bytes(INITIAL_WINDOW))
        begun = request(1, "Test.Wait", EMPTY) + more[: INITIAL_WINDOW - 100]
        raw = self.connect(*[frame(1, SYN, id) + data(id, begun) for id in (1, 3)])
        self.assertIn((1, RST, 3, 0, b""), frames(raw.received))
        self.assertNotIn((1, RST, 1, 0, b""), frames(raw.received))
        self.assertEqual(self.cancelled, 1)
        raw.transport.abortConnection()  # type: ignore[union-attr]
        self.settle()
        self.assertEqual((self.calling.held.taken, self.cancelled), (0, 2))

    def test_answersNotTaken(self) -> None:
        """
        If responses that the client has not read exceed the memory limit, the stream of the newest is reset. The memory
        is released once the others are read.
        """
        size = 2 * INITIAL_WINDOW
        self.calling.serve = lambda method, body, source: bytes(size)
        self.calling.unread.most = 5 * size // 2
        raw = self.connect(*[frame(1, SYN, id) + data(id, request(1, "Test.Echo", EMPTY)) for id in (1, 3, 5)])
        resets = [id for kind, flags, id, _, _ in frames(raw.received) if (kind, flags) == (1, RST)]
        self.assertEqual(resets, [5])
        raw.send(frame(1, 0, 1, size) + frame(1, 0, 3, size))
        self.settle()
        self.assertEqual(len(stream(raw.received, 3)), len(reply(1, "Test.Echo", bytes(size))))
        self.assertEqual(self.calling.unread.taken, 0)

    def test_tooManyStreams(self) -> None:
        """
        If a client opens six streams with a limit of four, its two oldest are reset. All are released when it
        disconnects.
        """
        self.calling.streams.most = 4
        raw = self.connect(*[frame(1, SYN, 2 * number + 1) for number in range(6)])
        resets = [id for kind, flags, id, _, _ in frames(raw.received) if (kind, flags) == (1, RST)]
        self.assertEqual(resets, [1, 3])
        raw.transport.abortConnection()  # type: ignore[union-attr]
        self.settle()
        self.assertEqual(self.calling.streams.taken, 0)

    @settings(max_examples=tries(6))
    @given(st.lists(st.binary(max_size=60), max_size=5), st.sampled_from((b"\x00", b"\x04", b"\x04" + OPEN)))
    def test_anyBytes(self, pieces: list[bytes], first: bytes) -> None:
        """After any data, other clients are served."""
        self.setUp()
        raw = self.raw()
        raw.send(first)
        for one in pieces:
            raw.send(one)
            self.settle()
        self.successResultOf(self.call("Test.Echo", b"\x80"))
