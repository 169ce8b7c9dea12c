"""
Which backend has the Raft data of a data directory, and whether its stores may be empty.

A server that starts with an empty log or without its vote can lose acknowledged writes of the whole cluster. A plugin
cannot always tell lost files from new ones, so the agent records in C{raft/backend} what the plugin's stores have had.
A directory of the built-in backend has no such file.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from threading import Lock

import msgspec
from twisted.internet.defer import Deferred, fail
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import alsoProvides, implementer

from txconsul.errors import DiskFailed
from txconsul.interfaces import ILogStore, IReservingLogStore, ISnapshotStore, IStableStore
from txconsul.records.raft.log import Entry
from txconsul.storage.directory import PLUGIN_FORMAT, DataDirectory, RaftDataRefused, replace_text
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import DiskErrors, Files
from txconsul.storage.repairs import Repair
from txconsul.storage.segment_backend import BUILT_IN_NAMES, has_built_in_files
from txconsul.system.paths import exists, is_directory

#: The name of the built-in backend in messages.
BUILT_IN = BUILT_IN_NAMES[0]

_log = Logger("txconsul.storage")


class Marker(msgspec.Struct, frozen=True):
    """
    The content of C{raft/backend}.

    @ivar has_vote: a term was stored.
    @ivar has_entries: the log has durable entries.
    @ivar has_snapshot: the log was once replaced by a snapshot.
    """

    name: str
    has_vote: bool = False
    has_entries: bool = False
    has_snapshot: bool = False


def stored_backend(directory: DataDirectory) -> str | None:
    """
    The name of the backend whose data an open directory has; None if it has no Raft data.

    @raise RaftDataRefused: it has data of several backends, or the data of a plugin was deleted.
    @raise DiskFailed: it cannot be read.
    """
    with DiskErrors(str(directory.raft), is_lost=True):
        backends = directory.backends.iterdir() if is_directory(directory.backends) else ()
        names = {path.name for path in backends if is_directory(path)}
        if marker := _read_marker(directory):
            names.add(marker.name)
        if not names and (directory.format == PLUGIN_FORMAT or exists(directory.backend_marker)):
            raise RaftDataRefused(
                f"data directory {directory.path} belongs to a Raft backend of a plugin, whose data in"
                f" {directory.backends} is missing. Put back a copy of the whole directory"
            )
        if has_built_in_files(directory.raft) or (not names and any(directory.snapshots.iterdir())):
            names.add(BUILT_IN)
    if len(names) > 1:
        raise RaftDataRefused(
            f"data directory {directory.path} has data of several Raft backends: {', '.join(sorted(names))}. Put back"
            " a copy of the whole directory"
        )
    return names.pop() if names else None


def refuse_other_backend(directory: DataDirectory, name: str) -> None:
    """@raise RaftDataRefused: an open directory has Raft data that is not of the backend with this name."""
    stored = stored_backend(directory)
    if stored not in (None, name):
        raise RaftDataRefused(
            f"data directory {directory.path} has data of the Raft backend {stored!r}, but the backend is now {name!r}."
            f' Set raft_logstore.backend = "{stored}" again. Or change the backend, one server at a time'
        )


def _read_marker(directory: DataDirectory) -> Marker | None:
    """None if the file is missing or damaged. May raise L{OSError}."""
    try:
        return msgspec.json.decode(directory.backend_marker.read_bytes(), type=Marker)
    except FileNotFoundError, ValueError, msgspec.MsgspecError:
        return None


class MarkerFile:
    """The file C{raft/backend} of a directory that belongs to a plugin."""

    def __init__(self, directory: DataDirectory, name: str, repair: Repair, files: Files) -> None:
        """
        Prepare an open directory for a plugin, after L{refuse_other_backend}: the marker, then the format, then the
        plugin's directory. So no program takes the directory for its own once the plugin can have written anything.

        @param repair: gets the write of L{verify}.
        @raise DiskFull, DiskFailed: it cannot be written.
        """
        self._directory = directory
        self._repair = repair
        self._files = files
        self._lock = Lock()  # the log and the votes have different threads
        with DiskErrors(str(directory.backend_marker)):
            stored = _read_marker(directory)
            self._marker, self._is_stored = stored or Marker(name), stored is not None
            if stored is None and exists(directory.backends / name):
                _log.warn("{path} is missing or damaged", path=str(directory.backend_marker))
                self._marker = Marker(name, has_vote=True, has_entries=True)  # stored when the stores have both
            else:
                self.update()
            directory.create_for_plugin(name)

    def verify(self, log: ILogStore, stable: IStableStore, snapshots: ISnapshotStore) -> None:
        """
        Verify that the plugin's stores are not empty by mistake, and record what they have.

        @raise RaftDataRefused: they have lost data.
        """
        marker, has_vote, has_entries = self._marker, stable.load()[0] > 0, log.last > 0
        if marker.has_entries and not has_entries:
            lost = "log"
        elif marker.has_vote and not has_vote:
            lost = "term and vote"
        elif marker.has_snapshot and not has_entries and not snapshots.list():
            lost = "snapshots"
        else:
            self._repair(partial(self.update, has_vote=has_vote, has_entries=has_entries))
            return
        raise RaftDataRefused(
            f"data directory {self._directory.path}: the Raft backend {marker.name!r} has lost this server's {lost}."
            f" Its files in {self._directory.backends / marker.name} were deleted, or raft_logstore.options have"
            " changed. Correct that"
        )

    def update(self, **changes: bool) -> None:
        """
        Change fields durably. This blocks, and may be called in any thread.

        @raise DiskFull, DiskFailed: the file cannot be written.
        """
        with self._lock:
            marker = msgspec.structs.replace(self._marker, **changes)
            if marker != self._marker or not self._is_stored:
                self._is_stored = False
                path = self._directory.backend_marker
                with DiskErrors(str(path)):
                    replace_text(path, f"{msgspec.json.encode(marker).decode()}\n", self._files)
                self._marker, self._is_stored = marker, True


@implementer(IStableStore)
class MarkingStableStore:
    """A plugin's store of term and vote, which records its first term in the marker."""

    def __init__(self, store: IStableStore, marker: MarkerFile) -> None:
        self._store = store
        self._marker = marker

    def load(self) -> tuple[int, str]:
        term, vote = self._store.load()
        return term, vote

    def store(self, term: int, vote: str) -> None:
        self._store.store(term, vote)
        self._marker.update(has_vote=term > 0)


