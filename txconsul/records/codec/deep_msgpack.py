"""
Handles msgpack of any depth, without Python's stack and without the limit of the library C{msgpack}.

Consul commits values without a declared type, such as a proxy's C{Config}, however deeply they are nested. In memory,
the part below some level stays encoded, as a L{DeepPart}. So all other code may recurse into values. These functions
are slow, and are used only after the library has refused a value.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgpack
import msgspec

from txconsul.language.recursion import Recursive, run_recursive

#: A list or a map whose msgpack is in the attribute C{data}. msgspec's codecs pass this class through unchanged.
DeepPart = msgspec.msgpack.Ext
#: Its code as an extension type.
DEEP_PART = 68

#: The library refuses more levels than this.
_LIBRARY_DEPTH = 1024
#: By the first byte of a number, or of an extension with a fixed size: all its bytes.
_FIXED_BYTES = {0xCA: 5, 0xCB: 9, 0xCC: 2, 0xCD: 3, 0xCE: 5, 0xCF: 9, 0xD0: 2, 0xD1: 3, 0xD2: 5, 0xD3: 9}
_FIXED_BYTES |= {0xD4: 3, 0xD5: 4, 0xD6: 6, 0xD7: 10, 0xD8: 18}
#: By the first byte of a value with a length: the bytes of that length.
_LENGTH_BYTES = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xC7: 1, 0xC8: 2, 0xC9: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
_LENGTH_BYTES |= {0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}
_MAPS = frozenset({*range(0x80, 0x90), 0xDE, 0xDF})
_LISTS = frozenset({*range(0x90, 0xA0), 0xDC, 0xDD})
_EXTENSIONS = frozenset({0xC7, 0xC8, 0xC9})
_UNUSED = 0xC1

type Data = bytes | bytearray | memoryview


def nests_deeper(data: Data, depth: int) -> bool:
    """Return whether the first value of some data has more than C{depth} levels. This one is quick."""
    unpacker = msgpack.Unpacker(max_buffer_size=len(data) + _LIBRARY_DEPTH)
    unpacker.feed(b"\x91" * (_LIBRARY_DEPTH - depth))  # lists around it, which use up the library's other levels
    unpacker.feed(data)
    try:
        unpacker.skip()
    except (ValueError, msgpack.UnpackException) as error:
        return type(error) is msgpack.StackError
    return False


def _head(data: Data, at: int) -> tuple[int, int]:
    """
    Return the end of a scalar or of a container's header, and the number of values in that container.

    The end is behind the data if that is incomplete.

    @raise ValueError: no value begins with this byte.
    """
    first, end = data[at], at + 1
    if first == _UNUSED:
        raise msgpack.FormatError
    if first in _LENGTH_BYTES:
        end += _LENGTH_BYTES[first]
        length = int.from_bytes(data[at + 1 : end])
    elif 0x80 <= first < 0xC0:
        length = first & (0x0F if first < 0xA0 else 0x1F)
    else:
        return at + _FIXED_BYTES.get(first, 1), 0
    if first in _MAPS or first in _LISTS:
        return end, 2 * length if first in _MAPS else length
    return end + length + (first in _EXTENSIONS), 0


def skip(data: Data, at: int = 0, count: int = 1) -> tuple[int, int]:
    """
    Skip C{count} values, as far as the data goes.

    @return: the position and the count with which to go on. The count is 0 at the end of the last value.
    @raise ValueError: the data is malformed.
    """
    while count and at < len(data):
        end, inner = _head(data, at)
        if end > len(data):
            break
        at, count = end, count - 1 + inner
    return at, count


def unpack(data: Data, make_map: Callable[[list[tuple[Any, Any]]], object] = dict, *, raw: bool = True) -> Any:
    """
    Decode one complete value.

    @param raw: whether strings are returned as bytes. Otherwise they are text, with U+FFFD for invalid bytes.
    @raise ValueError: the data is malformed, incomplete, or longer than the value.
    """
    if skip(data) != (len(data), 0):
        raise ValueError("the data is not one complete value")
    at = 0

    def read() -> Recursive[Any]:
        nonlocal at
        start = at
        at, count = _head(data, start)
        if data[start] not in _MAPS and data[start] not in _LISTS:
            return msgpack.unpackb(data[start:at], raw=raw, unicode_errors="replace")
        values = []
        for _ in range(count):
            values.append((yield read()))
        return values if data[start] in _LISTS else make_map([*zip(values[::2], values[1::2], strict=True)])

    return run_recursive(read())


def pack(value: object, packer: msgpack.Packer) -> bytes:
    """Encode plain values, with the content of each L{DeepPart} in its place. C{packer} encodes the scalars."""
    parts, pending = [], [value]
    while pending:
        item = pending.pop()
        if isinstance(item, dict):
            parts.append(packer.pack_map_header(len(item)))
            pending += reversed([part for pair in item.items() for part in pair])
        elif isinstance(item, list | tuple) and not isinstance(item, msgpack.ExtType):
            parts.append(packer.pack_array_header(len(item)))
            pending += reversed(item)
        else:
            parts.append(item.data if isinstance(item, DeepPart) else packer.pack(item))
    return b"".join(parts)


def has_deep_part(value: object) -> bool:
    """Return whether plain values contain a L{DeepPart}."""
    if isinstance(value, dict):
        return any(map(has_deep_part, value.values()))
    return any(map(has_deep_part, value)) if isinstance(value, list) else isinstance(value, DeepPart)
