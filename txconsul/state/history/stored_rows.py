"""The form of a row in snapshots."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from txconsul.records.history import GapCause
from txconsul.state.history.rows import RecordedChange, with_short_names

#: The names that 0.16.0 has stored instead of a gap's cause, and before a restore's index.
_FORMER_CAUSES: dict[str, str] = {
    "the history was full": GapCause.FULL,
    "Consul or an earlier txconsul kept no history": GapCause.NOT_KEPT,
    "a change could not be recorded": GapCause.ERROR,
}
_FORMER_RESTORE = "snapshot of index "

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(RecordedChange).decode


def encode_row(row: RecordedChange) -> bytes:
    """Return a row as a snapshot has it."""
    return _encode(row)


def decode_row(data: bytes) -> RecordedChange:
    """Return a row of any release. @raise msgspec.DecodeError: it is damaged."""
    row = _decode(data)
    if row.action == "gap":
        return replace(row, name="", cause=row.cause or _FORMER_CAUSES.get(row.name, row.name))
    if row.action == "restore" and row.name:
        index = row.snapshot_index or msgspec.convert(row.name.removeprefix(_FORMER_RESTORE), int, strict=False)
        return replace(row, name="", snapshot_index=index)
    return with_short_names(row)
