"""
The client's side of gRPC: calls on a connection, and the channels to servers. See also L{txconsul.net.grpc.client}.

Source: gRPC's "gRPC over HTTP2".
"""

from __future__ import annotations

import typing
from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from twisted.internet.interfaces import IReactorTime
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure

from txconsul.errors import CallLost, PeerMisbehaved, ServerUnreachable
from txconsul.net.grpc.framing import CallFailed, Incoming, MessageReceiver, frame_message, status_and_message
from txconsul.net.grpc.metrics import GRPCClientMetrics
from txconsul.net.grpc.pings import PingTimer
from txconsul.net.http2.errors import ErrorCode, error_name
from txconsul.net.http2.frames import DEFAULT_WINDOW, ENABLE_PUSH, NUMBER_MAX, HTTP2Stream
from txconsul.net.http2.header_compression import encode_headers
from txconsul.net.http2.text_protocol import HTTP2Protocol
from txconsul.net.link_limits import QUIET_SECONDS

#: The most received bytes that are not handled yet.
WINDOW = 1 << 18

_METHOD = encode_headers([(":method", "POST")])
_GRPC_HEADERS = encode_headers([("content-type", "application/grpc"), ("te", "trailers")])


class Listener(MessageReceiver, typing.Protocol):
    """Handles the responses of one call."""

    def ended(self, error: BaseException) -> None:
        """
        The call has ended, and was not cancelled. No other method is called after this.

        @param error: L{CallFailed} with the server's status, which may be C{OK}; L{CallLost}; or a local error.
        """


class StreamingCall(HTTP2Stream):
    """
    One call.

    @ivar is_last: whether the request ends after C{unsent}.
    """

    __slots__ = ("channel", "headers", "incoming", "is_last", "listener", "unsent")

    incoming: Incoming

    def __init__(self, channel: ClientConnection, number: int, request: bytes | None, listener: Listener) -> None:
        super().__init__(number)
        self.channel = channel
        self.listener = listener
        self.unsent = memoryview(b"" if request is None else frame_message(request))
        self.is_last = request is not None
        self.headers: dict[bytes, bytes] = {}

    def cancel(self) -> None:
        """End the call. Its listener is not called any more."""
        self.channel.cancel(self)


class ClientConnection(HTTP2Protocol[StreamingCall]):
    """
    The calls on one connection. They may start before it is established.

    @ivar accepts_calls: false once the connection has ended, or will end after its present calls.
    """

    def __init__(self, window: int = DEFAULT_WINDOW) -> None:
        super().__init__(is_client=True, window=window)
        self.accepts_calls = True
        self._next_number = 1
        self.send_greeting({ENABLE_PUSH: 0})

    def call(
        self,
        path: str,
        authority: str,
        request: bytes | None,
        listener: Listener,
        metadata: Iterable[tuple[str, str]] = (),
        scheme: str = "http",
    ) -> StreamingCall:
        """
        Call a method.

        @param path: C{/package.Service/Method}.
        @param authority: the name of the server.
        @param request: None for a stream of requests, which the subclass sends.
        @param metadata: further headers.
        """
        call = self.streams[self._next_number] = StreamingCall(self, self._next_number, request, listener)
        call.incoming = Incoming(
            listener, partial(self._on_handled, call), partial(self._fail, call), partial(self._on_status, call)
        )
        self._next_number += 2
        if self._next_number > NUMBER_MAX:
            self.accepts_calls = False
        target = encode_headers([(":scheme", scheme), (":path", path), (":authority", authority)])
        self.send_headers(call, _METHOD + target + _GRPC_HEADERS + encode_headers(metadata))
        self.on_window(call)
        self.flush()
        return call

    def cancel(self, call: StreamingCall) -> None:
        """End a call, if it is not over."""
        if self._remove(call):
            self.send_reset(call.number, ErrorCode.CANCEL)
            self.flush()

    @abstractmethod
    def abort(self, error: BaseException) -> None:
        """End the connection and all its calls now."""

    # ---- the connection ----

    def write_frames(self) -> None:
        if self.connected:
            super().write_frames()

    def on_violation(self, error: PeerMisbehaved) -> None:
        self.abort(CallLost(str(error)))

    def on_going_away(self, code: int, last_number: int) -> None:
        self.accepts_calls = False
        if code != ErrorCode.NO_ERROR or max(self.streams, default=0) > last_number:
            self.abort(CallLost(f"connection terminated by GOAWAY with error code: {error_name(code)}"))

    # ---- calls ----

    def on_window(self, stream: StreamingCall | None) -> None:
        for call in self.streams.values() if stream is None else [stream]:
            while call.unsent and (room := self.room(call)) > 0:
                data, call.unsent = call.unsent[:room], call.unsent[room:]
                self.send_data(call, data, is_last=call.is_last and not call.unsent)

    def on_headers(self, number: int, headers: Mapping[str, str]) -> None:
        self.streams[number].headers |= {name.encode(): value.encode() for name, value in headers.items()}

    def on_data(self, stream: StreamingCall, data: bytes, size: int) -> None:
        stream.incoming.feed(data, size)

    def on_end(self, stream: StreamingCall) -> None:
        stream.incoming.end()

    def on_reset(self, stream: StreamingCall, code: int) -> None:
        if self._remove(stream):
            stream.listener.ended(CallLost(f"stream terminated by RST_STREAM with error code: {error_name(code)}"))

    def _on_handled(self, call: StreamingCall, size: int) -> None:
        self.acknowledge(self.streams.get(call.number), size)
        self.flush()

    def _on_status(self, call: StreamingCall) -> None:
        if self._remove(call):
            call.listener.ended(CallFailed(*status_and_message(call.headers)))

    def _fail(self, call: StreamingCall, error: BaseException) -> None:
        if call.number in self.streams:
            self.cancel(call)
            call.listener.ended(error)

    def _remove(self, call: StreamingCall) -> bool:
        """Return false if the call was over."""
        if self.streams.pop(call.number, None) is None:
            return False
        self.acknowledge(None, call.incoming.stop())
        del call.incoming  # it refers to the call
        return True


