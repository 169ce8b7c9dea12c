"""
A gRPC server: calls with one request and a stream of responses, and calls with streams in both directions.

A response is produced only when the client can receive it, so nothing is buffered for slow clients.

Source: gRPC's "gRPC over HTTP2"; RFC 9113, which the h2 library implements.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import IntEnum
from typing import NamedTuple, Protocol
from urllib.parse import quote

from h2.config import H2Configuration
from h2.errors import ErrorCodes
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    Event,
    RemoteSettingsChanged,
    RequestReceived,
    StreamEnded,
    StreamReset,
    WindowUpdated,
)
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes, Settings
from twisted.internet.interfaces import IAddress, IPushProducer, IReactorTime
from twisted.internet.protocol import Protocol as BaseProtocol
from twisted.internet.protocol import connectionDone
from twisted.logger import Logger
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import (
    PermissionDenied,
    RequestRefused,
    TooManyRequests,
    TxconsulError,
    Unavailable,
    UnknownMethod,
)
from txconsul.grpc.framing import PREFIX_BYTES, Conversation, Incoming, frame_message
from txconsul.grpc.metrics import GRPCMetrics
from txconsul.metrics.metrics import Metrics
from txconsul.net.fair_quota import FairQuota
from txconsul.net.http.http2_state import GoingAway, HTTP2State
from txconsul.net.interfaces import IStreamTransport
from txconsul.net.remote_address import format_address, host_of
from txconsul.net.throttled_log import ThrottledLog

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


class Keepalive(NamedTuple):
    """
    How lost connections are found.

    @ivar interval: seconds without data after which a ping is sent.
    @ivar timeout: seconds for its response. Then the connection is closed.
    """

    interval: float = SILENCE_SECONDS
    timeout: float = SILENCE_SECONDS


DEFAULT_KEEPALIVE = Keepalive()

#: The characters that are not escaped in the text of a status.
_PRINTABLE = " !\"#$&'()*+,/:;<=>?@[\\]^`{|}"
_HEADERS = [(":status", "200"), ("content-type", "application/grpc")]

_log = Logger("txconsul.rpc")


class Status(IntEnum):
    """The gRPC status codes in use."""

    OK = 0
    INVALID_ARGUMENT = 3
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14


class Aborted(Unavailable):
    """Earlier responses are not valid any more. The client must start again."""


class Misplaced(Unavailable):
    """The client must use another server."""


#: The first matching class counts.
_STATUSES: list[tuple[type[TxconsulError], Status]] = [
    (PermissionDenied, Status.PERMISSION_DENIED),
    (UnknownMethod, Status.UNIMPLEMENTED),
    (TooManyRequests, Status.RESOURCE_EXHAUSTED),
    (RequestRefused, Status.INVALID_ARGUMENT),
    (Aborted, Status.ABORTED),
    (Misplaced, Status.FAILED_PRECONDITION),
    (Unavailable, Status.UNAVAILABLE),
    (TxconsulError, Status.INTERNAL),
]


class ResponseSource(Protocol):
    """Produces the responses of one call."""

    def next(self) -> bytes | None:
        """Return the next message, or None if there is none yet. L{Stream.wake} must be called when there is one."""

    def stop(self) -> None:
        """The call has ended. No other method is called after this."""


#: Handles a call: takes the request, and returns the source of responses. It raises classes of L{txconsul.errors}.
Serve = Callable[[bytes, "Stream"], ResponseSource]
#: Handles a call with streams in both directions. It raises the same errors.
Converse = Callable[["Stream"], Conversation]


class GRPCServer:
    """
    The gRPC server.

    @param methods: by their paths, C{/package.Service/Method}; C{conversations} likewise.
    @ivar held: the size of all incomplete requests, in bytes.
    @ivar connections: the open connections.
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
        self.connections: set[_Connection] = set()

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


class Stream:
    """
    One call.

    @ivar metadata: the request's headers.
    @ivar headers: additional response headers, which are sent before the first message.
    """

    def __init__(self, connection: _Connection, number: int, path: str, metadata: dict[str, str]) -> None:
        self.number = number
        self.path = path
        self.metadata = metadata
        self.headers: list[tuple[str, str]] = []
        self.request = bytearray()
        self.responses: ResponseSource | None = None
        #: Only for calls with streams in both directions.
        self.incoming: Incoming | None = None
        #: The client has ended its stream.
        self.is_whole = False
        #: The rest of a partly sent message.
        self.unsent = memoryview(b"")
        self.has_sent_headers = False
        self.ending: tuple[Status, str] | None = None
        self._connection = connection

    def wake(self) -> None:
        """Send the messages that have become available, as far as flow control allows."""
        self._connection.send(self)

    def end(self, status: Status = Status.OK, text: str = "") -> None:
        """
        End the call. A partly sent message is completed first.

        @param text: the reason, for the client.
        """
        if self.ending is None:
            self.ending = (status, text)
            self._connection.send(self)

    def end_after_messages(self) -> None:
        """For L{ResponseSource.next}: there are no more messages."""
        self.ending = (Status.OK, "")

    def fail(self, error: BaseException) -> None:
        """End the call with the status of an error."""
        if isinstance(error, TxconsulError):
            self.end(next(status for kind, status in _STATUSES if isinstance(error, kind)), str(error))
            return
        _log.failure("gRPC call of {path} failed", Failure(error), path=self.path)
        self.end(Status.INTERNAL, TxconsulError.text)


