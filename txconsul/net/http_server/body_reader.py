"""
Reads the body of an HTTP/1.1 request, without I/O.

Source: RFC 9112, 7.1.
"""

from __future__ import annotations

import re

from txconsul.net.http_server.request import BodySink, BodyTooLarge, RequestUnreadable

#: The line with the size of a chunk: sixteen hexadecimal digits, and some room for chunk extensions, which are rare.
CHUNK_LINE_BYTES_MAX = 256
#: Chunks of any size in a row. Longer runs must have this many bytes in each chunk on average. Parsing a chunk costs as
#: much as a kilobyte of body, and no real client sends half a million one-byte chunks.
TINY_CHUNKS_MAX = 4096
CHUNK_BYTES_MIN = 32
_CREDIT_MAX = TINY_CHUNKS_MAX * CHUNK_BYTES_MIN
#: All trailers after a chunked body, which are skipped.
TRAILER_BYTES_MAX = 4096

#: The length of a chunked body, until it is complete.
CHUNKED = -1

_BAD_CHUNK = "malformed chunk"
_BAD_TRAILER = "malformed or too long trailer"

_match_chunk_line = re.compile(rb"([0-9A-Fa-f]{1,15})(?:;[\t\x20-\x7e\x80-\xff]*)?\r\n").match
_match_trailer = re.compile(rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+:[\t\x20-\x7e\x80-\xff]*\r\n").fullmatch


class BodyReader:
    """
    The body that is being received: counts its bytes, applies the limit, and decodes chunks.

    C{left} is the number of missing bytes of the body or chunk, C{taken} that of received ones.
    """

    __slots__ = ("_credit", "_held", "_limit", "_phase", "_sink", "_trailers", "left", "taken")

    LENGTH, SIZE, DATA, DATA_END, TRAILER, DONE = range(6)

    def __init__(self, length: int, limit: int, sink: BodySink | None) -> None:
        self._phase = self.SIZE if length == CHUNKED else self.LENGTH
        self.left = 0 if length == CHUNKED else length
        self._limit = limit
        self._sink = sink
        self._held: bytes | bytearray = b""
        self.taken = 0
        self._trailers = 0
        self._credit = _CREDIT_MAX

    def take(self, data: bytes | bytearray, at: int) -> tuple[int, bool, object]:
        """
        Continue to read at C{at}.

        @return: the position after the bytes that were read, whether the body is complete, and the sink's Deferred to
            wait for.
        @raise RequestUnreadable: a chunk is malformed.
        @raise BodyTooLarge: the body exceeds the limit.
        @raise Exception: any error of the sink.
        """
        size = len(data)
        while at < size or self._phase == self.DONE:
            phase = self._phase
            if phase == self.LENGTH or phase == self.DATA:
                end = min(size, at + self.left)
                self.left -= end - at
                sink_ready = self._store(data, at, end)
                at = end
                if self.left == 0:
                    self._phase = self.DONE if phase == self.LENGTH else self.DATA_END
                if sink_ready is not None:
                    return at, False, sink_ready
            elif phase == self.DONE:
                return at, True, None
            else:
                end = data.find(b"\n", at, at + CHUNK_LINE_BYTES_MAX) + 1
                if end == 0:
                    if size - at >= CHUNK_LINE_BYTES_MAX:
                        raise RequestUnreadable(400, _BAD_CHUNK)
                    break
                self._parse_line(bytes(data[at:end]))
                at = end
        return at, self._phase == self.DONE, None

    def _parse_line(self, line: bytes) -> None:
        """Parse a line between the data of chunks."""
        if self._phase == self.SIZE:
            match = _match_chunk_line(line)
            if match is None:
                raise RequestUnreadable(400, _BAD_CHUNK)
            self.left = int(match[1], 16)
            self._credit = min(self._credit + self.left - CHUNK_BYTES_MIN, _CREDIT_MAX)
            if self._credit < 0:
                raise RequestUnreadable(400, "too many chunks")
            if self.taken + self.left > self._limit:
                raise BodyTooLarge(self.taken + self.left, self._limit)
            self._phase = self.DATA if self.left else self.TRAILER
        elif self._phase == self.DATA_END:
            if line != b"\r\n":
                raise RequestUnreadable(400, _BAD_CHUNK)
            self._phase = self.SIZE
        else:
            self._trailers += len(line)
            if self._trailers > TRAILER_BYTES_MAX or line[-2:] != b"\r\n":
                raise RequestUnreadable(400, _BAD_TRAILER)
            if line == b"\r\n":
                self._phase = self.DONE
            elif _match_trailer(line) is None:
                raise RequestUnreadable(400, _BAD_TRAILER)

    def _store(self, data: bytes | bytearray, start: int, end: int) -> object:
        self.taken += end - start
        piece = bytes(data[start:end])
        if self._sink is not None:
            return self._sink.write(piece)
        if not self._held:
            self._held = piece
        elif isinstance(self._held, bytearray):
            self._held += piece
        else:
            # One growing buffer, not a list: many tiny parts would take several times the size of the body.
            self._held = bytearray(self._held) + piece
        return None

    def whole(self) -> bytes:
        """The complete body, if it has no sink."""
        return bytes(self._held)
