"""The record of the archives that a new cluster keeps; see L{txconsul.agent.snapshots.spared_archives}."""

from __future__ import annotations

import msgspec

from txconsul.records.operator.metadata_keys import SPARED_KEY


class SparedRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """
    Archives by the times in their names.

    @ivar own_since: this cluster's archives are not older; 0 until it has looked at a destination.
    @ivar restore_id: a random ID of the last restore; empty if there was none.
    @ivar restored_checksum: that of the state in the restored archive.
    @ivar restored: the spared archives that were found to have this checksum.
    """

    own_since: int = 0
    spared: tuple[int, ...] = ()
    restore_id: str = ""
    restored_checksum: str = ""
    restored: tuple[int, ...] = ()

    @property
    def unrestored(self) -> set[int]:
        """The archives that stay spared even beside an archive of the present state."""
        return {*self.spared} - {*self.restored}


def decode_record(text: str | bytes) -> SparedRecord:
    """Decode the value in the system metadata. An invalid one gives an empty record."""
    try:
        return msgspec.json.decode(text, type=SparedRecord)
    except msgspec.DecodeError:
        return SparedRecord()


def encode_record(record: SparedRecord) -> str:
    """Return the value for the system metadata."""
    return msgspec.json.encode(record).decode()


def record_in(entry: object) -> SparedRecord | None:
    """Return the record in a snapshot's entry of the system metadata; None if the entry is another one."""
    if isinstance(entry, dict) and entry.get(b"Key") == SPARED_KEY.encode():
        return decode_record(entry.get(b"Value") or b"")
    return None
