"""
Copies a snapshot's stream without some of its records, and with others.

Only the records of the requested types are decoded. All others keep their bytes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import BinaryIO, NamedTuple

from txconsul.basics.steps import Steps
from txconsul.records.base import Record
from txconsul.records.codec.gomsgpack import BadMessage, pack, to_wire, unpack
from txconsul.records.codec.msgpack_scanner import pieces_of, split
from txconsul.records.command import Command

#: Records that are read or written in one step.
_STEP_RECORDS = 100
#: Bytes that are read or copied at once.
_PIECE_BYTES = 1 << 18

#: The offsets of a record's type byte, and of the first byte after the record.
Span = tuple[int, int]


class FoundRecord(NamedTuple):
    """
    A record of a stream.

    @ivar value: as msgpack decodes it; text is bytes.
    """

    type: int
    value: object
    span: Span

    @property
    def key(self) -> bytes:
        """The key of an entry of the index table or of the system metadata; empty if there is none."""
        key = self.value.get(b"Key") if isinstance(self.value, dict) else None
        return key if isinstance(key, bytes) else b""


def find_records(source: BinaryIO, types: Collection[int]) -> Iterator[FoundRecord | None]:
    """
    Read a stream from its start.

    @return: the records of these types, and None after each step's worth of others.
    @raise BadMessage: the stream is malformed or truncated.
    """
    source.seek(0)
    messages = split(pieces_of(source.read))
    end, skipped = len(next(messages, b"")), 0  # the header
    if not end:
        raise BadMessage("the stream has no header")
    for packed_type in messages:
        if (value := next(messages, None)) is None:
            raise BadMessage("the stream ends after a record's type")
        start, end, type_ = end, end + len(packed_type) + len(value), unpack(packed_type)
        if type(type_) is int and type_ in types:
            yield FoundRecord(type_, unpack(value, any_depth=True), (start, end))
            continue
        skipped += 1
        if not skipped % _STEP_RECORDS:
            yield None


def wire_record(type_: Command, record: Record) -> tuple[int, object]:
    """Return a record as L{copy_edited} adds it."""
    return type_, to_wire(type(record))(record)


def index_record(name: str, index: int) -> tuple[int, object]:
    """Return an entry of the index table as L{copy_edited} adds it."""
    return Command.INDEX, {"Key": name, "Value": index}


def copy_edited(
    source: BinaryIO, target: BinaryIO, dropped: Iterable[Span], added: Iterable[tuple[int, object]]
) -> Steps[None]:
    """
    Copy a stream.

    @param dropped: the spans of the records that are left out.
    @param added: the types and values of the records that follow the others.
    """
    size = source.seek(0, 2)
    position = 0
    for start, end in sorted({*dropped, (size, size)}):
        source.seek(position)
        for offset in range(position, start, _PIECE_BYTES):
            target.write(source.read(min(_PIECE_BYTES, start - offset)))
            yield
        position = end
    for count, (type_, value) in enumerate(added, 1):
        target.write(pack(int(type_)) + pack(value))
        if not count % _STEP_RECORDS:
            yield
