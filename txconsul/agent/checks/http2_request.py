"""
The request of an HTTP check by HTTP/2.

Source: RFC 9113, section 8.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from txconsul.agent.checks.http_response import CheckResponse, usual_reason
from txconsul.errors import PeerMisbehaved
from txconsul.grpc import http2
from txconsul.grpc.http2 import HTTP2Protocol, HTTP2Stream, encode_headers
from txconsul.net.http.client import OutgoingRequest

#: Headers that HTTP/2 forbids, or has in another form.
_ONLY_HTTP1 = frozenset({"connection", "host", "keep-alive", "proxy-connection", "te", "upgrade"})


def _headers_of(request: OutgoingRequest) -> list[tuple[str, str]]:
    """Return the headers for HTTP/2, from the request's encoding for HTTP/1.1."""
    first, *lines = request.data.partition(b"\r\n\r\n")[0].decode("utf-8", "replace").split("\r\n")
    path = first.partition(" ")[2].rpartition(" ")[0]
    fields = [(name.lower(), value.strip()) for name, _, value in (line.partition(":") for line in lines)]
    target = [(":method", request.method), (":scheme", "https"), (":authority", dict(fields)["host"]), (":path", path)]
    return target + [field for field in fields if field[0] not in _ONLY_HTTP1]


class _Latin1Decoder:
    """Lets a decoder of headers accept any bytes, not only UTF-8."""

    def __init__(self, decoder: Any) -> None:
        self._decoder = decoder

    @property
    def header_table_size(self) -> int:
        return int(self._decoder.header_table_size)

    def decode(self, data: bytes) -> list[tuple[str, str]]:
        headers = self._decoder.decode(data, raw=True)
        return [(name.decode("latin-1"), value.decode("latin-1")) for name, value in headers]


class HTTP2CheckRequest(HTTP2Protocol[HTTP2Stream]):
    """Sends one request on the first stream, and fills in its response."""

    def __init__(self, request: OutgoingRequest, response: CheckResponse) -> None:
        super().__init__(is_client=True)
        self._decoder = _Latin1Decoder(self._decoder)  # type: ignore[assignment]
        self._response = response
        self._unsent = memoryview(request.body)
        self._error = ""
        self._stream = self.streams[1] = HTTP2Stream(1)
        self.send_greeting({http2.ENABLE_PUSH: 0})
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
        if number not in self.streams or self._response.status:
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
        self.send_going_away(http2.NO_ERROR)

    def on_reset(self, stream: HTTP2Stream, code: int) -> None:
        self.streams.clear()
        self._error = f"http2: the server has reset the stream: {http2.error_name(code)}"

    def on_window(self, stream: HTTP2Stream | None) -> None:
        while self._unsent and self.streams and (room := self.room(self._stream)) > 0:
            data, self._unsent = self._unsent[:room], self._unsent[room:]
            self.send_data(self._stream, data, is_last=not self._unsent)

    def on_going_away(self, code: int, last_number: int) -> None:
        if code != http2.NO_ERROR or last_number < self._stream.number:
            self._error = f"http2: the server has sent GOAWAY: {http2.error_name(code)}"

    def on_violation(self, error: PeerMisbehaved) -> None:
        self._error = str(error)
