"""The gRPC client for many calls, and the frames of HTTP/2, with the h2 library as the server."""

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, Event, PingReceived, RequestReceived, StreamReset
from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.errors import CallLost
from txconsul.metrics.metrics import Metrics
from txconsul.net.grpc.channel import WINDOW, Channel, StreamingCall
from txconsul.net.grpc.framing import UNKNOWN, CallFailed, frame_message, status_and_message
from txconsul.net.grpc.metrics import GRPCClientMetrics
from txconsul.net.link_limits import IDLE_PING_SECONDS, LOST_SECONDS, QUIET_SECONDS


class Collector:
    """A L{txconsul.net.grpc.channel.Listener} that keeps everything."""

    message_bytes_max = 4 * WINDOW

    def __init__(self) -> None:
        self.messages: list[bytes] = []
        self.errors: list[BaseException] = []

    def received(self, message: bytes) -> None:
        self.messages.append(message)

    def ended(self, error: BaseException) -> None:
        self.errors.append(error)


class StatusTests(SynchronousTestCase):
    """L{status_and_message}."""

    def test_invalid(self) -> None:
        """A numeric C{grpc-status} is parsed; an empty, negative or overlong one gives C{UNKNOWN}."""
        for text, status in ((b"14", 14), (b"", UNKNOWN), (b"-1", UNKNOWN), (b"9" * 5000, UNKNOWN)):
            self.assertEqual(status_and_message({b"grpc-status": text}), (status, ""))


class ChannelTests(SynchronousTestCase):
    """One connection."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.closed: list[Channel] = []
        self.channel = Channel(self.clock, GRPCClientMetrics(Metrics(), "internal"), self.closed.append)
        self.transport = StringTransport()
        self.channel.makeConnection(self.transport)
        self.server = H2Connection(H2Configuration(client_side=False, header_encoding="utf-8"))
        self.server.initiate_connection()

    def exchange(self) -> list[Event]:
        """Pass data on until there is no more, and return the server's events."""
        events: list[Event] = []
        while True:
            self.channel.dataReceived(self.server.data_to_send())
            data = self.transport.value()
            if not data:
                return events
            self.transport.clear()
            for event in self.server.receive_data(data):
                events.append(event)
                if isinstance(event, DataReceived):
                    self.server.acknowledge_received_data(event.flow_controlled_length, event.stream_id)

    def call(self) -> tuple[StreamingCall, Collector]:
        listener = Collector()
        call = self.channel.call("/test/List", "server", b"", listener)
        self.exchange()
        self.server.send_headers(call.number, [(":status", "200")])
        return call, listener

    def test_longRequest(self) -> None:
        """Headers and data that need several frames and windows arrive whole."""
        path = "/" + "p" * 40_000
        self.channel.call(path, "server", bytes(200_000), Collector())
        events = self.exchange()
        (request,) = [event for event in events if isinstance(event, RequestReceived)]
        self.assertIn((":path", path), request.headers)
        data = b"".join(event.data for event in events if isinstance(event, DataReceived))
        self.assertEqual(data, frame_message(bytes(200_000)))

    @slow
    def test_longResponse(self) -> None:
        """A padded message that is longer than the window arrives, then the status from long trailers."""
        call, listener = self.call()
        data = frame_message(bytes(3 * WINDOW))
        for start in range(0, len(data), 16_000):
            self.server.send_data(call.number, data[start : start + 16_000], pad_length=7)
            self.exchange()
        self.server.send_headers(call.number, [("grpc-status", "7"), ("grpc-message", "x" * 40_000)], end_stream=True)
        self.exchange()
        (error,) = listener.errors
        assert isinstance(error, CallFailed)
        self.assertEqual((listener.messages, error.status, len(str(error))), ([bytes(3 * WINDOW)], 7, 40_000))

    def test_cancel(self) -> None:
        """Data that was on its way for cancelled calls is dropped, and does not use up the window."""
        for _ in range(2 * WINDOW // 16_000):
            call, listener = self.call()
            self.server.send_data(call.number, frame_message(bytes(16_000)))
            call.cancel()
            self.assertIn(StreamReset, map(type, self.exchange()))
            self.assertEqual((listener.messages, listener.errors), ([], []))

    def test_silence(self) -> None:
        """A silent connection gets a ping. Without a response, its calls fail."""
        _, listener = self.call()
        self.exchange()
        self.clock.advance(IDLE_PING_SECONDS)
        self.assertIn(PingReceived, map(type, self.exchange()))
        self.clock.advance(IDLE_PING_SECONDS)
        self.assertEqual(self.closed, [])
        self.clock.advance(LOST_SECONDS)
        self.assertEqual((self.closed, [*map(type, listener.errors)]), ([self.channel], [CallLost]))
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_earlyPing(self) -> None:
        """
        The channel pings the server when a call gets no response for C{QUIET_SECONDS}. It sends the next such ping only
        after it has received a message.
        """

        def is_pinged() -> bool:
            self.channel.call("/test/List", "server", b"", Collector())
            self.clock.advance(QUIET_SECONDS)
            return PingReceived in map(type, self.exchange())

        call, _ = self.call()
        self.assertEqual([is_pinged(), is_pinged()], [True, False])
        self.server.send_data(call.number, frame_message(b""))
        self.exchange()
        self.assertTrue(is_pinged())

    def test_unused(self) -> None:
        """A connection without calls is closed, and gets no ping."""
        self.exchange()
        self.clock.advance(IDLE_PING_SECONDS)
        self.assertEqual((self.closed, self.transport.value()), ([self.channel], b""))

    def test_goAway(self) -> None:
        """The calls end when the server wants to close the connection."""
        _, listener = self.call()
        self.server.close_connection()
        self.channel.dataReceived(self.server.data_to_send())
        self.assertEqual((self.channel.accepts_calls, [*map(type, listener.errors)]), (False, [CallLost]))

    @given(st.lists(st.tuples(st.integers(0, 10), st.integers(0, 255), st.integers(0, 3), st.binary(max_size=12))))
    def test_anyFrames(self, frames: list[tuple[int, int, int, bytes]]) -> None:
        """
        Arbitrary HTTP/2 frames raise no exception, and the call has reported exactly one error once the connection is
        lost.
        """
        self.setUp()
        _, listener = self.call()
        self.exchange()
        for kind, flags, number, payload in frames:
            self.channel.dataReceived(len(payload).to_bytes(3) + bytes((kind, flags)) + number.to_bytes(4) + payload)
        self.channel.connectionLost()
        self.assertEqual(len(listener.errors), 1)
