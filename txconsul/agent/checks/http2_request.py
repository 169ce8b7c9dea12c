"""
The request of an HTTP check by HTTP/2.

Source: RFC 9113, section 8.
"""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.agent.checks.http_response import CheckResponse, usual_reason
from txconsul.errors import PeerMisbehaved
from txconsul.net.http2.errors import ErrorCode, error_name
from txconsul.net.http2.frames import ENABLE_PUSH, HTTP2Stream
from txconsul.net.http2.header_compression import encode_headers
from txconsul.net.http2.text_protocol import HTTP2Protocol
from txconsul.net.http_client.client import OutgoingRequest

#: Headers that HTTP/2 forbids, or has in another form.
_ONLY_HTTP1 = frozenset({"connection", "host", "keep-alive", "proxy-connection", "te", "upgrade"})


def _headers_of(request: OutgoingRequest) -> list[tuple[str, str]]:
    """Return the headers for HTTP/2, from the request's encoding for HTTP/1.1."""
    first, *lines = request.data.partition(b"\r\n\r\n")[0].decode("utf-8", "replace").split("\r\n")
    path = first.partition(" ")[2].rpartition(" ")[0]
    fields = [(name.lower(), value.strip()) for name, _, value in (line.partition(":") for line in lines)]
    target = [(":method", request.method), (":scheme", "https"), (":authority", dict(fields)["host"]), (":path", path)]
    return target + [field for field in fields if field[0] not in _ONLY_HTTP1]


class HTTP2CheckRequest(HTTP2Protocol[HTTP2Stream]):
    """Sends one request on the first stream, and fills in its response."""

    encoding = "latin-1"  # any bytes are accepted

    def __init__(self, request: OutgoingRequest, response: CheckResponse) -> None:
        super().__init__(is_client=True)
        self._response = response
        self._unsent = memoryview(request.body)
        self._error = ""
        self._stream = self.streams[1] = HTTP2Stream(1)
        self.send_greeting({ENABLE_PUSH: 0})
        self.send_headers(self._stream, encode_headers(_headers_of(request)), is_last=not request.body)

    def connectionMade(self) -> None:
        self.on_window(None)
        self.flush()

    def feed(self, data: bytes) -> None:
        """Handle received bytes. @raise PeerMisbehaved: the response cannot continue."""
        self.dataReceived(data)
        if self._error:
            raise PeerMisbehaved(self._error)

    def on_headers(self, number: int, headers: Mapping[str, str]) -> None:
        if self._response.status:
            return
        status = headers.get(":status", "")
        if len(status) != 3 or not status.isascii() or not status.isdigit():
            raise PeerMisbehaved("the response has no valid status")
        if int(status) >= 200:
            self._response.status, self._response.reason = int(status), usual_reason(int(status))
            self._response.location = headers.get("location", "").encode("latin-1")

    def on_data(self, stream: HTTP2Stream, data: bytes, size: int) -> None:
        if not self._response.status:
            raise PeerMisbehaved("data was sent before the status")
        self._response.add_body(data)
        self.acknowledge(stream, size)

    def on_end(self, stream: HTTP2Stream) -> None:
        if not self._response.status:
            raise PeerMisbehaved("the response has no valid status")
        self._response.is_complete = True
        self.streams.clear()
        self.send_going_away(ErrorCode.NO_ERROR)

    def on_reset(self, stream: HTTP2Stream, code: int) -> None:
        self.streams.clear()
        self._response.needs_http1 = code == ErrorCode.HTTP_1_1_REQUIRED
        self._error = f"http2: the server has reset the stream: {error_name(code)}"

    def on_window(self, stream: HTTP2Stream | None) -> None:
        while self._unsent and self.streams and (room := self.room(self._stream)) > 0:
            data, self._unsent = self._unsent[:room], self._unsent[room:]
            self.send_data(self._stream, data, is_last=not self._unsent)

    def on_going_away(self, code: int, last_number: int) -> None:
        if code != ErrorCode.NO_ERROR or last_number < self._stream.number:
            self._response.needs_http1 = code == ErrorCode.HTTP_1_1_REQUIRED
            self._error = f"http2: the server has sent GOAWAY: {error_name(code)}"

    def on_violation(self, error: PeerMisbehaved) -> None:
        self._error = str(error)
