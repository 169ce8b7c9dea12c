"""
A gRPC server: calls with one request and a stream of responses, and calls with streams in both directions.

A response is produced only when the client can receive it, so nothing is buffered for slow clients.

Source: gRPC's "gRPC over HTTP2"; RFC 9113.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Mapping
from enum import IntEnum
from typing import NamedTuple
from urllib.parse import quote

from twisted.internet.defer import CancelledError
from twisted.internet.interfaces import IAddress, IPushProducer, IReactorTime
from twisted.internet.protocol import Protocol as BaseProtocol
from twisted.internet.protocol import connectionDone
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.steps import SLICE_SECONDS
from txconsul.errors import (
    Cancelled,
    PeerMisbehaved,
    PermissionDenied,
    RequestRefused,
    TooManyRequests,
    TxconsulError,
    Unavailable,
    UnknownMethod,
    error_text,
)
from txconsul.metrics.metrics import Metrics
from txconsul.net.fair_quota import FairQuota
from txconsul.net.grpc.framing import PREFIX_BYTES, Conversation, Incoming, frame_message
from txconsul.net.grpc.metrics import GRPCMetrics
from txconsul.net.http2.errors import ErrorCode
from txconsul.net.http2.frames import MAX_CONCURRENT_STREAMS, HTTP2Stream
from txconsul.net.http2.header_compression import encode_headers
from txconsul.net.http2.text_protocol import HTTP2Protocol
from txconsul.net.remote_address import format_address, host_of
from txconsul.net.stream import stalled_seconds
from txconsul.system.scheduling.time_slices import FairQueue
from txconsul.system.throttled_log import ThrottledLog

#: Maximum size of a request. Those of a subscription have some hundred bytes.
REQUEST_BYTES_MAX = 64 << 10
#: Maximum size of all incomplete requests together, in bytes.
HELD_BYTES_MAX = 16 << 20
#: Maximum number of streams of a connection, as with yamux. An agent has one for each watched service.
STREAMS_MAX = 65_536
#: Seconds without data after which a ping is sent. If the same time passes without a response, the connection is
#: closed. Consul's agents send their own pings after 30 s.
SILENCE_SECONDS = 40.0

#: Seconds after which a connection is closed if no data could be sent.
WRITE_TIMEOUT = 10.0
#: A stream sends this many frames at once. Then other work has its turn.
FRAMES_AT_ONCE = 16


class Keepalive(NamedTuple):
    """
    How lost connections are found.

    @ivar interval: seconds without data after which a ping is sent.
    @ivar timeout: seconds for its response. Then the connection is closed.
    """

    interval: float = SILENCE_SECONDS
    timeout: float = SILENCE_SECONDS


DEFAULT_KEEPALIVE = Keepalive()

#: An error may quote a long part of its request, but clients limit the size of trailers.
_STATUS_CHARACTERS_MAX = 4096
#: The characters that are not escaped in the text of a status.
_PRINTABLE = " !\"#$&'()*+,/:;<=>?@[\\]^`{|}"
_HEADERS = encode_headers([(":status", "200"), ("content-type", "application/grpc")])
_NO_METADATA: Mapping[str, str] = {}


class StatusCode(IntEnum):
    """The gRPC status codes in use."""

    OK = 0
    INVALID_ARGUMENT = 3
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


class GRPCError(TxconsulError):
    """An error that names its gRPC status, C{code}."""

    def __init__(self, code: StatusCode, text: str) -> None:
        super().__init__(text)
        self.code = code


class Aborted(Unavailable):
    """Earlier responses are not valid any more. The client must start again."""


class Misplaced(Unavailable):
    """The client must use another server."""


#: The first matching class counts.
_STATUSES: list[tuple[type[TxconsulError], StatusCode]] = [
    (PermissionDenied, StatusCode.PERMISSION_DENIED),
    (UnknownMethod, StatusCode.UNIMPLEMENTED),
    (TooManyRequests, StatusCode.RESOURCE_EXHAUSTED),
    (RequestRefused, StatusCode.INVALID_ARGUMENT),
    (Aborted, StatusCode.ABORTED),
    (Misplaced, StatusCode.FAILED_PRECONDITION),
    (Unavailable, StatusCode.UNAVAILABLE),
    (TxconsulError, StatusCode.INTERNAL),
]


class ResponseSource(typing.Protocol):
    """Produces the responses of one call."""

    def next(self) -> bytes | None:
        """Return the next message, or None if there is none yet. Call L{ServerCall.wake} when there is one."""

    def stop(self) -> None:
        """The call has ended. No other method is called after this."""


#: Handles a call: takes the request, and returns the source of responses. It raises classes of L{txconsul.errors}.
Serve = Callable[[bytes, "ServerCall"], ResponseSource]
#: Handles a call with streams in both directions. It raises the same errors.
Converse = Callable[["ServerCall"], Conversation]


class GRPCServer:
    """
    The gRPC server.

    @param methods: by their paths, C{/package.Service/Method}; C{conversations} likewise.
    @ivar held: the size of all incomplete requests, in bytes.
    @ivar connections: the open connections.
    @ivar jobs: limits the time for calls in one turn, since thousands of clients may come at once.
    """

    def __init__(
        self,
        clock: IReactorTime,
        methods: Mapping[str, Serve],
        warnings: ThrottledLog,
        conversations: Mapping[str, Converse] | None = None,
        keepalive: Keepalive = DEFAULT_KEEPALIVE,
        metrics: GRPCMetrics | None = None,
    ) -> None:
        self.clock = clock
        self.methods = methods
        self.conversations = conversations or {}
        self.metrics = metrics or GRPCMetrics(Metrics(), "internal")
        self.warnings = warnings
        self.keepalive = keepalive
        self.held = FairQuota(HELD_BYTES_MAX)
        self.connections: dict[_Connection, None] = {}
        self.jobs = FairQueue(clock)

    def protocol(self, address: IAddress) -> BaseProtocol:
        """
        Return the protocol for a connection.

        @param address: of the client.
        """
        return _Connection(self, address)

    def close(self) -> None:
        """Close all connections."""
        for connection in [*self.connections]:
            connection.close()


class ServerCall(HTTP2Stream):
    """
    One call.

    @ivar metadata: the request's headers. A call with one request has them only until its L{Serve} returns.
    @ivar headers: additional response headers, which are sent before the first message.
    """

    __slots__ = (
        "_connection",
        "ending",
        "has_sent_headers",
        "has_sent_trailers",
        "headers",
        "incoming",
        "metadata",
        "path",
        "request",
        "responses",
        "unsent",
    )

    def __init__(self, connection: _Connection, number: int, metadata: Mapping[str, str]) -> None:
        super().__init__(number)
        self.path = metadata.get(":path", "")
        self.metadata = metadata
        self.headers: tuple[tuple[str, str], ...] = ()
        self.request = bytearray()
        self.responses: ResponseSource | None = None
        #: Only for calls with streams in both directions.
        self.incoming: Incoming | None = None
        #: The rest of a partly sent message.
        self.unsent = bytearray()
        self.has_sent_headers = self.has_sent_trailers = False
        self.ending: tuple[StatusCode, str] | None = None
        self._connection = connection

    @property
    def host(self) -> str:
        """The address of the client, without its port."""
        return self._connection.host

    def wake(self) -> None:
        """Send the messages that have become available, as far as flow control allows."""
        self._connection.send(self)

    def end(self, status: StatusCode = StatusCode.OK, text: str = "") -> None:
        """
        End the call. A partly sent message is completed first.

        @param text: the reason, for the client.
        """
        if self.ending is None:
            self.ending = (status, text)
            self._connection.send(self)

    def end_responses(self) -> None:
        """Tell the client that a call without responses is over, but take its messages until it ends its stream."""
        self._connection.write_trailers(self, StatusCode.OK, "")
        self._connection.flush()

    def release_connection(self) -> None:
        """If this is the only call of its connection, let the client start no other there, and close it afterwards."""
        self._connection.go_away_after(self)

    def end_after_messages(self) -> None:
        """For L{ResponseSource.next}: there are no more messages."""
        self.ending = (StatusCode.OK, "")

    def fail(self, error: BaseException) -> None:
        """End the call with the status of an error."""
        if isinstance(error, GRPCError):
            self.end(error.code, str(error))
        elif isinstance(error, CancelledError):
            self.fail(Cancelled())
        elif isinstance(error, TxconsulError):
            self.end(next(status for kind, status in _STATUSES if isinstance(error, kind)), str(error))
        else:
            self._connection.warnings.failure("gRPC call of {path} failed", Failure(error), path=self.path)
            self.end(StatusCode.INTERNAL, TxconsulError.text)


@implementer(IPushProducer)
class _Connection(TimeoutMixin, HTTP2Protocol[ServerCall]):
    """One connection with its streams."""

    def __init__(self, server: GRPCServer, peer: IAddress) -> None:
        super().__init__(is_client=False)
        self._server = server
        self.warnings = server.warnings
        self._peer = peer
        self.host = host_of(peer)
        #: The streams that may have more to send when the connection accepts it, in the order of their turns.
        self._blocked: dict[ServerCall, None] = {}
        self._is_congested = False
        self._ping_sent = False
        self._is_going_away = False
        self._received_at = 0.0
        #: Received frames wait for the next turn.
        self._is_postponed = False
        self.callLater = server.clock.callLater  # type: ignore[assignment, method-assign]

    # ---- the connection ----

    def connectionMade(self) -> None:
        self._server.connections[self] = None
        self._server.metrics.connected()
        self.transport.registerProducer(self, True)
        self.send_greeting({MAX_CONCURRENT_STREAMS: STREAMS_MAX})
        self.flush()
        self.setTimeout(self._server.keepalive.interval)

    def dataReceived(self, data: bytes) -> None:
        self._ping_sent = False
        if not self._is_congested:
            self.setTimeout(self._server.keepalive.interval)
        self._received_at = self._server.clock.seconds()
        super().dataReceived(data)

    def postpones_frames(self) -> bool:
        """
        Return whether received frames must wait, since this turn's time is used up. If so, pause reading meanwhile.
        """
        if self._server.clock.seconds() - self._received_at <= SLICE_SECONDS:
            return False
        if not self._is_postponed:
            self._is_postponed = True
            self.transport.pauseProducing()
            self._server.jobs.run_later(self, self._handle_postponed, None)
        return True

    def _handle_postponed(self, _: None) -> None:
        self._is_postponed = False
        if self in self._server.connections:
            self.dataReceived(b"")
            if not (self._is_postponed or self._is_congested):
                self.transport.resumeProducing()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._server.connections.pop(self, None)
        self._server.metrics.connections.value -= 1
        self.setTimeout(None)
        self._is_going_away = False
        for stream in list(self.streams.values()):
            self._remove_stream(stream)

    def pauseProducing(self) -> None:
        """
        See L{IPushProducer}: the send buffer is full. Reading is paused, too, so that responses do not accumulate.
        """
        self._is_congested = True
        self.transport.pauseProducing()
        self.setTimeout(WRITE_TIMEOUT)

    def resumeProducing(self) -> None:
        self._is_congested = False
        if not self._is_postponed:
            self.transport.resumeProducing()
        self.setTimeout(self._server.keepalive.interval)
        self.on_window(None)

    def stopProducing(self) -> None:
        """See L{IPushProducer}."""

    def timeoutConnection(self) -> None:
        """See L{TimeoutMixin}: send a ping, or abort if the client does not read or has ignored the last ping."""
        if self._is_congested and (seconds_left := WRITE_TIMEOUT - stalled_seconds(self.transport)) > 0:
            self.setTimeout(seconds_left)
            return
        if self._is_congested or self._ping_sent:
            self.transport.abortConnection()
            return
        self._ping_sent = True
        self.setTimeout(self._server.keepalive.timeout)
        self.send_ping()
        self.flush()

    def close(self) -> None:
        self.transport.unregisterProducer()
        super().close()

    def go_away_after(self, stream: ServerCall) -> None:
        """See L{ServerCall.release_connection}."""
        if self.streams.keys() == {stream.number} and not self._is_going_away:
            self._is_going_away = True
            self.send_going_away(ErrorCode.NO_ERROR)

    def on_violation(self, error: PeerMisbehaved) -> None:
        self._server.warnings.warn(
            (self.host, "gRPC"), "gRPC with {peer}: {what}", peer=format_address(self._peer), what=error_text(error)
        )

    def on_going_away(self, code: int, last_number: int) -> None:
        self._is_going_away = True
        if code != ErrorCode.NO_ERROR or not self.streams:
            self.close()

    # ---- receiving ----

    def on_headers(self, number: int, headers: Mapping[str, str]) -> None:
        if number in self.streams:  # trailers
            return
        if len(self.streams) >= STREAMS_MAX:
            self.send_reset(number, ErrorCode.REFUSED_STREAM)
            return
        self._server.metrics.requested()
        stream = self.streams[number] = ServerCall(self, number, headers)
        if stream.path in self._server.conversations:
            self._start_conversation(stream, self._server.conversations[stream.path])
        elif stream.path not in self._server.methods:
            stream.end(StatusCode.UNIMPLEMENTED, f"unknown method {stream.path}")

    def on_data(self, stream: ServerCall, data: bytes, size: int) -> None:
        if stream.incoming is not None and stream.ending is None:
            stream.incoming.feed(data, size)
            return
        self.acknowledge(stream, size)
        if stream.ending is None and data:
            stream.request += data
            if not self._server.held.take(self.host, len(data)):
                stream.end(StatusCode.RESOURCE_EXHAUSTED, "too many incomplete requests")
            elif len(stream.request) > REQUEST_BYTES_MAX:
                stream.end(StatusCode.RESOURCE_EXHAUSTED, f"the request has more than {REQUEST_BYTES_MAX} bytes")

    def on_end(self, stream: ServerCall) -> None:
        if stream.incoming is not None:
            stream.incoming.end()
        elif stream.ending is None:
            self._server.jobs.run(self, self._start_call, stream)

    def on_reset(self, stream: ServerCall, code: int) -> None:
        self._remove_stream(stream)

    def _start_conversation(self, stream: ServerCall, converse: Converse) -> None:
        def acknowledge(size: int) -> None:
            self.acknowledge(self.streams.get(stream.number), size)
            self.flush()

        try:
            stream.responses = conversation = converse(stream)
        except Exception as error:
            stream.fail(error)
            return
        stream.incoming = Incoming(conversation, acknowledge, stream.fail, conversation.finished)
        self.send(stream)

    def _start_call(self, stream: ServerCall) -> None:
        if stream.number not in self.streams:
            return
        request = self._take_request(stream)
        if len(request) < PREFIX_BYTES or request[0] or int.from_bytes(request[1:5]) != len(request) - PREFIX_BYTES:
            stream.end(StatusCode.INTERNAL, "expected one message without compression")
            return
        try:
            responses = self._server.methods[stream.path](request[PREFIX_BYTES:], stream)
        except Exception as error:
            stream.fail(error)
            return
        if stream.number not in self.streams:  # the method has ended the call
            responses.stop()
            return
        stream.responses = responses
        stream.metadata = _NO_METADATA
        self.send(stream)

    def _take_request(self, stream: ServerCall) -> bytes:
        """Return the received bytes of a request, and release them from the count."""
        request = bytes(stream.request)
        if request:
            stream.request.clear()
            self._server.held.give(self.host, len(request))
        return request

    def _remove_stream(self, stream: ServerCall) -> None:
        if self.streams.pop(stream.number, None) is None:
            return
        self._blocked.pop(stream, None)
        self._server.metrics.streams.value -= 1
        self._take_request(stream)
        incoming, responses = stream.incoming, stream.responses
        stream.incoming = stream.responses = None  # they refer to the stream
        if incoming is not None:
            self.acknowledge(None, incoming.stop())
        if responses is not None:
            responses.stop()
        if self._is_going_away and not self.streams:
            self._is_going_away = False
            self.close()

    # ---- sending ----

    def on_window(self, stream: ServerCall | None) -> None:
        for blocked in [*self._blocked] if stream is None else [stream]:
            if blocked in self._blocked:
                del self._blocked[blocked]
                self._server.jobs.run(self, self.send, blocked)

    def send(self, stream: ServerCall) -> None:
        """Send the available messages of a stream, as far as flow control allows."""
        for count in range(FRAMES_AT_ONCE):
            if not self._send_next_frame(stream):
                break
            if count:  # the transport may ask for a pause
                self.write_frames()
        else:
            self._server.jobs.run_later(self, self.send, stream)
        if stream.ending is not None and not stream.unsent and stream.number in self.streams:
            self._send_trailers(stream, *stream.ending)
        self.flush()

    def _send_next_frame(self, stream: ServerCall) -> bool:
        """Send one frame with as many messages as fit. Return whether more may follow."""
        if stream.number not in self.streams:
            return False
        if self._is_congested:
            self._blocked[stream] = None
            return False
        unsent, is_drained = stream.unsent, False
        while not is_drained and (not unsent or len(unsent) < self.room(stream)):
            message = self._next_message(stream)
            if message is None:
                is_drained = True
            else:
                unsent += frame_message(message)
        if not unsent or stream.number not in self.streams:
            return False
        sendable_bytes = self.room(stream)
        if sendable_bytes <= 0:
            self._blocked[stream] = None
            return False
        if not stream.has_sent_headers:
            stream.has_sent_headers = True
            self.send_headers(stream, _HEADERS + encode_headers(stream.headers))
        self.send_data(stream, unsent[:sendable_bytes])
        del unsent[:sendable_bytes]
        return bool(unsent) or not is_drained

    def _next_message(self, stream: ServerCall) -> bytes | None:
        if stream.ending is not None or stream.responses is None:
            return None
        try:
            return stream.responses.next()
        except Exception as error:
            stream.fail(error)
            return None

    def write_trailers(self, stream: ServerCall, status: StatusCode, text: str) -> None:
        """End this side of a stream, unless it is ended."""
        if stream.has_sent_trailers:
            return
        stream.has_sent_trailers = True
        trailers = [("grpc-status", str(int(status)))]
        if text:
            trailers.append(("grpc-message", quote(text[:_STATUS_CHARACTERS_MAX], safe=_PRINTABLE)))
        self.send_headers(
            stream, (b"" if stream.has_sent_headers else _HEADERS) + encode_headers(trailers), is_last=True
        )

    def _send_trailers(self, stream: ServerCall, status: StatusCode, text: str) -> None:
        self.write_trailers(stream, status, text)
        if not stream.is_whole:
            self.send_reset(stream.number, ErrorCode.NO_ERROR)
        self._remove_stream(stream)