class Channel(ClientConnection):
    """A lasting connection to a server of the cluster, with pings and metrics."""

    def __init__(self, clock: IReactorTime, metrics: GRPCClientMetrics, closed: Callable[[Channel], object]) -> None:
        """@param closed: called once when the connection has ended, before its calls fail."""
        super().__init__(WINDOW)
        self._metrics = metrics
        self._closed: Callable[[Channel], object] | None = closed
        self._pings = PingTimer(clock, self._ping, self._on_silence)
        #: Consul's servers close a connection after three early pings without a message in between.
        self._may_ping_early = True

    def send_headers(self, stream: StreamingCall, headers: bytes, *, is_last: bool = False) -> None:
        self._metrics.requested()
        if self._may_ping_early:
            self._pings.ping_within(QUIET_SECONDS)
        super().send_headers(stream, headers, is_last=is_last)

    def abort(self, error: BaseException) -> None:
        closed, self._closed = self._closed, None
        if closed is None:
            return
        self.accepts_calls = False
        self._pings.close()
        closed(self)
        if self.connected:
            self.connected = False
            self._metrics.closed()
            self.transport.abortConnection()
        for call in list(self.streams.values()):
            self._fail(call, error)

    def connectionMade(self) -> None:
        if self._closed is None:
            self.connected = False
            self.transport.abortConnection()
            return
        self._metrics.opened()
        self._pings.on_data()
        self._pings.ping_within(QUIET_SECONDS)
        self.flush()

    def dataReceived(self, data: bytes) -> None:
        if self.connected:
            self._pings.on_data()
            super().dataReceived(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.abort(CallLost(f"the connection was lost: {reason.getErrorMessage()}"))

    def on_data(self, stream: StreamingCall, data: bytes, size: int) -> None:
        self._may_ping_early = True
        stream.incoming.feed(data, size)

    def probe(self) -> None:
        """Send a ping now, if there are calls and no ping is on its way."""
        if self.connected and self.streams:
            self._pings.ping_within(0.0)

    def _ping(self) -> None:
        """Send a ping. A connection without calls is closed instead: Consul's servers accept no pings on it."""
        if not self.streams:
            self._on_silence()
        elif self.connected:
            if self._pings.is_early:
                self._may_ping_early = False
            self.send_ping()
            self.flush()

    def _on_silence(self) -> None:
        self.abort((CallLost if self.connected else ServerUnreachable)("the server does not respond"))

    def on_going_away(self, code: int, last_number: int) -> None:
        """Abort all calls. Subscriptions would never end by themselves."""
        self.abort(CallLost("the server closes the connection"))
