"""
Reads the response to an HTTP check, without I/O.

It accepts what Go's client and curl accept, since a check must not fail while users are served. That is safe only
because nothing else follows on the connection. All other clients use the strict
L{txconsul.net.http_client.response_reader}.

Source: RFC 9112, sections 2.2, 5.2, 6.3 and 7.1.
"""

from __future__ import annotations

import re
from http import HTTPStatus

from txconsul.errors import PeerMisbehaved
from txconsul.language.go.quote import quote

#: The most bytes of the headers, with those of interim responses. This is curl's limit.
HEADER_BYTES_MAX = 300 << 10
#: No more of a body is read, so that one without an end does not keep the agent busy.
BODY_BYTES_MAX = 8 << 20
_CHUNK_LINE_BYTES_MAX = 4096
#: Bytes of a response that a message shows.
_SHOWN_BYTES_MAX = 200
_SWITCHING_PROTOCOLS = 101
_WITHOUT_BODY = (_SWITCHING_PROTOCOLS, 204, 304)

_match_status_line = re.compile(rb"HTTP/\d\.\d +(\d{3})(?: ([^\n]*)|\r?)\n").match
_search_empty_line = re.compile(rb"\n\r?\n").search
_search_line_without_colon = re.compile(rb"\n[^ \t:\r\n][^:\n]*+\n").search
_find_headers = re.compile(rb"\n(content-length|transfer-encoding|location):(.*+(?:\n[ \t].*+)*+)", re.I).findall
_match_chunk_size = re.compile(rb"(?:\r?\n)?([0-9a-fA-F]{1,16})(?:[ \t;][^\n]*+|\r?)\n").match


def usual_reason(status: int) -> str:
    """Return the standard text of a status; empty if it has none."""
    try:
        return HTTPStatus(status).phrase
    except ValueError:
        return ""


class CheckResponse:
    """
    What a check has received so far, by any version of HTTP.

    @ivar status: 0 until the headers are complete.
    @ivar body: its last bytes.
    @ivar is_complete: whether nothing more is to be read.
    @ivar needs_http1: the server has refused HTTP/2 for this request.
    """

    def __init__(self, body_size_max: int) -> None:
        self.status = 0
        self.reason = ""
        self.location = b""
        self.body = bytearray()
        self.is_complete = self.needs_http1 = False
        self._body_size_max = body_size_max
        self._body_size = 0

    def add_body(self, data: bytes) -> None:
        """Add a piece of the body, and drop the oldest bytes beyond the limit."""
        self.body += data
        if len(self.body) > self._body_size_max:
            del self.body[: -self._body_size_max or None]
        self._body_size += len(data)
        if self._body_size >= BODY_BYTES_MAX:
            self.is_complete = True


class TolerantReader:
    """Parses one response of HTTP/1. A damaged body only ends it."""

    def __init__(self, response: CheckResponse, has_body: bool) -> None:
        """@param has_body: false for the response to C{HEAD}."""
        self._response = response
        self._has_body = has_body
        self._unparsed = b""
        self._interim_bytes = 0
        self._is_chunked = False
        #: The missing bytes of the body, or of its present chunk.
        self._missing = 0

    def feed(self, data: bytes) -> None:
        """Parse received bytes. @raise PeerMisbehaved: the status line or the headers are malformed."""
        response = self._response
        searched_bytes, data, self._unparsed = len(self._unparsed), self._unparsed + data, b""
        if not response.status:
            data = self._read_heads(data, searched_bytes)
        if not response.status or response.is_complete:
            return
        if self._is_chunked:
            self._read_chunks(data)
            return
        response.add_body(data[: self._missing])
        self._missing -= len(data)
        if self._missing <= 0:
            response.is_complete = True

    def _read_heads(self, data: bytes, searched: int) -> bytes:
        """Parse interim responses and the final headers. Return the bytes after them."""
        start = 0
        while not self._response.status:
            empty_line = _search_empty_line(data, max(start, searched - 2))
            if self._interim_bytes + (empty_line.end() if empty_line else len(data)) > HEADER_BYTES_MAX:
                raise PeerMisbehaved(f"net/http: the response's headers have more than {HEADER_BYTES_MAX} bytes")
            if empty_line is None:
                self._unparsed = data[start:].lstrip(b"\r\n")
                self._interim_bytes += len(data) - len(self._unparsed)
                if not b"HTTP/".startswith(self._unparsed[:5]):
                    raise _malformed("malformed HTTP response", self._unparsed)
                return b""
            if head := data[start : empty_line.end()].lstrip(b"\r\n"):
                self._read_head(head)
            start = empty_line.end()
        return data[start:]

    def _read_head(self, head: bytes) -> None:
        status_line = _match_status_line(head)
        if status_line is None or int(status_line[1]) < 100:
            raise _malformed("malformed HTTP response", head)
        status, response = int(status_line[1]), self._response
        if status < 200 and status != _SWITCHING_PROTOCOLS:
            return
        if invalid := _search_line_without_colon(head):
            raise _malformed("malformed MIME header: missing colon:", invalid[0][1:])
        content_lengths = set()
        for name, value in _find_headers(head):
            name, value = name.lower(), b" ".join(value.split())
            if name == b"content-length":
                content_lengths.update(value.replace(b", ", b",").split(b","))
            elif name == b"transfer-encoding":
                self._is_chunked = value.lower().endswith(b"chunked")
            elif not response.location:
                response.location = value
        if not self._is_chunked:
            self._missing = _body_length(content_lengths)
        response.status, response.reason = status, (status_line[2] or b"")[:_SHOWN_BYTES_MAX].strip().decode("latin-1")
        response.is_complete = not self._has_body or status in _WITHOUT_BODY

    def _read_chunks(self, data: bytes) -> None:
        position, pieces = 0, []
        while position < len(data):
            if self._missing:
                pieces.append(piece := data[position : position + self._missing])
                position += len(piece)
                self._missing -= len(piece)
                continue
            size_line = _match_chunk_size(data, position)
            if size_line is None or not (chunk_size := int(size_line[1], 16)):
                rest = self._unparsed = data[position:]
                self._response.is_complete = b"\n" in rest.lstrip() or len(rest) > _CHUNK_LINE_BYTES_MAX
                break
            position, self._missing = size_line.end(), chunk_size
        self._response.add_body(b"".join(pieces))


def _body_length(values: set[bytes]) -> int:
    """Return the body's size by the values of C{Content-Length}. @raise PeerMisbehaved: they differ or are invalid."""
    if not values - {b""}:
        return BODY_BYTES_MAX
    value = values.pop()
    if values:
        raise _malformed("there are several values of Content-Length, such as", max(value, *values))
    if not value.isdigit() or len(value) > _SHOWN_BYTES_MAX:
        raise _malformed("bad Content-Length", value)
    return int(value)


def _malformed(problem: str, data: bytes) -> PeerMisbehaved:
    line = data[:_SHOWN_BYTES_MAX].partition(b"\n")[0].strip()
    return PeerMisbehaved(f"net/http: HTTP/1.x transport connection broken: {problem} {quote(line)}")
