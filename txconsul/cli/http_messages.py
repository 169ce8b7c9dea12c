"""
Writes HTTP/1.1 requests and reads responses, for the commands.

C{http.client} imports C{email} and C{ssl}, which would take a third of the time of a command.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from io import BufferedReader

from txconsul.cli.api_client import Request
from txconsul.cli.go_error_messages import go_quoted
from txconsul.net.http.errors import TransportFailed

#: The longest line of a response's head, and the most headers.
LINE_BYTES_MAX = 1 << 16
HEADERS_MAX = 1000

_METHODS_WITH_BODY = ("PATCH", "POST", "PUT")
_STATUSES_WITHOUT_BODY = (204, 304)
_match_status_line = re.compile(r"HTTP/1\.([01]) +([1-9]\d\d)\b", re.ASCII).match


def encode_request(request: Request, host: str) -> Iterator[bytes]:
    """
    The bytes of a request, in pieces.

    @raise TransportFailed: a header has a character that cannot be sent.
    """
    body, headers = request.body, {"Host": host, "User-Agent": "txconsul", **request.headers}
    if isinstance(body, bytes) or (body is None and request.method in _METHODS_WITH_BODY):
        headers["Content-Length"] = str(len(body or b""))
    is_chunked = body is not None and "Content-Length" not in headers
    if is_chunked:
        headers["Transfer-Encoding"] = "chunked"
    lines = [f"{request.method} {request.target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    if any("\r" in line or "\n" in line or max(line) > "\xff" for line in lines):
        # without the header, which may have the token
        raise TransportFailed("net/http: a header's value cannot be sent, such as a token of several lines")
    head = "\r\n".join([*lines, "\r\n"]).encode("latin-1")
    if body is None or isinstance(body, bytes):
        yield head + (body or b"")
        return
    yield head
    for piece in filter(None, body):
        yield b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece
    if is_chunked:
        yield b"0\r\n\r\n"


class ResponseReader:
    """
    One response. The constructor reads its head. All methods raise L{TransportFailed} if the response is malformed or
    cut off, and C{OSError} if the connection fails.

    @ivar headers: by name in lower case.
    @ivar keeps_connection: whether another request may follow the body.
    """

    def __init__(self, file: BufferedReader) -> None:
        self._file = file
        self.status = 100
        while self.status < 200:
            self._read_head()
        self._is_chunked = self.headers.get("transfer-encoding", "").lower() == "chunked"
        #: The bytes that are left of the body or of its present chunk; None if it ends with the connection.
        self._left: int | None = 0
        if self.status in _STATUSES_WITHOUT_BODY:
            self._is_chunked = False
        elif not self._is_chunked and "content-length" in self.headers:
            self._left = _parse_length(self.headers["content-length"], 10)
        elif not self._is_chunked:
            self._left, self.keeps_connection = None, False

    def read_available(self, size: int) -> bytes:
        """Read up to C{size} bytes of the body, and wait only for the first. The result is empty at the end."""
        if self._left is None:
            return self._file.read1(size)
        if not self._left and self._is_chunked:
            self._left = self._read_chunk_length()
        if not self._left:
            return b""
        if not (data := self._file.read1(min(size, self._left))):
            raise TransportFailed("unexpected EOF")
        self._left -= len(data)
        return data

    def _read_head(self) -> None:
        if not self._file.peek(1):
            raise TransportFailed("EOF")
        line = self._file.readline(LINE_BYTES_MAX).decode("latin-1").strip()
        if not (match := _match_status_line(line)):
            raise _malformed("HTTP response", line)
        self.status, self.headers = int(match[2]), self._read_headers()
        self.keeps_connection = match[1] == "1" and "close" not in self.headers.get("connection", "").lower()

    def _read_headers(self) -> dict[str, str]:
        headers: dict[str, str] = {}
        for _ in range(HEADERS_MAX):
            if not (line := self._read_line()):
                return headers
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        raise TransportFailed(f"net/http: the response has more than {HEADERS_MAX} headers")

    def _read_chunk_length(self) -> int:
        line = self._read_line() or self._read_line()  # an empty one ends the previous chunk
        length = _parse_length(line.partition(";")[0].strip(), 16)
        if not length:
            self._is_chunked = False
            self._read_headers()
        return length

    def _read_line(self) -> str:
        line = self._file.readline(LINE_BYTES_MAX)
        if len(line) == LINE_BYTES_MAX:
            raise TransportFailed(f"net/http: the response has a line of more than {LINE_BYTES_MAX} bytes")
        if not line.endswith(b"\n"):
            raise TransportFailed("unexpected EOF")
        return line.decode("latin-1").strip()


def _parse_length(text: str, base: int) -> int:
    try:
        return int(text if text.isalnum() else "", base)
    except ValueError:
        raise _malformed("length", text) from None


def _malformed(what: str, text: str) -> TransportFailed:
    return TransportFailed(f"net/http: HTTP/1.x transport connection broken: malformed {what} {go_quoted(text)}")
