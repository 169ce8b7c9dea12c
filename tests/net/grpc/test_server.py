"""The gRPC server: flow control, and a status for every call."""

from collections.abc import Iterable

from hyperframe.frame import GoAwayFrame
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.rpc.grpc_client import Client, framed
from txconsul.errors import BadRequest, NoLeader
from txconsul.net.grpc.server import (
    REQUEST_BYTES_MAX,
    SILENCE_SECONDS,
    WRITE_TIMEOUT,
    ResponseSource,
    ServerCall,
    StatusCode,
)


class Listed:
    """Returns the messages of a list."""

    def __init__(self, messages: Iterable[bytes], stream: ServerCall) -> None:
        self.waiting = list(messages)
        self.stream = stream
        self.stopped = 0

    def next(self) -> bytes | None:
        """See L{ResponseSource}."""
        return self.waiting.pop(0) if self.waiting else None

    def stop(self) -> None:
        """See L{ResponseSource}."""
        self.stopped += 1


class CallTests(SynchronousTestCase):
    """One method, C{/test/List}."""

    def setUp(self) -> None:
        """It returns the words of the request."""
        self.served: list[Listed] = []
        self.client = Client({"/test/List": self.serve})

    def serve(self, request: bytes, stream: ServerCall) -> ResponseSource:
        """See L{txconsul.net.grpc.server.Serve}."""
        if request == b"refuse":
            raise BadRequest("why: 100 % näh")
        if request == b"break":
            raise ZeroDivisionError
        self.served.append(Listed(request.split(), stream))
        return self.served[-1]

    def test_messages(self) -> None:
        """Available messages are sent immediately, later ones when they exist, then the status."""
        number = self.client.ask("/test/List", framed(b"one two"))
        self.assertEqual(self.client.messages(number), [b"one", b"two"])
        (answers,) = self.served
        answers.waiting.append(b"three")
        answers.stream.wake()
        self.client.exchange()
        self.assertEqual(self.client.messages(number), [b"three"])
        self.assertEqual(self.client.ended, {})
        answers.stream.fail(NoLeader())
        self.client.exchange()
        headers = self.client.ended[number]
        self.assertEqual((headers["content-type"], headers["grpc-status"]), ("application/grpc", "14"))
        self.assertEqual(headers["grpc-message"], "No cluster leader")
        self.assertEqual(answers.stopped, 1)

    def test_halves(self) -> None:
        """
        An incomplete request is refused with C{RESOURCE_EXHAUSTED} if it takes the bytes held for all incomplete
        requests over the limit. Resetting a request releases its bytes.
        """
        held = self.client.server._server.held
        held.most = 250
        first, second = (self.client.ask("/test/List", framed(bytes(200))[:150], end=False) for _ in range(2))
        self.assertEqual(self.client.ended[second]["grpc-status"], str(int(StatusCode.RESOURCE_EXHAUSTED)))
        self.assertNotIn(first, self.client.ended)
        self.client.reset(first)
        self.assertEqual(held.taken, 0)

    def test_givenUpAtOnce(self) -> None:
        """After requests that are each reset in the same packet, the connection stays open and serves the next call."""
        http = self.client._http
        for _ in range(3):
            number = http.get_next_available_stream_id()
            http.send_headers(
                number, [(":method", "POST"), (":scheme", "http"), (":path", "/test/List"), (":authority", "s1")]
            )
            http.send_data(number, framed(b"refuse"), end_stream=True)
            http.reset_stream(number)
        self.client.exchange()
        self.assertEqual(self.client.messages(self.client.ask("/test/List", framed(b"one"))), [b"one"])
        self.assertFalse(self.client.transport.disconnecting)

    def test_refusals(self) -> None:
        """An invalid call ends with a status and a reason; others continue."""
        for path, request, status, text in (
            ("/test/None", framed(b""), StatusCode.UNIMPLEMENTED, "unknown method /test/None"),
            ("/test/List", framed(b"refuse"), StatusCode.INVALID_ARGUMENT, "why: 100 %25 n%C3%A4h"),
            ("/test/List", b"\1" + framed(b"")[1:], StatusCode.INTERNAL, "expected one message without compression"),
            ("/test/List", framed(b"a") + b"b", StatusCode.INTERNAL, "expected one message without compression"),
            ("/test/List", b"", StatusCode.INTERNAL, "expected one message without compression"),
        ):
            number = self.client.ask(path, request or b"\0")
            headers = self.client.ended[number]
            self.assertEqual((headers["grpc-status"], headers["grpc-message"]), (str(int(status)), text))
        number = self.client.ask("/test/List", framed(b"break"))
        self.assertEqual(self.client.ended[number]["grpc-status"], str(int(StatusCode.INTERNAL)))
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        self.assertEqual(self.client.messages(self.client.ask("/test/List", framed(b"fine"))), [b"fine"])

    def test_tooLarge(self) -> None:
        """A request that is too large is refused before it is complete."""
        number = self.client.ask("/test/List", framed(bytes(REQUEST_BYTES_MAX)), end=False)
        self.assertEqual(self.client.ended[number]["grpc-status"], str(int(StatusCode.RESOURCE_EXHAUSTED)))
        self.assertEqual(self.served, [])

    def test_window(self) -> None:
        """If the client reads nothing, only a window is sent, and no more messages are produced."""
        self.client.taking = False
        number = self.client.ask("/test/List", framed(b"a b"))
        (answers,) = self.served
        answers.waiting = [bytes(100_000), b"later"]
        answers.stream.wake()
        self.client.exchange()
        self.assertEqual(answers.waiting, [b"later"])
        self.assertEqual(self.client.messages(number), [b"a", b"b"])
        self.client.taking = True
        self.client.take(number, 65_535)
        self.assertEqual(self.client.messages(number), [bytes(100_000), b"later"])

    def test_slowReader(self) -> None:
        """A congested connection stays open while the client takes data from the kernel's buffer."""
        vars(self.client.transport)["stalled_seconds"] = lambda: 1.0
        self.client.server.pauseProducing()
        self.client.clock.advance(WRITE_TIMEOUT)
        self.assertFalse(self.client.transport.disconnecting)

    def test_heldUp(self) -> None:
        """While the connection accepts no data, no messages are produced; after a timeout it is closed."""
        self.client.ask("/test/List", framed(b"a"))
        (answers,) = self.served
        self.client.server.pauseProducing()
        self.assertEqual(self.client.transport.producerState, "paused")
        answers.waiting = [b"later"]
        answers.stream.wake()
        self.assertEqual(answers.waiting, [b"later"])
        self.client.server.resumeProducing()
        self.assertEqual((answers.waiting, self.client.transport.producerState), ([], "producing"))
        self.client.server.pauseProducing()
        self.client.clock.advance(WRITE_TIMEOUT)
        self.assertTrue(self.client.transport.disconnecting or self.client.transport.disconnected)

    def test_reset(self) -> None:
        """After a reset, no more messages are sent."""
        number = self.client.ask("/test/List", framed(b"a"))
        self.client.reset(number)
        (answers,) = self.served
        self.assertEqual(answers.stopped, 1)
        answers.waiting.append(b"b")
        answers.stream.wake()
        self.assertEqual(answers.waiting, [b"b"])

    def test_lost(self) -> None:
        """All calls of a connection end with it."""
        for _ in range(3):
            self.client.ask("/test/List", framed(b"a"))
        self.client.server.connectionLost()
        self.assertEqual([one.stopped for one in self.served], [1, 1, 1])
        self.assertEqual(self.client.clock.getDelayedCalls(), [])

    def test_silence(self) -> None:
        """An idle connection gets a ping; without a response, it is closed."""
        for _ in range(4):
            self.client.clock.advance(SILENCE_SECONDS)
            self.client.exchange()
        self.assertGreater(self.client.pinged, 0)
        self.assertFalse(self.client.transport.disconnecting)
        self.client.clock.pump([SILENCE_SECONDS] * 3)
        self.assertTrue(self.client.transport.disconnected or self.client.transport.disconnecting)

    def test_pingAfterOneInterval(self) -> None:
        """The server sends a ping exactly C{SILENCE_SECONDS} after the last data that it has received."""
        self.client.clock.advance(5)
        self.client.ask("/test/List", framed(b""))
        for seconds, pings in ((SILENCE_SECONDS - 1, 0), (1, 1), (SILENCE_SECONDS - 1, 1), (1, 2)):
            self.client.clock.advance(seconds)
            self.client.exchange()
            self.assertEqual(self.client.pinged, pings)

    def test_goAway(self) -> None:
        """After a client's graceful GOAWAY its calls continue; the connection ends with the last one."""
        number = self.client.ask("/test/List", framed(b""))
        self.client.server.dataReceived(GoAwayFrame().serialize())
        (answers,) = self.served
        answers.waiting.append(b"late")
        answers.stream.wake()
        self.assertFalse(self.client.transport.disconnecting)
        answers.stream.end()
        self.client.exchange()
        self.assertEqual((self.client.messages(number), self.client.ended[number]["grpc-status"]), ([b"late"], "0"))
        self.assertTrue(self.client.transport.disconnecting)

    @given(st.binary(max_size=200), st.booleans())
    def test_anyBytes(self, data: bytes, greeted: bool) -> None:
        """After any bytes, the connection continues or ends, without an exception."""
        client = Client({"/test/List": self.serve})
        if not greeted:
            client.server.dataReceived(data)
            return
        client.ask("/test/List", framed(b"a"))
        client.server.dataReceived(len(data).to_bytes(3) + data[:1].rjust(1, b"\0") + bytes(2) + b"\0\0\1" + data)