@implementer(ILogStore)
class MarkingLog:
    """
    A plugin's log, which records in the marker whether it has entries: after the first ones are durable, and before the
    sync that deletes the last ones. If the plugin makes that deletion durable earlier, a crash before the marker is
    written causes a needless refusal to start.
    """

    def __init__(self, log: ILogStore, marker: MarkerFile, worker: Worker) -> None:
        """@param worker: writes the marker."""
        self._log = log
        self._marker = marker
        self._worker = worker
        self._is_marked = False
        self._times_emptied = 0
        self._running_updates = 0  # that say that the log is empty
        self._held_syncs: list[Deferred[int]] = []
        self._error: DiskFailed | None = None
        if IReservingLogStore.providedBy(log):
            self.append_reserved = IReservingLogStore(log).append_reserved
            alsoProvides(self, IReservingLogStore)

    @property
    def first(self) -> int:
        return int(self._log.first)

    @property
    def last(self) -> int:
        return int(self._log.last)

    def append(self, entries: Sequence[Entry]) -> None:
        self._log.append(entries)

    def entry(self, index: int) -> Entry:
        entry: Entry = self._log.entry(index)
        return entry

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        entries: list[Entry] = self._log.entries(low, high, bytes_max)
        return entries

    def term(self, index: int) -> int:
        return int(self._log.term(index))

    def compact(self, index: int) -> None:
        """Keep the entry C{index}, so that compaction never empties the log."""
        self._log.compact(index - 1)

    def truncate_after(self, index: int) -> None:
        if index < self._log.first:
            self._mark_empty()
        self._log.truncate_after(index)

    def reset(self, index: int) -> None:
        self._mark_empty(has_snapshot=index > 0)
        self._log.reset(index)

    def sync(self) -> Deferred[int]:
        if self._error is not None:
            return fail(self._error)
        if self._running_updates:
            self._held_syncs.append(Deferred())
            return self._held_syncs[-1]
        synced: Deferred[int] = self._log.sync()
        return synced if self._is_marked else synced.addCallback(self._mark_entries, self._times_emptied)

    def close(self) -> Deferred[None]:
        return self._worker.run(lambda: None).addCallback(lambda _: self._log.close())  # after the held syncs

    def _mark_entries(self, durable: int, times_emptied: int) -> int:
        if durable and self._log.last and not self._is_marked and times_emptied == self._times_emptied:
            self._is_marked = True
            self._worker.run(partial(self._marker.update, has_entries=True)).addErrback(self._on_marking_failed)
        return durable

    def _on_marking_failed(self, failure: Failure) -> None:
        self._is_marked = False  # the next sync tries again
        _log.warn("Cannot record that the Raft log has entries: {error}", error=failure.value)

    def _mark_empty(self, **changes: bool) -> None:
        self._is_marked = False
        self._times_emptied += 1
        self._running_updates += 1
        self._worker.run(partial(self._marker.update, has_entries=False, **changes)).addBoth(self._on_marked_empty)

    def _on_marked_empty(self, result: Failure | None) -> None:
        self._running_updates -= 1
        if result is not None:
            self._error = DiskFailed(str(result.value))
        if not self._running_updates:
            held, self._held_syncs = self._held_syncs, []
            for synced in held:
                self.sync().chainDeferred(synced)
