"""
One connection of HTTP/2. Each stream is the transport of an C{HTTPConnection} that serves a single request.

So requests have one parser, one set of limits and timeouts, and one way to be cancelled. This module shares the
time of a turn and the link among the streams. A stream that is not read stops only itself.

Source: RFC 9113.
"""

from __future__ import annotations

import re
from collections import deque
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IPushProducer
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.steps import RESPONSE_SLICE_SECONDS, Steps
from txconsul.errors import PeerMisbehaved, error_text
from txconsul.net.http2.errors import ErrorCode, HTTP2Violation
from txconsul.net.http2.frames import FRAME_BYTES_MAX, MAX_CONCURRENT_STREAMS, HTTP2Frames, HTTP2Stream
from txconsul.net.http2.header_compression import FIELDS_MAX, Fields, HeaderDecoder, encode_headers
from txconsul.net.http_server.deadlines import Deadlines
from txconsul.net.http_server.http2_headers import MalformedRequest, request_head
from txconsul.net.http_server.http2_memory import LARGE_BYTES, ConnectionMemory
from txconsul.net.http_server.http2_stream import RequestStream
from txconsul.net.http_server.request import Request, RequestUnreadable
from txconsul.net.http_server.response import BodySource
from txconsul.net.stream import limit_kernel_buffer
from txconsul.net.tls.transport import TLSTransport

if TYPE_CHECKING:
    from txconsul.net.http_server.server import HTTPFactory

#: The open streams of one connection. For more, Go's client dials once for each waiting request.
STREAMS_MAX = 10_000
#: The streams of an address, for each connection that it may have; at least those of one connection.
ADDRESS_STREAMS = 100
#: While the transport is full, it still gets control frames and heads. After so many bytes, nothing more is read.
PILED_BYTES_MAX = 1 << 18
#: The unsent bytes that the kernel may take. Each new response waits behind them.
KERNEL_BYTES_MAX = 1 << 16
#: A request's body counts up to this size. A longer one is not in memory.
COUNTED_BODY_BYTES_MAX = 8 << 20
#: The bytes of a body that a client may send before they are handled.
WINDOW_BYTES = 1 << 20
#: Frames that bring no work, such as resets and pings, and refused requests: in a row, and then in each second. Each
#: complete response allows two more. A client may cancel all its streams at once, with a ping for each.
IDLE_FRAMES_MAX, IDLE_FRAMES_PER_SECOND = 25_000, 1000
#: Frames are written when they have this many bytes of bodies, so that the transport can report a full buffer.
_WRITE_BYTES = 1 << 16
#: The memory for a parsed header beside its text.
_FIELD_BYTES = 100

#: The start of a request of HTTP/1, and what may still become one.
_match_http1 = re.compile(rb"(?!PRI )[A-Z]+ [/*h]").match
_match_method = re.compile(rb"[A-Z]{0,16} ?").fullmatch

_TOO_MANY = encode_headers([(":status", "429"), ("content-type", "text/plain; charset=utf-8")])
_TOO_MANY_TEXT = b"Your IP has too many or too large open requests: see limits.http_max_conns_per_client\n"


