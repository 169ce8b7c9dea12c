"""
One connection of HTTP/2. Each stream is the transport of an C{HTTPConnection} that serves a single request.

So requests have one parser, one set of limits and timeouts, and one way to be cancelled. This module adds the limits
for what the streams of a client hold together, and shares the time of a turn among them.

Source: RFC 9113.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from twisted.internet.interfaces import IPushProducer
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import PeerMisbehaved
from txconsul.grpc import http2
from txconsul.grpc.http2 import HTTP2Frames, HTTP2Stream
from txconsul.http.deadlines import Deadlines
from txconsul.http.http2_headers import FIELDS_MAX, Fields, HeaderDecoder, request_head
from txconsul.http.http2_stream import RequestStream
from txconsul.http.request import Request, RequestUnreadable
from txconsul.steps import RESPONSE_SLICE_SECONDS, Steps

if TYPE_CHECKING:
    from txconsul.http.server import HTTPFactory

#: The open streams of one connection. For more, Go's client dials once for each waiting request.
STREAMS_MAX = 10_000
#: The bytes of requests and unsent responses that the streams of one connection hold.
HELD_BYTES_MAX = 256 << 20
#: The least that a long response counts while it waits for its client: its source may hold the next piece.
PAUSED_RESPONSE_BYTES = 128 << 10
#: While so many responses of a connection wait for their client, further requests without a body do not start.
WAITING_RESPONSES_MAX = 128
#: The streams and the bytes of an address, for each connection that it may have; at least those of one connection.
ADDRESS_STREAMS, ADDRESS_BYTES = 100, HELD_BYTES_MAX // 200
#: A request's body counts up to this size. A longer one is not in memory.
COUNTED_BODY_BYTES_MAX = 8 << 20
#: The bytes of bodies that a client may send before they are handled.
WINDOW_BYTES = 1 << 20
#: Frames that bring no work, such as resets and pings, and refused requests: in a row, and then in each second. Each
#: complete response allows two more. A client may cancel all its streams at once, with a ping for each.
IDLE_FRAMES_MAX, IDLE_FRAMES_PER_SECOND = 25_000, 1000
#: Frames are written when they have this many bytes of bodies, so that the transport can report a full buffer.
_WRITE_BYTES = 1 << 16
#: The memory for a parsed header beside its text.
_FIELD_BYTES = 100

_TOO_MANY = http2.encode_headers([(":status", "429"), ("content-type", "text/plain; charset=utf-8")])
_TOO_MANY_TEXT = b"Your IP has too many or too large open requests: see limits.http_max_conns_per_client\n"


class AddressUsage(Struct):
    """The number of streams of one address, and the bytes that they hold."""

    connections: int = 0
    streams: int = 0
    held: int = 0


@implementer(IPushProducer)
class HTTP2Connection(HTTP2Frames[RequestStream]):
    """
    The protocol of a connection whose client has chosen HTTP/2.

    @ivar host: the client's address without port; C{""} if it has none.
    """

    is_stream = False

    def __init__(self, factory: HTTPFactory, client: str, host: str) -> None:
        # A request that is a little too large gets status 431, and does not end the other streams.
        limit = factory.rules.head_bytes_max
        super().__init__(is_client=False, window=WINDOW_BYTES, header_bytes_max=2 * limit + 32 * FIELDS_MAX)
        self.host = host
        self._server = factory
        self._client = client
        self._clock = factory.clock
        self._decoder = HeaderDecoder(limit)
        #: The block that is being decoded: its stream's number, whether it ends the request, its size, and the steps.
        self._decoding: tuple[int, bool, int, Steps[Fields | None]] | None = None
        self._usage = AddressUsage()
        self._held = self._held_headers = self._unwritten = self._last_number = 0
        #: The streams that wait for the connection's window or the transport, and those that wait for their own window.
        self._ready: dict[RequestStream, None] = {}
        self._blocked: dict[RequestStream, None] = {}
        #: The heads of the requests that have not started.
        self._unstarted: dict[RequestStream, bytes] = {}
        #: Closed streams whose handlers do not know it yet.
        self._ended: deque[RequestStream] = deque()
        self._idle_frames_left: float = IDLE_FRAMES_MAX
        self._counted_at = self._turn_ends = self._clock.seconds()
        self._timing: Deadlines[Any] | None = None
        self._is_paused = self._is_queued = self._is_postponing = self._is_working = False
        self._is_stopping = self._is_over = self._is_lost = False
        self._is_reading = True

    # ---- transport events ----

    def connectionMade(self) -> None:
        self._server.connected(self)
        if self.host:
            self._usage = self._server.http2_usage.setdefault(self.host, self._usage)
        self._usage.connections += 1
        self.transport.registerProducer(self, True)
        self.send_greeting({http2.MAX_CONCURRENT_STREAMS: STREAMS_MAX})
        self.write_frames()
        self._update_deadline()

    def dataReceived(self, data: bytes) -> None:
        if not self._is_over:
            self.unhandled += data
            self._work()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if not self._is_lost:
            self._is_lost = True
            self._end_all()
            self._set_deadline(None)
            self._server.disconnected(self)
            self._work()

    def pauseProducing(self) -> None:
        """The transport's buffer is full: stop reading and writing."""
        self._is_paused = True
        self.wait_for_turn()

    def resumeProducing(self) -> None:
        """The client has read the buffer."""
        self._is_paused = False
        if not self._is_over:
            self._update_deadline()
        self.wait_for_turn()

    def stopProducing(self) -> None:
        """The transport is closed; L{connectionLost} follows."""

    # ---- turns ----

    def wait_for_turn(self) -> None:
        """Continue in a later turn, unless the work of this turn is still running."""
        if not self._is_queued and not self._is_working:
            self._is_queued = True
            self._server.queue_for_turn(self)

    def take_turn(self) -> None:
        """Continue after L{wait_for_turn}."""
        self._is_queued = False
        self._work()

    def _work(self) -> None:
        """Receive, send and release for the time of one turn. Each of them makes some progress."""
        if self._is_working:
            return
        self._is_working = True
        try:
            self._start_slice()
            self._receive()
            self._start_slice()
            self._send_ready()
            while self._can_start() and self._has_time():
                stream = next(iter(self._unstarted))
                stream.start(self._unstarted.pop(stream))
            self._start_slice()
            while self._ended and self._has_time():
                self._release(self._ended.popleft())
            if not self._is_over:
                self._finish_turn()
        finally:
            self._is_working = False
            has_frames = self._is_postponing or self._decoding is not None
            if self._ended or (
                not (self._is_over or self._is_paused) and (has_frames or self._can_send() or self._can_start())
            ):
                self.wait_for_turn()
        if self._is_lost and not self._ended:
            self._leave_address()

    def _start_slice(self) -> None:
        self._turn_ends = self._clock.seconds() + RESPONSE_SLICE_SECONDS

    def _has_time(self) -> bool:
        return self._clock.seconds() < self._turn_ends

    def _receive(self) -> None:
        if self._is_over:
            return
        if self._decoding is not None and not self._is_paused:
            try:
                self._decode()
            except PeerMisbehaved as error:
                self.close_for(error)
        self._is_postponing = self._is_paused or self._decoding is not None
        if self.unhandled and not (self._is_postponing or self._is_over):
            super().dataReceived(b"")

    def postpones_frames(self) -> bool:
        self._is_postponing = self._is_paused or self._decoding is not None or not self._has_time()
        return self._is_postponing

    def _finish_turn(self) -> None:
        """Write the frames, and decide what the connection waits for."""
        size = self._decoding[2] if self._decoding is not None else self.unfinished_header_bytes or 0
        self._count(size - self._held_headers)
        self._held_headers = size
        if size > http2.FRAME_BYTES_MAX and self._holds_too_much():
            self.close_for(PeerMisbehaved("the client's requests hold too much memory"), http2.ENHANCE_YOUR_CALM)
        elif self._is_stopping and not self.streams:
            self.close()
        else:
            self.write_frames()
            if not self._is_over:
                self._set_reading(not (self._is_paused or self._is_postponing or self._decoding is not None))
                self._update_deadline()

    def _set_reading(self, should_read: bool) -> None:
        if should_read is not self._is_reading:
            self._is_reading = should_read
            (self.transport.resumeProducing if should_read else self.transport.pauseProducing)()

    # ---- requests ----

    def on_header_block(self, number: int, encoded: bytes, is_last: bool) -> None:
        if not number & 1:
            raise PeerMisbehaved("a client's stream has an even number")
        self._decoding = number, is_last, len(encoded), self._decoder.decode(encoded)
        self._decode()

    def _decode(self) -> None:
        """Do one step of decoding. After the last one, handle the headers."""
        assert self._decoding is not None
        number, is_last, _, steps = self._decoding
        try:
            next(steps)
            return
        except StopIteration as done:
            fields = done.value
        self._decoding = None
        if self._timing is self._server.slow_heads:  # the next head has its whole time
            self._set_deadline(None)
        if (stream := self.streams.get(number)) is not None:  # trailers, which are skipped
            if is_last:
                self.on_end(stream)
            else:
                self._refuse(stream, http2.PROTOCOL_ERROR)
        elif number <= self._last_number:
            self.on_idle_frame()
        else:
            self._last_number = number
            self._start_request(number, fields, is_last)

    def _start_request(self, number: int, fields: Fields | None, is_last: bool) -> None:
        if self._is_stopping or len(self.streams) >= STREAMS_MAX:
            self.send_reset(number, http2.REFUSED_STREAM)
            self.on_idle_frame()
            return
        limit = self._server.connections_per_client_max
        if self._holds_too_much() or (limit > 0 and self._usage.streams >= max(limit * ADDRESS_STREAMS, STREAMS_MAX)):
            self._respond_too_many(HTTP2Stream(number), is_last)
            return
        if self._timing is not None and self._timing is self._server.idle:
            self._set_deadline(None)
        handler = self._server.connect(self._server, self._client, self.host)
        handler.is_stream = True
        stream = self.streams[number] = RequestStream(number, self, handler, is_last)
        self._usage.streams += 1
        handler.makeConnection(stream)  # type: ignore[arg-type]  # it has what the handler uses
        try:
            head, stream.left = request_head(fields, has_body=not is_last)
        except RequestUnreadable as error:
            handler.refuse_unreadable(error)
            self.on_idle_frame()
            return
        self._hold(stream, len(head) + _FIELD_BYTES * len(fields or ()))
        if is_last and (self._unstarted or self._is_congested()):
            self._unstarted[stream] = head
        else:
            stream.start(head)

    def _is_congested(self) -> bool:
        return self._is_paused or len(self._ready) + len(self._blocked) >= WAITING_RESPONSES_MAX

    def _can_start(self) -> bool:
        return bool(self._unstarted) and not self._is_congested()

    def _respond_too_many(self, stream: Any, is_last: bool) -> None:
        self._server.refusals.refused(self.host, self._server.connections_per_client_max)
        self.send_headers(stream, _TOO_MANY)
        self.send_data(stream, _TOO_MANY_TEXT if self.room(stream) >= len(_TOO_MANY_TEXT) else b"", is_last=True)
        if not is_last:
            self.send_reset(stream.number, http2.NO_ERROR)
        self.on_idle_frame()

    def on_data(self, stream: RequestStream, data: bytes, size: int) -> None:
        stream.withheld += size
        if stream.has_request or (stream.left is not None and len(data) > stream.left):
            self._refuse(stream, http2.PROTOCOL_ERROR)
            return
        counted = 0 if stream.has_response else min(len(data), COUNTED_BODY_BYTES_MAX - stream.counted_body)
        stream.counted_body += counted
        self._hold(stream, counted)
        if counted and self._holds_too_much():
            self._abort_for_memory(stream)
            return
        if stream.left is not None:
            stream.left -= len(data)
        elif data:
            data = b"%x\r\n%b\r\n" % (len(data), data)
        if data:
            stream.handler.dataReceived(data)
        if stream.is_reading or stream.has_response:
            stream.resumeProducing()

    def on_end(self, stream: RequestStream) -> None:
        if stream.has_request or (stream.left and not stream.has_head):
            self._refuse(stream, http2.PROTOCOL_ERROR)
            return
        stream.has_request = True
        if stream.is_lingering:
            self._end(stream)
        elif stream.left is None:
            stream.handler.dataReceived(b"0\r\n\r\n")

    def on_reset(self, stream: RequestStream, code: int) -> None:
        self._end(stream)

    def on_going_away(self, code: int, last_number: int) -> None:
        """Continue: the number is about streams that a server opens, and the client closes the connection."""

    def on_violation(self, error: PeerMisbehaved) -> None:
        self._server.log.warn(
            self.host, "Closed a connection: client={client} error={error}", client=self._client, error=str(error)
        )

    def on_idle_frame(self) -> None:
        now = self._clock.seconds()
        earned, self._counted_at = (now - self._counted_at) * IDLE_FRAMES_PER_SECOND, now
        self._idle_frames_left = min(self._idle_frames_left + earned, IDLE_FRAMES_MAX) - 1
        if self._idle_frames_left < 0 and not self._is_over:
            self.close_for(PeerMisbehaved("too many resets, pings or refused requests"), http2.ENHANCE_YOUR_CALM)

    # ---- responses ----

    def send_body(self, stream: RequestStream, data: bytes) -> None:
        """Send what the windows and the transport allow. The stream keeps the rest, and its handler is paused."""
        self.wait_for_turn()
        data, at = stream.unsent + data, 0
        while at < len(data) and not self._is_paused and (room := self.room(stream)) > 0:
            part = data[at : at + room]
            at += len(part)
            self.send_data(stream, part)
            self._unwritten += len(part)
            if self._unwritten >= _WRITE_BYTES:
                self.write_frames()
        if not stream.is_open:
            return
        stream.unsent = data[at:]
        must_wait = stream.has_head and (self._is_paused or self.room(stream) <= 0)
        size = max(len(stream.unsent), PAUSED_RESPONSE_BYTES if must_wait and not stream.has_response else 0)
        if grown := size - stream.counted_response:
            stream.counted_response = size
            self._hold(stream, grown)
        if grown > 0 and self._holds_too_much():
            self._abort_for_memory(stream)
        elif stream.has_response and not stream.unsent:
            self.send_data(stream, b"", is_last=True)
            self._idle_frames_left += 2
            if stream.has_request:
                self._end(stream)
            else:  # the handler limits the time and the bytes
                stream.is_lingering = True
                self._ready.pop(stream, None)
                self._blocked.pop(stream, None)
                stream.resumeProducing()
        elif must_wait:
            if stream not in self._blocked:
                self._ready[stream] = None
            if not stream.has_response and not stream.handler.paused:
                stream.handler.pauseProducing()

    def write_frames(self) -> None:
        self._unwritten = 0
        super().write_frames()

    def on_window(self, stream: RequestStream | None) -> None:
        if stream is None:
            if self._blocked:
                self._ready.update(self._blocked)
                self._blocked.clear()
        elif stream in self._blocked:
            self._ready[stream] = self._blocked.pop(stream)

    def _can_send(self) -> bool:
        return bool(self._ready) and not self._is_paused and self.has_window

    def _send_ready(self) -> None:
        """Continue the responses that have waited, the oldest first."""
        while self._can_send() and self._has_time():
            stream = next(iter(self._ready))
            del self._ready[stream]
            if self.room(stream) <= 0:
                self._blocked[stream] = None
                continue
            self.send_body(stream, b"")
            if stream.is_open and stream not in self._ready and stream.handler.paused:
                stream.handler.resumeProducing()

    # ---- memory ----

    def _hold(self, stream: RequestStream, size: int) -> None:
        stream.held += size
        self._count(size)

    def _count(self, size: int) -> None:
        self._held += size
        self._usage.held += size

    def _holds_too_much(self) -> bool:
        limit = self._server.connections_per_client_max
        return self._held > HELD_BYTES_MAX or (
            limit > 0 and self._usage.held > max(limit * ADDRESS_BYTES, HELD_BYTES_MAX)
        )

    def _abort_for_memory(self, stream: RequestStream) -> None:
        self._server.log.warn(
            self.host,
            "Request aborted: the client's streams hold too much: client={client}",
            client=self._client,
        )
        if self._ended:  # thousands of responses may come in one turn, and each holds memory until its release
            self._release(self._ended.popleft())
        self.reset(stream, http2.ENHANCE_YOUR_CALM)

    # ---- closing ----

    def _refuse(self, stream: RequestStream, code: int) -> None:
        self.reset(stream, code)
        self.on_idle_frame()

    def reset(self, stream: RequestStream, code: int) -> None:
        """Close a stream before its end."""
        if stream.is_open:
            self.send_reset(stream.number, code)
            self._end(stream)

    def _end(self, stream: RequestStream) -> None:
        """Close a stream. Its handler learns that later, as from any transport, since it may be the caller."""
        stream.is_open, stream.unsent = False, b""
        del self.streams[stream.number]
        self._ready.pop(stream, None)
        self._blocked.pop(stream, None)
        self._unstarted.pop(stream, None)
        self._hold(stream, -stream.held)
        if stream.withheld and not self._is_over:
            self.acknowledge(None, stream.withheld)
        self._ended.append(stream)
        self.wait_for_turn()

    def _release(self, stream: RequestStream) -> None:
        self._usage.streams -= 1
        stream.handler.connectionLost()

    def _end_all(self) -> None:
        self._is_over = True
        self._decoding = None
        self._count(-self._held_headers)
        self._held_headers = 0
        for stream in [*self.streams.values()]:
            self._end(stream)

    def _leave_address(self) -> None:
        usage, self._usage = self._usage, AddressUsage()
        usage.connections -= 1
        if not usage.connections:
            self._server.http2_usage.pop(self.host, None)

    def close(self) -> None:
        if self._is_over:
            return
        self._end_all()
        self._set_deadline(self._server.unread if self._is_stopping else self._server.lingering)
        self._set_reading(True)
        self.transport.unregisterProducer()
        super().close()

    def close_soon(self) -> None:
        """Accept no more requests, and close after the running ones."""
        if not self._is_stopping and not self._is_over:
            self._is_stopping = True
            self.send_going_away(http2.NO_ERROR, self._last_number)
            self._work()

    def abort(self) -> None:
        """Close immediately."""
        if not self._is_lost:
            self._end_all()
            self.transport.abortConnection()

    def waiting(self) -> list[Request]:
        """Return no requests: the factory knows the handler of each stream."""
        return []

    def timed_out(self) -> None:
        """Close the connection because a timeout has expired."""
        timing, self._timing = self._timing, None
        if timing is self._server.handshaking and self.has_settings:
            self.close_soon()
        else:
            self.abort()

    def _update_deadline(self) -> None:
        server = self._server
        if self._is_paused:
            self._set_deadline(server.unread)
        elif self.unfinished_header_bytes is not None:
            self._set_deadline(server.slow_heads)
        elif self.streams or self._decoding is not None:
            self._set_deadline(None)
        else:
            self._set_deadline(server.idle if self._last_number else server.handshaking)

    def _set_deadline(self, deadlines: Deadlines[Any] | None) -> None:
        """Start one of the factory's timeouts unless it runs already, and stop the previous one."""
        if deadlines is not self._timing:
            if self._timing is not None:
                self._timing.stop(self)
            self._timing = deadlines
            if deadlines is not None:
                deadlines.start(self, self._clock.seconds())
