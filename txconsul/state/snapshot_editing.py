"""
Copies a snapshot's stream without some of its records, and with others.

Only the records of the requested types are decoded. All others keep their bytes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import BinaryIO, NamedTuple

import msgpack

from txconsul.codec.gomsgpack import MESSAGE_BYTES_MAX, BadMessage
from txconsul.errors import error_text
from txconsul.steps import Steps

#: Records that are read or written in one step.
_STEP_RECORDS = 100
#: Bytes that are read or copied at once.
_PIECE_BYTES = 1 << 18


class FoundRecord(NamedTuple):
    """
    A record of a stream.

    @ivar value: as msgpack decodes it; text is bytes.
    @ivar span: the offsets of its type byte, and of the first byte after it.
    """

    type: int
    value: object
    span: tuple[int, int]


def find_records(source: BinaryIO, types: Collection[int]) -> Iterator[FoundRecord | None]:
    """
    Read a stream from its start.

    @return: the records of these types, and None after each step's worth of others.
    @raise BadMessage: the stream is malformed or truncated.
    """
    size = source.seek(0, 2)
    source.seek(0)
    unpacker = msgpack.Unpacker(
        source, raw=True, strict_map_key=False, read_size=_PIECE_BYTES, max_buffer_size=MESSAGE_BYTES_MAX
    )
    skipped = 0
    try:
        unpacker.skip()  # the header
        while (start := unpacker.tell()) < size:
            type_ = unpacker.unpack()
            if type(type_) is int and type_ in types:
                yield FoundRecord(type_, unpacker.unpack(), (start, unpacker.tell()))
                continue
            unpacker.skip()
            skipped += 1
            if not skipped % _STEP_RECORDS:
                yield None
    except (ValueError, msgpack.UnpackException, TypeError, RecursionError, OverflowError) as error:
        raise BadMessage(f"malformed msgpack: {error_text(error)}") from None


def copy_edited(
    source: BinaryIO, target: BinaryIO, dropped: Iterable[tuple[int, int]], added: Iterable[tuple[int, object]]
) -> Steps[int]:
    """
    Copy a stream.

    @param dropped: the spans of the records that are left out.
    @param added: the types and values of the records that follow the others.
    @return: the length of the copy.
    """
    size = source.seek(0, 2)
    position = 0
    for start, end in sorted({*dropped, (size, size)}):
        source.seek(position)
        for offset in range(position, start, _PIECE_BYTES):
            target.write(source.read(min(_PIECE_BYTES, start - offset)))
            yield
        position = end
    packer = msgpack.Packer(use_bin_type=False, unicode_errors="surrogateescape")
    for count, (type_, value) in enumerate(added, 1):
        target.write(packer.pack(int(type_)) + packer.pack(value))
        if not count % _STEP_RECORDS:
            yield
    return target.tell()
