"""
Writes, loads and receives snapshots of the state machine, in slices so that the server stays responsive.

L{txconsul.raft.runner} decides what a snapshot means for the log and the group.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import BinaryIO

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from zope.interface import implementer

from txconsul.basics.steps import Steps
from txconsul.errors import DiskFailed, DiskFull
from txconsul.interfaces import ISnapshotReceiver, ISnapshotSink, ISnapshotStore, IStateMachine
from txconsul.raft.messages import InstallSnapshot
from txconsul.raft.runner.raft_metrics import RaftMetrics
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration
from txconsul.system.scheduling.time_slices import TimeSlicer

#: Replaces the present state with one that is ready.
Swap = Callable[[], object]

#: How often a restore logs its progress, in seconds.
_LOG_SECONDS = 1.0
#: Bytes copied in one step.
_PIECE_BYTES = 1 << 18


class SnapshotPolicy(msgspec.Struct, frozen=True, kw_only=True):
    """
    When to write snapshots automatically, and how much of the log to keep. The defaults are Consul's.

    @ivar threshold: entries applied since the last snapshot (C{raft_snapshot_threshold}).
    @ivar interval: seconds between two checks, up to twice as long at random (C{raft_snapshot_interval}).
    @ivar trailing: entries kept in the log before the snapshot's end, for slow followers (C{raft_trailing_logs}).
    """

    threshold: int = 16384
    interval: float = 30.0
    trailing: int = 10240


class Snapshots:
    """Copies bytes between the state machine and the snapshot store."""

    log = Logger("txconsul.consensus")

    def __init__(
        self,
        store: ISnapshotStore,
        machine: IStateMachine,
        clock: IReactorTime,
        slices: TimeSlicer,
        measures: RaftMetrics,
    ) -> None:
        self._measures = measures
        self.store = store
        self._machine = machine
        self._clock = clock
        self._slices = slices

    def newest(self) -> SnapshotMeta | None:
        """The metadata of the newest snapshot, or None."""
        metas: list[SnapshotMeta] = self.store.list()
        return metas[0] if metas else None

    def save(
        self, index: int, term: int, configuration: Configuration, configuration_index: int
    ) -> Deferred[SnapshotMeta]:
        """
        Freeze the present state and write it.

        @return: a Deferred firing when the snapshot is durable. Cancelling it leaves nothing behind. It fails with
            L{DiskFull} or L{DiskFailed}.
        """

        async def work() -> SnapshotMeta:
            started_at = self._clock.seconds()
            measures, seconds = self._measures, self._clock.seconds
            pieces = self._machine.freeze()
            frozen_at = seconds()
            sink = self.store.create(index, term, configuration, configuration_index)
            created_at = seconds()
            await self._write_to_sink(sink, pieces)
            meta: SnapshotMeta = await sink.finish()
            written_at = seconds()
            measures.freezing.add((frozen_at - started_at) * 1000)
            measures.creating.add((created_at - frozen_at) * 1000)
            measures.writing.add((written_at - created_at) * 1000)
            measures.snapshots.add((written_at - started_at) * 1000)
            self.log.info(
                "Wrote snapshot id={id} bytes={size} seconds={seconds:.1f}",
                id=meta.id,
                size=meta.size,
                seconds=self._clock.seconds() - started_at,
            )
            return meta

        return Deferred.fromCoroutine(work())

    def load(self, id: str) -> Deferred[None]:
        """
        Replace the state with that of a stored snapshot, and log the progress.

        @return: a Deferred firing when the new state is in place, or failing with L{Corrupt}.
        """

        async def work() -> None:
            meta, stream = self.store.open(id)
            try:
                swap = await self._restore(stream, meta.size, f"snapshot {id}")
            finally:
                stream.close()
            swap()

        return Deferred.fromCoroutine(work())

    def read_through(self, stream: BinaryIO) -> Deferred[None]:
        """Read a snapshot to its end, in slices."""
        return self._slices.run(iter(lambda: stream.read(_PIECE_BYTES), b""))

    def take_over(
        self,
        stream: BinaryIO,
        size: int,
        index: int,
        term: int,
        configuration: Configuration,
        configuration_index: int,
    ) -> Deferred[tuple[SnapshotMeta, Swap]]:
        """
        Store the state of a user's snapshot as a new snapshot, and load it beside the present state.

        @param stream: the FSM stream, which must be seekable; it is left open.
        @return: a Deferred firing when both are done, with a function that replaces the state. It fails with
            L{Corrupt}, L{DiskFull} or L{DiskFailed}; the old state remains.
        """

        async def work() -> tuple[SnapshotMeta, Swap]:
            sink = self.store.create(index, term, configuration, configuration_index)
            await self._write_to_sink(sink, iter(lambda: stream.read(_PIECE_BYTES), b""))
            stream.seek(0)
            try:
                swap = await self._restore(stream, size, "archive")
            except BaseException:
                sink.abort()
                raise
            meta: SnapshotMeta = await sink.finish()
            return meta, swap

        return Deferred.fromCoroutine(work())

    async def _write_to_sink(self, sink: ISnapshotSink, pieces: Iterator[bytes]) -> None:
        try:
            await self._slices.run_with_waits(sink.write(piece) for piece in pieces)
        except BaseException:
            sink.abort()
            raise

    async def _restore(self, stream: BinaryIO, size: int, what: str) -> Swap:
        """Load a snapshot in slices, and return a function that replaces the present state with it."""
        started_at = logged_at = self._clock.seconds()
        self.log.info("restoring {what} bytes={size}", what=what, size=size)
        restoring = self._machine.restore(stream)

        def steps() -> Steps[None]:
            nonlocal logged_at
            for progress in restoring:
                if progress >= 1.0:
                    return
                now = self._clock.seconds()
                if now - logged_at >= _LOG_SECONDS:
                    logged_at = now
                    self.log.info(
                        "restoring {what}: {percent:.0f} % after {seconds:.1f} s",
                        what=what,
                        percent=progress * 100,
                        seconds=now - started_at,
                    )
                yield

        await self._slices.run(steps())
        seconds = self._clock.seconds() - started_at
        self._measures.restoring.add(seconds * 1000)
        self.log.info("restored {what} in {seconds:.1f} s", what=what, seconds=seconds)
        return lambda: deque(restoring, maxlen=0)


@implementer(ISnapshotReceiver)
class DiscardedSnapshot:
    """Discards the bytes of a snapshot that is not needed."""

    def write(self, data: bytes) -> None:
        """See L{ISnapshotReceiver}."""

    def finished(self) -> None:
        """See L{ISnapshotReceiver}."""

    def lost(self) -> None:
        """See L{ISnapshotReceiver}."""


@implementer(ISnapshotReceiver)
class IncomingSnapshot:
    """
    A snapshot that is arriving.

    @ivar message: its header.
    @ivar disk_full: the error, if there was no space for it.
    """

    log = Logger("txconsul.consensus")

    def __init__(
        self,
        message: InstallSnapshot,
        create: Callable[[], ISnapshotSink],
        whole: Callable[[IncomingSnapshot, ISnapshotSink], object],
        broken: Callable[[IncomingSnapshot], object],
    ) -> None:
        """
        @param create: creates the sink when the first bytes arrive.
        @param whole: called with the filled sink.
        @param broken: called instead if the snapshot is incomplete.
        """
        self.message = message
        self.disk_full: DiskFull | None = None
        self._create = create
        self._whole = whole
        self._broken = broken
        self._sink: ISnapshotSink | None = None
        self._size = 0
        self._disk_wait: Deferred[None] | None = None
        self._over = False

    @property
    def awaited_byte(self) -> int | None:
        """The position of the byte that the sender must send next; None while this server waits for its own disk."""
        return self._size if self._disk_wait is None or self._disk_wait.called else None

    def write(self, data: bytes) -> Deferred[None] | None:
        if self._over:
            return None
        self._size += len(data)
        try:
            if self._sink is None:
                self._sink = self._create()
            wait = self._sink.write(data)
        except (DiskFull, DiskFailed) as error:
            self.log.warn("Cannot store the snapshot from the leader: {error}", error=error)
            self.disk_full = error if isinstance(error, DiskFull) else None
            self.lost()
            return None
        self._disk_wait = wait if isinstance(wait, Deferred) else None
        return self._disk_wait

    def finished(self) -> None:
        if self._over:
            return
        if self._size != self.message.size:
            self.log.warn(
                "Incomplete snapshot from the leader bytes={size} expected={expected}",
                size=self._size,
                expected=self.message.size,
            )
            self.lost()
            return
        self._over = True
        try:
            sink = self._create() if self._sink is None else self._sink
        except (DiskFull, DiskFailed) as error:
            self.disk_full = error if isinstance(error, DiskFull) else None
            self._broken(self)
            return
        self._whole(self, sink)

    def lost(self) -> None:
        if self._over:
            return
        self._over = True
        if self._sink is not None:
            self._sink.abort()
        self._broken(self)
