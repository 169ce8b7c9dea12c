"""
Translates between the headers of HTTP/2 and the heads of HTTP/1.1, without I/O.

The decoder of the hpack library cannot stop within a block, and takes a second for the largest one that is allowed. So
this module uses only its tables.

Sources: RFC 7541; RFC 9113, section 8.
"""

from __future__ import annotations

import re

from hpack import HPACKError
from hpack.huffman_table import HUFFMAN_COMPLETE, HUFFMAN_EMIT_SYMBOL, HUFFMAN_FAIL, HUFFMAN_TABLE
from hpack.table import HeaderTable

from txconsul.errors import PeerMisbehaved
from txconsul.grpc.http2 import encode_string
from txconsul.http.parser import HEADERS_MAX
from txconsul.http.request import RequestUnreadable
from txconsul.steps import Steps

#: The encoded bytes that are decoded in one step, which takes about a millisecond.
STEP_BYTES = 1024
#: The fields of one request. Clients send each cookie as a field of its own.
FIELDS_MAX = 2 * HEADERS_MAX

Fields = list[tuple[bytes, bytes]]

_PSEUDO_HEADERS = frozenset({b":method", b":scheme", b":authority", b":path"})
_OF_CONNECTION = frozenset({b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"})
_match_name = re.compile(rb"[!#$%&'*+\-.^_`|~0-9a-z]+").fullmatch


class HeaderDecoder:
    """Decodes the header blocks of one connection, in their order."""

    def __init__(self, bytes_max: int) -> None:
        """@param bytes_max: the most bytes of the names and values of one block."""
        self._bytes_max = bytes_max
        self._table = HeaderTable()

    def decode(self, data: bytes) -> Steps[Fields | None]:
        """
        Decode a block, and yield after each step.

        @return: the fields; None if they are too many or too long. Later blocks can still be decoded then.
        @raise PeerMisbehaved: the block is malformed.
        """
        table = self._table
        fields: Fields = []
        at = size = 0
        pause_at = STEP_BYTES
        try:
            while at < len(data):
                if at >= pause_at:
                    yield
                    pause_at = at + STEP_BYTES
                first = data[at]
                if first & 128:
                    index, at = _read_number(data, at, 127)
                    name, value = table.get_by_index(index)
                elif first & 96 == 32:
                    table_bytes, at = _read_number(data, at, 31)
                    if size or table_bytes > HeaderTable.DEFAULT_SIZE:
                        raise PeerMisbehaved("a change of the table's size is not allowed")
                    table.maxsize = table_bytes
                    continue
                else:
                    index, at = _read_number(data, at, 63 if first & 64 else 15)
                    if index:
                        name = table.get_by_index(index)[0]
                    else:
                        name, at = yield from _read_string(data, at)
                    value, at = yield from _read_string(data, at)
                    if first & 64:
                        table.add(name, value)
                size += len(name) + len(value)
                if size <= self._bytes_max and len(fields) <= FIELDS_MAX:
                    fields.append((name, value))
        except (IndexError, HPACKError):
            raise PeerMisbehaved("headers cannot be decoded") from None
        return fields if size <= self._bytes_max and len(fields) <= FIELDS_MAX else None


def _read_number(data: bytes, at: int, mask: int) -> tuple[int, int]:
    """Return the number that starts in the masked bits of a byte, and the position after it."""
    number = data[at] & mask
    if number < mask:
        return number, at + 1
    for shift in (0, 7, 14, 21, 28):
        at += 1
        number += (data[at] & 127) << shift
        if data[at] < 128:
            return number, at + 1
    raise PeerMisbehaved("a number in the headers is too long")


def _read_string(data: bytes, at: int) -> Steps[tuple[bytes, int]]:
    """Return a name or a value, and the position after it. Yield after each step of a long one."""
    length, start = _read_number(data, at, 127)
    end = start + length
    if end > len(data):
        raise PeerMisbehaved("headers are incomplete")
    if data[at] < 128:
        return data[start:end], end
    decoded = bytearray()
    state, flags, all_flags = 0, HUFFMAN_COMPLETE, 0
    for step in range(start, end, STEP_BYTES):
        if step > start:
            yield
        for byte in data[step : min(step + STEP_BYTES, end)]:
            for half in (byte >> 4, byte & 15):
                state, flags, symbol = HUFFMAN_TABLE[state * 16 + half]
                all_flags |= flags
                if flags & HUFFMAN_EMIT_SYMBOL:
                    decoded.append(symbol)
    if all_flags & HUFFMAN_FAIL or not flags & HUFFMAN_COMPLETE:
        raise PeerMisbehaved("a header has an invalid Huffman code")
    return bytes(decoded), end


def request_head(fields: Fields | None, *, has_body: bool) -> tuple[bytes, int | None]:
    """
    Return the head of HTTP/1.1 for a request, and the length of its body; None if that is to be sent in chunks.

    No field can add a line or change where the body ends. The parser of HTTP/1.1 checks the rest.

    @param fields: from L{HeaderDecoder.decode}.
    @raise RequestUnreadable: the fields are malformed or too large.
    """
    if fields is None:
        raise RequestUnreadable(431)
    pseudo: dict[bytes, bytes] = {}
    lines: list[bytes] = []
    cookies: list[bytes] = []
    length = None
    for position, (name, value) in enumerate(fields):
        if 10 in value or 13 in value or 0 in value:
            raise RequestUnreadable(400, "malformed header line")
        if name in _PSEUDO_HEADERS and name not in pseudo and position == len(pseudo):
            pseudo[name] = value
        elif name in _OF_CONNECTION or not _match_name(name):
            raise RequestUnreadable(400, "a header is not allowed in HTTP/2")
        elif name == b"cookie":
            cookies.append(value)
        elif name != b"host" or b":authority" not in pseudo:
            lines.append(b"%b: %b\r\n" % (name, value))
            if name == b"content-length":
                if length is not None or not value.isdigit() or len(value) > 18 or (int(value) and not has_body):
                    raise RequestUnreadable(400, "invalid Content-Length")
                length = int(value)
    method, path = pseudo.get(b":method", b""), pseudo.get(b":path", b"")
    if not _match_name(method.lower()) or path[:1] not in (b"/", b"*") or b":scheme" not in pseudo:
        raise RequestUnreadable(400, "malformed request line")
    if b":authority" in pseudo:
        lines.append(b"host: %b\r\n" % pseudo[b":authority"])
    if cookies:
        lines.append(b"cookie: %b\r\n" % b"; ".join(cookies))
    if has_body and length is None:
        lines.append(b"transfer-encoding: chunked\r\n")
    return b"%b %b HTTP/1.1\r\n%b\r\n" % (method, path, b"".join(lines)), length if has_body else 0


def response_headers(head: bytes) -> bytes:
    """Return the encoded headers for the head of one of our responses, which has no empty line at its end."""
    first, *lines = head.split(b"\r\n")
    encoded = [b"\x08\x03" + first[9:12]]  # :status, by its index in the static table
    for line in lines:
        name, _, value = line.partition(b":")
        name = name.lower()
        if name not in _OF_CONNECTION:
            encoded.append(b"\0" + encode_string(name) + encode_string(value.strip(b" \t")))
    return b"".join(encoded)
