"""
HTTP/2 as a client speaks it, on the h2 library.

Source: RFC 9113.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from h2.config import H2Configuration
from h2.errors import ErrorCodes
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    Event,
    PingAckReceived,
    ResponseReceived,
    StreamEnded,
    StreamReset,
    TrailersReceived,
)
from h2.exceptions import ProtocolError
from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.errors import PeerMisbehaved
from txconsul.net.dialing import as_go_error
from txconsul.net.http.http2_state import GoingAway, HTTP2State

#: What HTTP/2 is called within TLS.
ALPN = b"h2"
#: What a ping carries, and must bring back.
PING = b"txconsul"
#: A longer response to L{HTTP2Client.request} is refused.
RESPONSE_BYTES_MAX = 64 * 1024

#: Where a frame's type is, and that of the first frame (RFC 9113, sections 3.4, 4.1 and 6.5).
_TYPE_AT, _SETTINGS = 3, b"\4"

Headers = Sequence[tuple[bytes, bytes]]


class HTTP2Connection(Protocol, ABC):
    """
    One connection. Subclasses say what is sent, and handle what is received.

    @ivar http: the state of the connection; L{flush} sends what it has written.
    @ivar headers: those of the response and its trailers, names in lower case.
    """

    def __init__(self) -> None:
        self.http = HTTP2State(H2Configuration(client_side=True, header_encoding=None))
        self.headers: dict[bytes, bytes] = {}
        self._start = b""

    @abstractmethod
    def eventReceived(self, event: Event) -> None:
        """An event of L{h2.events}."""

    @abstractmethod
    def failed(self, error: Exception | Failure) -> None:
        """The connection was lost, or the other side violates the protocol."""

    def connectionMade(self) -> None:
        self.http.initiate_connection()
        self.flush()

    def flush(self) -> None:
        """Write the frames that the h2 library has queued to the transport."""
        data = self.http.data_to_send()
        if data and self.transport is not None:
            self.transport.write(data)

    def dataReceived(self, data: bytes) -> None:
        if len(self._start) < _TYPE_AT + 1:
            # h2 would wait for all of what another protocol's letters say is a large frame.
            self._start += data[: _TYPE_AT + 1]
            if self._start[_TYPE_AT : _TYPE_AT + 1] not in (b"", _SETTINGS):
                self.failed(PeerMisbehaved("http2: the first frame has no settings; is it another protocol?"))
                return
        try:
            for event in self.http.receive_data(data):
                if isinstance(event, (ResponseReceived, TrailersReceived)):
                    self.headers.update((bytes(name), bytes(value)) for name, value in event.headers or ())
                else:
                    self.eventReceived(event)
        except ProtocolError as error:
            self.flush()
            self.failed(PeerMisbehaved(f"http2: {error or type(error).__name__}"))
        self.flush()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.http.connection_lost()
        self.failed(as_go_error(reason))


class Response(NamedTuple):
    """
    @ivar headers: and, without difference, trailers; names in lower case.
    """

    headers: dict[bytes, bytes]
    body: bytes


class HTTP2Client(HTTP2Connection):
    """A connection for one ping or request."""

    def __init__(self) -> None:
        super().__init__()
        self._waiting: Deferred[object] | None = None
        self._body = b""

    def ping(self) -> Deferred[None]:
        """Send a ping. The Deferred fires with its acknowledgement, or fails with L{PeerMisbehaved}."""
        self.http.ping(PING)
        return self._wait()

    def request(self, headers: Headers, body: bytes) -> Deferred[Response]:
        """Send a request; fails with L{PeerMisbehaved}."""
        stream = self.http.get_next_available_stream_id()
        self.http.send_headers(stream, list(headers))
        self.http.send_data(stream, body, end_stream=True)
        return self._wait()

    def close(self) -> None:
        """Close the connection, with a GOAWAY frame if that is still possible."""
        with suppress(ProtocolError):
            self.http.close_connection()
        self.flush()
        if self.transport is not None:
            self.transport.loseConnection()

    def eventReceived(self, event: Event) -> None:
        match event:
            case PingAckReceived():
                if event.ping_data == PING:
                    self._finish(None)
            case DataReceived():
                self._body += event.data or b""
                if len(self._body) > RESPONSE_BYTES_MAX:
                    self.failed(PeerMisbehaved("the response is too large"))
                else:
                    self.http.acknowledge_received_data(event.flow_controlled_length or 0, event.stream_id or 0)
            case StreamEnded():
                self._finish(Response(self.headers, self._body))
            case StreamReset(error_code=code):
                self.failed(PeerMisbehaved(f"stream terminated by RST_STREAM with error code: {_error_name(code)}"))
            case GoingAway(last_stream_id=last) if last < self.http.highest_outbound_stream_id:
                self.failed(PeerMisbehaved("connection terminated by GOAWAY with error code: NO_ERROR"))
            case ConnectionTerminated(error_code=code):
                self.failed(PeerMisbehaved(f"connection terminated by GOAWAY with error code: {_error_name(code)}"))

    def failed(self, error: Exception | Failure) -> None:
        if self.transport is not None:
            self.transport.loseConnection()
        self._finish(error if isinstance(error, Failure) else Failure(error))

    def _wait(self) -> Deferred[Any]:
        self.flush()
        self._waiting = Deferred(lambda _: self.close())
        return self._waiting

    def _finish(self, result: object) -> None:
        waiting, self._waiting = self._waiting, None
        if waiting is not None and not waiting.called:
            waiting.callback(result)  # a Failure starts the errbacks


def _error_name(code: int | None) -> str:
    return next((known.name for known in ErrorCodes if known == code), str(code))
