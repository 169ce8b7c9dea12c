"""
Encodes and decodes the headers of HTTP/2, without I/O.

The decoder of the hpack library cannot stop within a block, and takes a second for the largest one that is allowed. So
this module uses only its tables.

Source: RFC 7541.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import partial

from hpack import HPACKError
from hpack.huffman_table import HUFFMAN_COMPLETE, HUFFMAN_EMIT_SYMBOL, HUFFMAN_FAIL, HUFFMAN_TABLE
from hpack.table import HeaderTable

from txconsul.basics.steps import Steps
from txconsul.net.http2.errors import ErrorCode, HTTP2Violation

#: The encoded bytes that are decoded in one step, which takes about a millisecond.
STEP_BYTES = 1024
#: The fields of one block: twice the lines of HTTP/1.1, since clients send each cookie as a field of its own.
FIELDS_MAX = 2000

Fields = list[tuple[bytes, bytes]]

#: Headers may start with two changes of the table's size. The limit of their size does not count these.
_match_many_table_sizes = re.compile(rb"(?:[\x20-\x3e]|\x3f[\x80-\xff]*+[\x00-\x7f]){9}").match
_Undecodable = partial(HTTP2Violation, code=ErrorCode.COMPRESSION_ERROR)


def encode_headers(headers: Iterable[tuple[str, str]]) -> bytes:
    """Encode headers without compression, so that the result is valid on any connection."""
    return b"".join([b"\0" + encode_string(name.encode()) + encode_string(value.encode()) for name, value in headers])


def encode_string(data: bytes) -> bytes:
    """Encode the name or the value of a header without compression."""
    if len(data) < 127:
        return bytes((len(data),)) + data
    length_bytes, rest = [127], len(data) - 127
    while rest >= 128:
        length_bytes.append(rest & 127 | 128)
        rest >>= 7
    return bytes((*length_bytes, rest)) + data


class HeaderDecoder:
    """Decodes the header blocks of one connection, in their order."""

    def __init__(self, bytes_max: int) -> None:
        """
        Begin with an empty dynamic table.

        @param bytes_max: the most bytes of the names and values of one block.
        """
        self._bytes_max = bytes_max
        self._table = HeaderTable()

    @property
    def has_table(self) -> bool:
        """Whether the other side may refer to earlier headers. Otherwise equal bytes are equal headers."""
        return bool(self._table.maxsize)

    def decode(self, data: bytes) -> Steps[Fields | None]:
        """
        Decode a block, and yield after each step.

        @return: the fields; None if they are too many or too long. Later blocks can still be decoded then.
        @raise HTTP2Violation: the block is malformed.
        """
        if _match_many_table_sizes(data):
            raise _Undecodable("headers have more than 8 changes of the table's size")
        table = self._table
        fields: Fields = []
        at = decoded_bytes = 0
        pause_at = STEP_BYTES
        try:
            while at < len(data):
                if at >= pause_at:
                    yield
                    pause_at = at + STEP_BYTES
                first_byte = data[at]
                if first_byte & 128:
                    index, at = _read_number(data, at, 127)
                    name, value = table.get_by_index(index)
                elif first_byte & 96 == 32:
                    table_bytes, at = _read_number(data, at, 31)
                    if decoded_bytes or table_bytes > HeaderTable.DEFAULT_SIZE:
                        raise _Undecodable("a change of the table's size is not allowed")
                    table.maxsize = table_bytes
                    continue
                else:
                    index, at = _read_number(data, at, 63 if first_byte & 64 else 15)
                    if index:
                        name = table.get_by_index(index)[0]
                    else:
                        name, at = yield from _read_string(data, at)
                    value, at = yield from _read_string(data, at)
                    if first_byte & 64:
                        table.add(name, value)
                decoded_bytes += len(name) + len(value)
                if decoded_bytes <= self._bytes_max and len(fields) <= FIELDS_MAX:
                    fields.append((name, value))
        except IndexError, HPACKError:
            raise _Undecodable("headers cannot be decoded") from None
        return fields if decoded_bytes <= self._bytes_max and len(fields) <= FIELDS_MAX else None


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
    raise _Undecodable("a number in the headers is too long")


def _read_string(data: bytes, at: int) -> Steps[tuple[bytes, int]]:
    """Return a name or a value, and the position after it. Yield after each step of a long one."""
    length, start = _read_number(data, at, 127)
    end = start + length
    if end > len(data):
        raise _Undecodable("headers are incomplete")
    if data[at] < 128:
        return data[start:end], end
    decoded = bytearray()
    state, flags, all_flags = 0, HUFFMAN_COMPLETE, 0
    for step_start in range(start, end, STEP_BYTES):
        if step_start > start:
            yield
        for byte in data[step_start : min(step_start + STEP_BYTES, end)]:
            for nibble in (byte >> 4, byte & 15):
                state, flags, symbol = HUFFMAN_TABLE[state * 16 + nibble]
                all_flags |= flags
                if flags & HUFFMAN_EMIT_SYMBOL:
                    decoded.append(symbol)
    if all_flags & HUFFMAN_FAIL or not flags & HUFFMAN_COMPLETE:
        raise _Undecodable("a header has an invalid Huffman code")
    return bytes(decoded), end
