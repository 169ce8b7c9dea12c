"""
Keeps a new cluster from deleting the last backup of the lost one that it replaces.

The first leader of a cluster with scheduled snapshots writes a record to the system metadata. The record lists the
archives that do not count for C{retain}. So later leaders know them, a restore replaces the list, and the cluster's own
archives pass it on to a further new cluster. A cluster that was founded by an earlier release has no record.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, BinaryIO, cast

import msgpack
import msgspec
from twisted.internet.defer import DeferredLock

from txconsul.agent.snapshots.storage import Storage, StorageFailed
from txconsul.codec.gomsgpack import MESSAGE_BYTES_MAX
from txconsul.door.server_context import ServerContext
from txconsul.errors import Corrupt
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.state.origin import SPARED_KEY, is_new_state
from txconsul.storage.snapshot_archive import open_archive

#: A server that loses its disk at each start would add an archive each time. So only this many of the oldest stay
#: spared, and as many of the newest.
SPARED_MAX = 10


class _Record(msgspec.Struct, frozen=True):
    """
    Archives by the times in their names.

    @ivar own_since: this cluster's archives are not older; 0 until it has looked at a destination.
    """

    own_since: int = 0
    spared: tuple[int, ...] = ()


def _decode(text: str | bytes) -> _Record:
    try:
        return msgspec.json.decode(text, type=_Record)
    except msgspec.DecodeError:
        return _Record()


class SparedArchives:
    """The record of one datacenter, for all its destinations."""

    def __init__(self, server: ServerContext) -> None:
        self._server, self._store = server, server.store
        self._lock = DeferredLock()

    @property
    def are_known(self) -> bool:
        """Whether the first leader has made its first writes, which may include the record."""
        return not is_new_state(self._store)

    @property
    def times(self) -> tuple[int, ...]:
        """The times of the spared archives."""
        return (self._record() or _Record()).spared

    def _record(self) -> _Record | None:
        entry = self._store.tables.metadata.rows.get(SPARED_KEY)
        return None if entry is None else _decode(entry.value)

    def must_add(self, newest: int) -> bool:
        """Return whether L{add} must be called for a destination. @param newest: its newest archive; 0 for none."""
        record = self._record()
        if record is None:
            return False
        return not record.own_since or (0 < newest < record.own_since and newest not in record.spared)

    async def add(self, times: Iterable[int], own_since: int) -> None:
        """Spare more archives. @param own_since: the earliest time of the next archive."""
        term = self._server.term
        async with self._lock:
            if (record := self._record()) is not None:
                spared = sorted({*record.spared, *times})
                del spared[SPARED_MAX:-SPARED_MAX]
                record = _Record(record.own_since or own_since, tuple(spared))
                entry = SystemMetadataEntry(key=SPARED_KEY, value=msgspec.json.encode(record).decode())
                await term.propose(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=entry))


def archives_to_spare(storage: Storage, names: Mapping[int, str], progress: Callable[[float], None]) -> set[int]:
    """
    Return the times of the newest archive, and of those that its own cluster has spared. This blocks.

    If it cannot be read, the oldest archive stands for these, since C{retain} has deleted all before it.

    @param names: of the archives in the storage, by their times.
    """
    newest, finder = max(names), _RecordFinder(progress)
    try:
        with storage.read(names[newest]) as archive, suppress(Corrupt, msgpack.UnpackException, ValueError):
            open_archive(archive, cast(BinaryIO, finder))
    except (StorageFailed, OSError):
        return {newest, min(names)}
    return {newest, *names.keys() & finder.record.spared}


class _RecordFinder:
    """A file that searches a state for the record. Unlike a trial restore, it needs no room for the state."""

    def __init__(self, progress: Callable[[float], None]) -> None:
        self.record = _Record()
        self._progress = progress
        self._values = msgpack.Unpacker(raw=True, strict_map_key=False, max_buffer_size=MESSAGE_BYTES_MAX)
        #: The type of the next value. A state is a header, then types and values.
        self._type: int | None = -1

    def write(self, piece: bytes) -> None:
        self._progress(0)
        self._values.feed(piece)
        with suppress(msgpack.OutOfData):
            while True:
                if self._type is None:
                    self._type = self._values.unpack()
                if self._type == Command.SYSTEM_METADATA:
                    self._read(self._values.unpack())
                else:
                    self._values.skip()
                self._type = None

    def _read(self, entry: Any) -> None:
        if isinstance(entry, dict) and entry.get(b"Key") == SPARED_KEY.encode():
            self.record = _decode(entry.get(b"Value", b""))

    def flush(self) -> None:
        pass

    def seek(self, position: int) -> None:
        pass