@implementer(IPushProducer)
class _Connection(TimeoutMixin, BaseProtocol):
    """One connection with its streams."""

    transport: IStreamTransport

    def __init__(self, server: GRPCServer, peer: IAddress) -> None:
        self._server = server
        self._peer = peer
        self._host = host_of(peer)
        self._streams: dict[int, Stream] = {}
        self._is_congested = False
        self._ping_sent = False
        self._is_going_away = False
        self.callLater = server.clock.callLater  # type: ignore[assignment, method-assign]
        self._http = HTTP2State(H2Configuration(client_side=False, header_encoding="utf-8"))
        self._http.local_settings = Settings(
            client=False,
            initial_values={
                SettingCodes.MAX_CONCURRENT_STREAMS: STREAMS_MAX,
                SettingCodes.MAX_HEADER_LIST_SIZE: REQUEST_BYTES_MAX,
            },
        )

    # ---- the connection ----

    def connectionMade(self) -> None:
        self._server.connections.add(self)
        self._server.metrics.connected()
        self.transport.registerProducer(self, True)
        self._http.initiate_connection()
        self._flush()
        self.setTimeout(self._server.keepalive.interval)

    def dataReceived(self, data: bytes) -> None:
        self._ping_sent = False
        if not self._is_congested:
            self.setTimeout(self._server.keepalive.interval)
        try:
            events = self._http.receive_data(data)
            for event in events:
                self._dispatch(event)
            self._flush()
        except (ProtocolError, UnicodeDecodeError) as error:
            self._server.warnings.warn(
                (self._host, "gRPC"),
                "gRPC with {peer}: {what}",
                peer=format_address(self._peer),
                what=str(error) or type(error).__name__,
            )
            self._flush()
            self.close()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._server.connections.discard(self)
        self._server.metrics.connections.value -= 1
        self.setTimeout(None)
        self._is_going_away = False
        for number in list(self._streams):
            self._remove_stream(number)

    def pauseProducing(self) -> None:
        """
        See L{IPushProducer}: the send buffer is full. Reading is paused, too, so that responses do not accumulate.
        """
        self._is_congested = True
        self.transport.pauseProducing()
        self.setTimeout(WRITE_TIMEOUT)

    def resumeProducing(self) -> None:
        self._is_congested = False
        self.transport.resumeProducing()
        self.setTimeout(self._server.keepalive.interval)
        self._send_all()

    def stopProducing(self) -> None:
        """See L{IPushProducer}."""

    def timeoutConnection(self) -> None:
        """See L{TimeoutMixin}: send a ping, or abort if the client does not read or has ignored the last ping."""
        if self._is_congested or self._ping_sent:
            self.transport.abortConnection()
            return
        self._ping_sent = True
        self.setTimeout(self._server.keepalive.timeout)
        self._http.ping(b"txconsul")
        self._flush()

    def close(self) -> None:
        """Close the connection."""
        self.transport.unregisterProducer()
        self.transport.loseConnection()

    def _flush(self) -> None:
        data = self._http.data_to_send()
        if data:
            self.transport.write(data)

    # ---- receiving ----

    def _dispatch(self, event: Event) -> None:
        match event:
            case RequestReceived():
                metadata: dict[str, str] = dict(event.headers)  # type: ignore[arg-type]  # h2 has decoded them
                path = metadata.get(":path", "")
                self._server.metrics.requested()
                stream = self._streams[event.stream_id] = Stream(self, event.stream_id, path, metadata)
                if path in self._server.conversations:
                    self._start_conversation(stream, self._server.conversations[path])
                elif path not in self._server.methods:
                    stream.end(Status.UNIMPLEMENTED, f"unknown method {path}")
            case DataReceived():
                self._on_data(event)
            case StreamEnded():
                self._on_request_end(event.stream_id)
            case StreamReset():
                self._remove_stream(event.stream_id)
            case WindowUpdated() if event.stream_id:
                if event.stream_id in self._streams:
                    self.send(self._streams[event.stream_id])
            case WindowUpdated() | RemoteSettingsChanged():
                self._send_all()
            case GoingAway():
                self._is_going_away = True
                self._close_if_drained()
            case ConnectionTerminated():
                self.close()

    def _on_data(self, event: DataReceived) -> None:
        stream = self._streams.get(event.stream_id)
        if stream is not None and stream.incoming is not None and stream.ending is None:
            stream.incoming.feed(event.data, event.flow_controlled_length)
            return
        self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        if stream is not None and stream.ending is None and event.data:
            stream.request += event.data
            if not self._server.held.take(self._host, len(event.data)):
                stream.end(Status.RESOURCE_EXHAUSTED, "too many incomplete requests")
            elif len(stream.request) > REQUEST_BYTES_MAX:
                stream.end(Status.RESOURCE_EXHAUSTED, f"the request has more than {REQUEST_BYTES_MAX} bytes")

    def _start_conversation(self, stream: Stream, converse: Converse) -> None:
        def acknowledge(size: int) -> None:
            if stream.number in self._streams:
                self._http.acknowledge_received_data(size, stream.number)
                self._flush()

        try:
            stream.responses = conversation = converse(stream)
        except Exception as error:
            stream.fail(error)
            return
        stream.incoming = Incoming(conversation, acknowledge, stream.fail, conversation.finished)
        self.send(stream)

    def _on_request_end(self, number: int) -> None:
        stream = self._streams.get(number)
        if stream is None:
            return
        stream.is_whole = True
        if stream.incoming is not None:
            stream.incoming.end()
        if stream.incoming is not None or stream.ending is not None:
            return
        request = self._take_request(stream)
        serve = self._server.methods[stream.path]
        if len(request) < PREFIX_BYTES or request[0] or int.from_bytes(request[1:5]) != len(request) - PREFIX_BYTES:
            stream.end(Status.INTERNAL, "expected one message without compression")
        else:
            try:
                stream.responses = serve(request[PREFIX_BYTES:], stream)
            except Exception as error:
                stream.fail(error)
            self.send(stream)

    def _take_request(self, stream: Stream) -> bytes:
        """Return the received bytes of a request, and release them from the count."""
        request = bytes(stream.request)
        if request:
            stream.request.clear()
            self._server.held.give(self._host, len(request))
        return request

    def _remove_stream(self, number: int) -> None:
        stream = self._streams.pop(number, None)
        if stream is None:
            return
        self._server.metrics.streams.value -= 1
        self._take_request(stream)
        if stream.incoming is not None:
            self._http.acknowledge_received_data(stream.incoming.stop(), number)
        if stream.responses is not None:
            stream.responses.stop()
        self._close_if_drained()

    def _close_if_drained(self) -> None:
        """After a graceful GOAWAY, close the connection when its last call has ended."""
        if self._is_going_away and not self._streams:
            self._is_going_away = False
            self._flush()
            self.close()

    # ---- sending ----

    def _send_all(self) -> None:
        for stream in list(self._streams.values()):
            if self._is_congested:
                return
            self.send(stream)

    def send(self, stream: Stream) -> None:
        """Send the available messages of a stream, as far as flow control allows."""
        if self._streams.get(stream.number) is not stream:
            return
        try:
            self._send_messages(stream)
            if stream.ending is not None and not stream.unsent:
                self._send_trailers(stream, *stream.ending)
        except ProtocolError:  # the client has closed the stream; its event follows
            self._remove_stream(stream.number)
        self._flush()

    def _send_messages(self, stream: Stream) -> None:
        http, number, responses = self._http, stream.number, stream.responses
        while not self._is_congested:
            if not stream.unsent:
                if stream.ending is not None or responses is None:
                    return
                try:
                    message = responses.next()
                except Exception as error:
                    stream.fail(error)
                    return
                if message is None:
                    return
                stream.unsent = memoryview(frame_message(message))
            room = min(http.local_flow_control_window(number), http.max_outbound_frame_size)
            if room <= 0:
                return
            if not stream.has_sent_headers:
                stream.has_sent_headers = True
                http.send_headers(number, [*_HEADERS, *stream.headers])
            http.send_data(number, bytes(stream.unsent[:room]))
            stream.unsent = stream.unsent[room:]
            self._flush()

    def _send_trailers(self, stream: Stream, status: Status, text: str) -> None:
        headers = [] if stream.has_sent_headers else list(_HEADERS)
        headers.append(("grpc-status", str(int(status))))
        if text:
            headers.append(("grpc-message", quote(text, safe=_PRINTABLE)))
        self._http.send_headers(stream.number, headers, end_stream=True)
        if not stream.is_whole:
            self._http.reset_stream(stream.number, ErrorCodes.NO_ERROR)
        self._remove_stream(stream.number)