@implementer(IPushProducer)
class HTTP2Connection(HTTP2Frames[RequestStream]):
    """
    The protocol of a connection whose client has chosen HTTP/2.

    @ivar host: the client's address without port; C{""} if it has none.
    @ivar sent: the bytes of all bodies.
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
        self.sent = self._held_headers = self._unwritten = self._piled = 0
        #: The streams that wait for the connection's window or the transport: with a short response, and the others.
        self._short: dict[RequestStream, None] = {}
        self._ready: dict[RequestStream, None] = {}
        #: Those that wait for their own window.
        self._blocked: dict[RequestStream, None] = {}
        #: Those whose responses are made again when there is memory: small and large ones, with their sizes.
        self._repeated: tuple[dict[RequestStream, tuple[int, Deferred[None]]], ...] = ({}, {})
        #: Closed streams whose handlers do not know it yet.
        self._ended: deque[RequestStream] = deque()
        self._idle_frames_left: float = IDLE_FRAMES_MAX
        self._counted_at = self._turn_ends = self._clock.seconds()
        self._timing: Deadlines[Any] | None = None
        self._is_paused = self._is_queued = self._is_postponing = self._is_working = False
        self._has_greeted = self._is_stopping = self._is_over = self._is_lost = False
        self._is_reading = True

    # ---- transport events ----

    def connectionMade(self) -> None:
        self._server.connected(self)
        self._memory = ConnectionMemory(self._server, self.host)
        self.transport.registerProducer(self, True)
        self._update_deadline()

    def dataReceived(self, data: bytes) -> None:
        if not self._is_over:
            self.unhandled += data
            if self._has_greeted or self._choose_version():
                self._work()

    def _choose_version(self) -> bool:
        """Return whether the first bytes begin HTTP/2, or switch to HTTP/1: HAProxy's probes offer 2, but speak 1."""
        transport: object = self.transport
        if isinstance(transport, TLSTransport):
            if _match_method(self.unhandled):
                return False
            if _match_http1(self.unhandled):
                transport.unregisterProducer()
                transport.replace_protocol(http1 := self._server.connect(self._server, self._client, self.host))
                self.connectionLost()
                http1.dataReceived(self.unhandled)
                return False
        limit_kernel_buffer(transport, KERNEL_BYTES_MAX)
        self._has_greeted = True
        self.send_greeting({MAX_CONCURRENT_STREAMS: STREAMS_MAX})
        return True

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if not self._is_lost:
            self._is_lost = True
            self._end_all()
            self._set_deadline(None)
            self._server.disconnected(self)
            self._work()

    def pauseProducing(self) -> None:
        """The transport's buffer is full: send no more bodies."""
        self._is_paused = True
        self.wait_for_turn()

    def resumeProducing(self) -> None:
        """The client has read the buffer."""
        self._is_paused, self._piled = False, 0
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
        """Receive frames, send responses and release closed streams. Each makes some progress in its slice of time."""
        if self._is_working:
            return
        self._is_working = True
        try:
            self._start_slice()
            self._receive()
            self._start_slice()
            self._send_ready()
            self._repeat_requests()
            self._start_slice()
            while self._ended and self._has_time():
                self._release(self._ended.popleft())
            if not self._is_over:
                self._finish_turn()
        finally:
            self._is_working = False
            has_frames = (self._is_postponing or self._decoding is not None) and not self._is_piled
            if self._ended or (not self._is_over and (has_frames or self._can_send() or self._next_repeated())):
                self.wait_for_turn()
        if self._is_lost and not self._ended:
            self._memory.close()

    @property
    def _is_piled(self) -> bool:
        """Whether the client sends frames without reading their responses."""
        return self._piled > PILED_BYTES_MAX

    def _start_slice(self) -> None:
        self._turn_ends = self._clock.seconds() + RESPONSE_SLICE_SECONDS

    def _has_time(self) -> bool:
        return self._clock.seconds() < self._turn_ends

    def _receive(self) -> None:
        if self._is_over or not self._has_greeted:
            return
        if self._decoding is not None and not self._is_piled:
            try:
                self._decode()
            except PeerMisbehaved as error:
                self.close_for(error)
        self._is_postponing = self._is_piled or self._decoding is not None
        if self.unhandled and not (self._is_postponing or self._is_over):
            super().dataReceived(b"")

    def postpones_frames(self) -> bool:
        self._is_postponing = self._is_piled or self._decoding is not None or not self._has_time()
        return self._is_postponing

    def _finish_turn(self) -> None:
        """Write the frames, and decide what the connection waits for."""
        header_bytes = self._decoding[2] if self._decoding is not None else self.unfinished_header_bytes or 0
        self._memory.count(header_bytes - self._held_headers)
        self._held_headers = header_bytes
        if header_bytes > FRAME_BYTES_MAX and self._memory.is_exceeded:
            self.close_for(HTTP2Violation("the client's requests hold too much memory", ErrorCode.ENHANCE_YOUR_CALM))
        elif self._is_stopping and not self.streams:
            self.close()
        else:
            self.write_frames()
            if not self._is_over:
                self._set_reading(not (self._is_piled or self._is_postponing or self._decoding is not None))
                self._update_deadline()

    def _set_reading(self, should_read: bool) -> None:
        if should_read is not self._is_reading:
            self._is_reading = should_read
            (self.transport.resumeProducing if should_read else self.transport.pauseProducing)()

    # ---- requests ----

    def on_header_block(self, number: int, encoded: bytes, is_last: bool) -> None:
        self._decoding = number, is_last, len(encoded), self._decoder.decode(encoded)
        self._decode()

    def _decode(self) -> None:
        """Decode the next part of a header block. When it is complete, start or end the request that it belongs to."""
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
        if not self.accepts_headers(number):
            return
        if (stream := self.streams.get(number)) is None:
            self._start_request(number, fields, is_last)
        elif is_last and not any(name.startswith(b":") for name, _ in fields or ()):  # trailers, which are skipped
            self.receive_end(stream)
        else:
            self.fail_stream(stream, ErrorCode.PROTOCOL_ERROR)

    def _start_request(self, number: int, fields: Fields | None, is_last: bool) -> None:
        if self._is_stopping or len(self.streams) >= STREAMS_MAX:
            self.send_reset(number, ErrorCode.REFUSED_STREAM)
            self.on_idle_frame()
            return
        connections_max = self._server.connections_per_client_max
        if self._memory.is_exceeded or (
            connections_max > 0 and self._memory.address.streams >= max(connections_max * ADDRESS_STREAMS, STREAMS_MAX)
        ):
            self._respond_too_many(HTTP2Stream(number), is_last)
            return
        if self._timing is not None and self._timing is self._server.idle:
            self._set_deadline(None)
        handler = self._server.connect(self._server, self._client, self.host)
        stream = self.streams[number] = RequestStream(number, self, handler, is_last)
        handler.is_stream, handler.http2_stream = True, stream
        self._memory.address.streams += 1
        handler.makeConnection(stream)  # type: ignore[arg-type]  # it has what the handler uses
        try:
            head, stream.left = request_head(fields, has_body=not is_last)
        except RequestUnreadable as error:
            handler.refuse_unreadable(error)
            self.on_idle_frame()
        except MalformedRequest as error:
            self._server.log.warn(
                self.host,
                "Malformed request: client={client} error={error}",
                client=self._client,
                error=error_text(error),
            )
            self.fail_stream(stream, ErrorCode.PROTOCOL_ERROR)
        else:
            self._hold(stream, len(head) + _FIELD_BYTES * len(fields or ()))
            stream.start(head)

    def _respond_too_many(self, stream: Any, is_last: bool) -> None:
        self._server.refusals.refused(self.host, self._server.connections_per_client_max)
        self.send_headers(stream, _TOO_MANY)
        self.send_data(stream, _TOO_MANY_TEXT if self.room(stream) >= len(_TOO_MANY_TEXT) else b"", is_last=True)
        if not is_last:
            self.send_reset(stream.number, ErrorCode.NO_ERROR)
        self.on_idle_frame()

    def on_data(self, stream: RequestStream, data: bytes, size: int) -> None:
        self.acknowledge(None, size)  # at once, so that a slow upload does not block other streams
        stream.withheld += size
        if stream.withheld + stream.unacknowledged > WINDOW_BYTES:
            self.fail_stream(stream, ErrorCode.FLOW_CONTROL_ERROR)
            return
        if stream.left is not None and len(data) > stream.left:
            self.fail_stream(stream, ErrorCode.PROTOCOL_ERROR)
            return
        counted_bytes = 0 if stream.has_response else min(len(data), COUNTED_BODY_BYTES_MAX - stream.counted_body)
        stream.counted_body += counted_bytes
        self._hold(stream, counted_bytes)
        if counted_bytes and self._memory.is_exceeded:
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
        if stream.left and not stream.has_head:
            self.fail_stream(stream, ErrorCode.PROTOCOL_ERROR)
        elif stream.is_lingering:
            self._end(stream)
        elif stream.left is None:
            stream.handler.dataReceived(b"0\r\n\r\n")

    def on_reset(self, stream: RequestStream, code: int) -> None:
        self._end(stream)

    def on_going_away(self, code: int, last_number: int) -> None:
        """Continue: the number is about streams that a server opens, and the client closes the connection."""

    def on_violation(self, error: PeerMisbehaved) -> None:
        self._server.log.warn(
            self.host,
            "Closed a connection: client={client} error={error}",
            client=self._client,
            error=error_text(error),
        )

    def on_idle_frame(self) -> None:
        now = self._clock.seconds()
        earned_frames, self._counted_at = (now - self._counted_at) * IDLE_FRAMES_PER_SECOND, now
        self._idle_frames_left = min(self._idle_frames_left + earned_frames, IDLE_FRAMES_MAX) - 1
        if self._idle_frames_left < 0 and not self._is_over:
            self.close_for(HTTP2Violation("too many resets, pings or refused requests", ErrorCode.ENHANCE_YOUR_CALM))

    # ---- responses ----

    def send_body(self, stream: RequestStream, data: bytes | memoryview) -> None:
        """Send a part of a response, unless other streams wait for their turns. The stream keeps the rest."""
        self.wait_for_turn()
        if data:
            stream.unsent = b"".join((stream.unsent, data)) if stream.unsent else data
            if type(data) is bytes:  # a view is part of the response's source
                stream.counted_unsent += len(data)
                self._hold(stream, len(data))
        if not self._ready or stream.sent + len(stream.unsent) <= FRAME_BYTES_MAX:
            while stream.unsent and not self._is_paused and self.room(stream) > 0:
                self._send_frame_of(stream)
        self._end_or_queue(stream)

    def _send_frame_of(self, stream: RequestStream) -> None:
        unsent, room = stream.unsent, self.room(stream)
        part, stream.unsent = (
            (unsent, b"") if len(unsent) <= room else ((view := memoryview(unsent))[:room], view[room:])
        )
        self.send_data(stream, part)
        stream.sent += len(part)
        self.sent += len(part)
        self._unwritten += len(part)
        if self._unwritten >= _WRITE_BYTES:
            self.write_frames()

    def _end_or_queue(self, stream: RequestStream) -> bool:
        """End a stream whose response is sent, or let it wait for its turn. Return whether it can take more now."""
        if not stream.is_open:
            return False
        if not stream.unsent and stream.counted_unsent:
            self._hold(stream, -stream.counted_unsent)
            stream.counted_unsent = 0
        if stream.has_response and not stream.unsent:
            self._end_response(stream)
        elif stream.unsent or (stream.has_head and (self._is_paused or self.room(stream) <= 0)):
            if self.window_of(stream) <= 0:
                self._blocked[stream] = None
            else:
                self._queue(stream)
            if not stream.handler.paused:
                stream.note_progress()
                if not stream.has_response:
                    stream.handler.pauseProducing()
        else:
            return True
        return False

    def _queue(self, stream: RequestStream) -> None:
        is_short = stream.sent + len(stream.unsent) <= FRAME_BYTES_MAX
        (self._short if is_short else self._ready)[stream] = None

    def _end_response(self, stream: RequestStream) -> None:
        self.send_data(stream, b"", is_last=True)
        self._idle_frames_left += 2
        if stream.is_whole:
            self._end(stream)
        else:  # the handler limits the time and the bytes
            stream.is_lingering = True
            self._dequeue(stream)
            stream.resumeProducing()

    def _dequeue(self, stream: RequestStream) -> None:
        queues: tuple[dict[RequestStream, Any], ...] = (self._short, self._ready, self._blocked, *self._repeated)
        for queue in queues:
            if queue:
                queue.pop(stream, None)

    def write_frames(self) -> None:
        if self._is_paused:
            self._piled += sum(map(len, self._frames))
        self._unwritten = 0
        super().write_frames()

    def on_connection_window(self) -> None:
        """Do nothing: the streams that wait for it are queued."""

    def on_window(self, stream: RequestStream | None) -> None:
        for candidate in [*self._blocked] if stream is None else [stream]:
            if candidate in self._blocked:
                del self._blocked[candidate]
                self._queue(candidate)

    def _can_send(self) -> bool:
        return bool(self._short or self._ready) and not self._is_paused and self.has_window

    def _send_ready(self) -> None:
        """Let the streams take turns of one frame. Every second turn is for a short response, if there is one."""
        while self._can_send() and self._has_time():
            for queue in (self._short, self._ready):
                if queue and self._can_send():
                    del queue[stream := next(iter(queue))]
                    if stream.unsent and self.room(stream) > 0:
                        self._send_frame_of(stream)
                    if self._end_or_queue(stream) and stream.handler.paused:
                        stream.handler.resumeProducing()

    # ---- memory ----

    def hold_response(self, stream: RequestStream, source: BodySource, *, may_wait: bool) -> Deferred[None] | None:
        """
        Count the data from which a long response is made against the memory limits, if there is room.

        @param may_wait: whether the response can be made again.
        @return: None; or if there is no room, a Deferred that fires when room is reserved for making it again.
        """
        if not may_wait:
            self._hold(stream, source.value_bytes + source.own_bytes)
            return None
        reserved = 0 if stream.source is None else stream.source.own_bytes
        self._set_source(stream, None)
        needed_bytes = self._memory.cost(source)
        waiting = self._repeated[needed_bytes > LARGE_BYTES]
        if needed_bytes > reserved and ((waiting and not reserved) or not self._memory.has_room(needed_bytes)):
            waiting[stream] = needed_bytes, (room_reserved := Deferred[None]())
            self.wait_for_turn()
            return room_reserved
        self._set_source(stream, source)
        return None

    def _next_repeated(self) -> dict[RequestStream, tuple[int, Deferred[None]]] | None:
        """Return the queue for whose first response there is room now."""
        for waiting in self._repeated:
            if waiting and self._memory.has_room(next(iter(waiting.values()))[0]):
                return waiting
        return None

    def _repeat_requests(self) -> None:
        while waiting := self._next_repeated():
            size, room = waiting.pop(stream := next(iter(waiting)))
            self._set_source(stream, BodySource(None, 0, size))
            room.callback(None)
            if not self._has_time():
                return

    def _set_source(self, stream: RequestStream, source: BodySource | None) -> None:
        if stream.source is not None:
            self._memory.remove(stream.source)
        stream.source = source
        if source is not None:
            self._memory.add(source)

    def _hold(self, stream: RequestStream, size: int) -> None:
        stream.held += size
        self._memory.count(size)

    def _abort_for_memory(self, stream: RequestStream) -> None:
        self._server.log.warn(
            self.host,
            "Request aborted: the client's streams hold too much: client={client}",
            client=self._client,
        )
        self.reset(stream, ErrorCode.ENHANCE_YOUR_CALM)

    # ---- closing ----

    def reset(self, stream: RequestStream, code: ErrorCode) -> None:
        """Close a stream before its end."""
        if stream.is_open:
            self.send_reset(stream.number, code)
            self._end(stream)

    def _end(self, stream: RequestStream) -> None:
        """Close a stream. Its handler learns that later, as from any transport, since it may be the caller."""
        stream.is_open, stream.unsent = False, b""
        del self.streams[stream.number]
        self._dequeue(stream)
        self._hold(stream, -stream.held)
        if stream.source is not None:
            self._set_source(stream, None)
        self._ended.append(stream)
        self.wait_for_turn()

    def _release(self, stream: RequestStream) -> None:
        self._memory.address.streams -= 1
        stream.handler.connectionLost()

    def _end_all(self) -> None:
        self._is_over = True
        self._decoding = None
        self._memory.count(-self._held_headers)
        self._held_headers = 0
        for stream in [*self.streams.values()]:
            self._end(stream)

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
            if self._has_greeted:
                self.send_going_away(ErrorCode.NO_ERROR)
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
        if timing is self._server.unread:
            self._server.log_unread(self.host, self._client)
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
            self._set_deadline(server.idle if self.has_settings else server.handshaking)

    def _set_deadline(self, deadlines: Deadlines[Any] | None) -> None:
        """Start one of the factory's timeouts unless it runs already, and stop the previous one."""
        if deadlines is not self._timing:
            if self._timing is not None:
                self._timing.stop(self)
            self._timing = deadlines
            if deadlines is not None:
                deadlines.start(self, self._clock.seconds())
