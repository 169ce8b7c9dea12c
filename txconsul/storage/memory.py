"""
Log, term and vote, and snapshots in memory: for C{--dev}, tests and the simulation, with fault injection.

A L{MemoryDisk} survives a crash; the stores are opened on it again after each start. A crash loses any part of what was
not synced: a real disk may have written some of it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from io import BytesIO
from random import Random

from msgspec.structs import replace
from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.interfaces import IReactorTime
from zope.interface import implementer

from txconsul.errors import DiskFailed, DiskFull, GapInLog
from txconsul.interfaces import IHistoryStore, IReservingLogStore, ISnapshotSink, ISnapshotStore, IStableStore
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration, Entry

#: Snapshots kept, as in Consul.
_SNAPSHOTS_KEPT = 2
#: The space for elections, as in a segment of the default size; and what an entry needs beside its data.
RESERVE_BYTES = 1 << 20
_ENTRY_BYTES = 100


class _Log:
    """Consecutive entries: C{entries[0]} has index C{base} plus one."""

    __slots__ = ("base", "entries")

    def __init__(self, base: int = 0, entries: Sequence[Entry] = ()) -> None:
        self.base = base
        self.entries = list(entries)

    def append(self, entries: Sequence[Entry]) -> None:
        if not self.entries:
            self.base = entries[0].index - 1
        self.entries.extend(entries)

    append_reserved = append

    def truncate(self, index: int) -> None:
        del self.entries[max(0, index - self.base) :]

    def compact(self, index: int) -> None:
        gone = min(index - self.base, len(self.entries))
        if gone > 0:
            del self.entries[:gone]
            self.base += gone

    def reset(self, index: int) -> None:
        self.entries.clear()
        self.base = index


#: A change of the log: the name of a method of L{_Log} and its argument.
_Change = tuple[str, list[Entry] | int]


class MemoryDisk:
    """
    The data that a server's stores keep between its starts, and the faults to inject.

    @ivar full: writes fail with L{DiskFull}.
    @ivar reserve_bytes: what a full disk still has for the entries of elections.
    @ivar full_for_votes: writing term and vote fails too (a store on disk overwrites existing space).
    @ivar failing: all syncs from now on fail with L{DiskFailed}.
    @ivar sync_seconds: returns the duration of a sync. With 0.0 the sync ends within the call.
    """

    def __init__(self, clock: IReactorTime | None = None, sync_seconds: Callable[[], float] = lambda: 0.0) -> None:
        """@param clock: required if a sync takes time."""
        self.clock = clock
        self.sync_seconds = sync_seconds
        self.full = False
        self.reserve_bytes = RESERVE_BYTES
        self.full_for_votes = False
        self.failing = False
        self.stable: tuple[int, str] = (0, "")
        self.log = _Log()
        self.unsynced: list[_Change] = []
        self.snapshots: list[tuple[SnapshotMeta, bytes]] = []
        self.raft_files: dict[str, bytes] = {}
        self.generation = 0

    def crash(self, rng: Random | None = None) -> None:
        """
        Simulate a crash of the process. Stores opened before stop working, and data that was not synced is lost.

        @param rng: decides how much of that data was written all the same; None for nothing.
        """
        self.generation += 1
        changes, self.unsynced = self.unsynced, []
        if rng is not None and changes:
            surviving_count = rng.randrange(len(changes) + 1)
            self._write(changes[:surviving_count])
            if surviving_count < len(changes) and isinstance(entries := changes[surviving_count][1], list):
                self._write([("append", entries[: rng.randrange(len(entries) + 1)])])

    def _write(self, changes: Sequence[_Change]) -> None:
        for name, argument in changes:
            if argument != []:
                getattr(self.log, name)(argument)

    def synced(self, count: int) -> None:
        """Write the oldest C{count} unsynced changes, so that they survive a crash."""
        self._write(self.unsynced[:count])
        del self.unsynced[:count]

    def later(self, work: Callable[[], None]) -> None:
        """Call C{work} when a sync started now is done, unless the process crashes before."""
        seconds = self.sync_seconds()
        if seconds <= 0.0 or self.clock is None:
            work()
            return
        generation = self.generation

        def done() -> None:
            if self.generation == generation:
                work()

        self.clock.callLater(seconds, done)


@implementer(IHistoryStore, IReservingLogStore)
class MemoryLogStore:
    """A log that keeps its entries as objects."""

    def __init__(self, disk: MemoryDisk) -> None:
        self._disk = disk
        self._generation = disk.generation
        self._log = _Log(disk.log.base, disk.log.entries)
        self._running: list[Deferred[int]] = []
        self._waiting: list[Deferred[int]] = []
        self._failed = False
        self._closing: list[Deferred[None]] = []

    @property
    def first(self) -> int:
        return self._log.base + 1 if self._log.entries else 0

    @property
    def last(self) -> int:
        return self._log.base + len(self._log.entries) if self._log.entries else 0

    def append(self, entries: Sequence[Entry]) -> None:
        self._append(entries, "append")

    def append_reserved(self, entries: Sequence[Entry]) -> None:
        self._append(entries, "append_reserved")

    def _append(self, entries: Sequence[Entry], name: str) -> None:
        if not entries:
            return
        self._check_not_failed()
        if self._log.entries and entries[0].index != self.last + 1:
            raise GapInLog(f"entry {entries[0].index} after {self.last}")
        if self._disk.full:
            size = sum(_ENTRY_BYTES + len(entry.data or b"") for entry in entries)
            if name == "append" or size > self._disk.reserve_bytes:
                raise DiskFull()
            self._disk.reserve_bytes -= size
        else:
            self._disk.reserve_bytes = RESERVE_BYTES
        self._change(name, list(entries))

    def sync(self) -> Deferred[int]:
        if self._failed:
            return fail(DiskFailed())
        done: Deferred[int] = Deferred()
        self._waiting.append(done)
        if not self._running:
            self._start_sync()
        return done

    def entry(self, index: int) -> Entry:
        position = index - self._log.base - 1
        if position < 0 or position >= len(self._log.entries):
            raise KeyError(index)
        return self._log.entries[position]

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        entries = [self.entry(low)]
        room = bytes_max - len(entries[0].data or b"")
        for index in range(low + 1, min(high, self.last + 1)):
            entry = self.entry(index)
            room -= len(entry.data or b"")
            if room < 0:
                break
            entries.append(entry)
        return entries

    def read_entries(self, low: int, high: int) -> Deferred[list[Entry]]:
        return succeed([self.entry(index) for index in range(low, min(high, self.last + 1))])

    def term(self, index: int) -> int:
        return self.entry(index).term

    def truncate_after(self, index: int) -> None:
        self._check_not_failed()
        self._change("truncate", index)

    def compact(self, index: int) -> None:
        self._change("compact", index)

    def reset(self, index: int) -> None:
        self._check_not_failed()
        self._change("reset", index)

    def close(self) -> Deferred[None]:
        if not self._running or self._generation != self._disk.generation:
            return succeed(None)
        done: Deferred[None] = Deferred()
        self._closing.append(done)
        return done

    def _check_not_failed(self) -> None:
        if self._failed:
            raise DiskFailed()

    def _change(self, name: str, argument: list[Entry] | int) -> None:
        getattr(self._log, name)(argument)
        if self._generation == self._disk.generation:
            self._disk.unsynced.append((name, argument))

    def _start_sync(self) -> None:
        self._running, self._waiting = self._waiting, []
        if self._generation != self._disk.generation:
            return  # the process has crashed; the unsynced data belongs to its successor
        count, newest = len(self._disk.unsynced), self.last
        self._disk.later(lambda: self._on_synced(count, newest))

    def _on_synced(self, count: int, newest: int) -> None:
        disk, waiters = self._disk, self._running
        self._running = []
        if disk.failing:
            self._failed = True
            waiters, self._waiting = waiters + self._waiting, []
            for waiter in waiters:
                waiter.errback(DiskFailed())
        elif disk.full and any(name == "append" for name, _ in disk.unsynced[:count]):
            waiters, self._waiting = waiters + self._waiting, []
            disk.unsynced = [change for change in disk.unsynced if not change[0].startswith("append")]
            self._log = _Log(disk.log.base, disk.log.entries)
            for name, argument in disk.unsynced:
                getattr(self._log, name)(argument)
            for waiter in waiters:
                waiter.errback(DiskFull())
        else:
            disk.synced(count)
            for waiter in waiters:
                waiter.callback(newest)
        if self._waiting and not self._running:
            self._start_sync()
        elif not self._running:
            closing, self._closing = self._closing, []
            for closed in closing:
                closed.callback(None)


@implementer(IStableStore)
class MemoryStableStore:
    """Term and vote."""

    def __init__(self, disk: MemoryDisk) -> None:
        self._disk = disk
        self._generation = disk.generation

    def load(self) -> tuple[int, str]:
        return self._disk.stable

    def store(self, term: int, vote: str) -> None:
        if self._generation != self._disk.generation:
            return
        if self._disk.failing:
            raise DiskFailed()
        if self._disk.full_for_votes:
            raise DiskFull()
        self._disk.stable = (term, vote)


@implementer(ISnapshotSink)
class _MemorySnapshotSink:
    """Collects the bytes of a snapshot until it is finished."""

    def __init__(self, disk: MemoryDisk, generation: int, meta: SnapshotMeta) -> None:
        self._disk = disk
        self._generation = generation
        self._meta = meta
        self._data = BytesIO()

    def write(self, data: bytes) -> None:
        if self._disk.full:
            raise DiskFull()
        self._data.write(data)

    def finish(self) -> Deferred[SnapshotMeta]:
        done: Deferred[SnapshotMeta] = Deferred()
        data = self._data.getvalue()
        meta = replace(self._meta, size=len(data))

        def durable() -> None:
            if self._disk.failing:
                done.errback(DiskFailed())
                return
            self._disk.snapshots.append((meta, data))
            self._disk.snapshots.sort(key=lambda held: (held[0].term, held[0].index), reverse=True)
            del self._disk.snapshots[_SNAPSHOTS_KEPT:]
            done.callback(meta)

        if self._generation == self._disk.generation:
            self._disk.later(durable)
        return done

    def abort(self) -> None:
        self._data.close()


@implementer(ISnapshotStore)
class MemorySnapshotStore:
    """The newest two snapshots."""

    def __init__(self, disk: MemoryDisk, wall: Callable[[], float] | None = None) -> None:
        """
        Prepare to keep snapshots on a disk in memory.

        @param wall: returns the seconds since 1970, for the third part of an ID; by default the disk's clock.
        """
        self._disk = disk
        self._wall = wall or (lambda: 0.0 if disk.clock is None else disk.clock.seconds())
        self._generation = disk.generation
        self._created = 0

    def create(
        self, index: int, term: int, configuration: Configuration, configuration_index: int
    ) -> _MemorySnapshotSink:
        self._created += 1
        meta = SnapshotMeta(
            id=f"{term}-{index}-{int(self._wall() * 1000) + self._created}",
            index=index,
            term=term,
            configuration=configuration,
            configuration_index=configuration_index,
        )
        return _MemorySnapshotSink(self._disk, self._generation, meta)

    def list(self) -> list[SnapshotMeta]:
        return [meta for meta, _ in self._disk.snapshots]

    def open(self, id: str) -> tuple[SnapshotMeta, BytesIO]:
        for meta, data in self._disk.snapshots:
            if meta.id == id:
                return meta, BytesIO(data)
        raise KeyError(id)

    def discard(self, id: str) -> Deferred[None]:
        if self._generation == self._disk.generation:
            self._disk.snapshots[:] = [held for held in self._disk.snapshots if held[0].id != id]
        return succeed(None)
