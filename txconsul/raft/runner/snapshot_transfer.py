"""
When a server writes, sends, receives and installs snapshots, and the effect on its log (Raft 7).

Only one snapshot replaces the state at a time. If a snapshot of the old state is being written then, it is cancelled.

A snapshot that turns out to be damaged when it is read is replaced by a new one of the state in memory.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import BinaryIO

from twisted.internet.defer import CancelledError, Deferred, fail, maybeDeferred, succeed
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import Corrupt, DiskFailed, DiskFull, LeadershipLost, TxconsulError, Unavailable
from txconsul.interfaces import ILogStore, IRaftTransport, ISnapshotReceiver, ISnapshotSink
from txconsul.metrics.jobs import Job
from txconsul.raft.core import RaftCore
from txconsul.raft.messages import InstallSnapshot, ReceiveSnapshot, Role, SendSnapshot
from txconsul.raft.runner.applier import Applier
from txconsul.raft.runner.snapshot_reader import open_snapshot
from txconsul.raft.runner.snapshots import DiscardedSnapshot, IncomingSnapshot, SnapshotPolicy, Snapshots
from txconsul.records.operator.snapshot import SnapshotMeta


class SnapshotTransfer:
    """@ivar meta: of the newest snapshot; index 0 before the first."""

    log = Logger("txconsul.consensus")

    def __init__(
        self,
        core: RaftCore,
        *,
        snapshots: Snapshots,
        job: Job,
        applier: Applier,
        log_store: ILogStore,
        transport: IRaftTransport,
        clock: IReactorTime,
        rng: Random,
        policy: SnapshotPolicy,
        heartbeat_timeout: float,
        schedule_drain: Callable[[], object],
        failed: Callable[[str, Failure], object],
        disk_full: Callable[[DiskFull], object],
        meta: SnapshotMeta,
    ) -> None:
        """
        @param job: gets the results of automatic snapshots.
        @param schedule_drain: called after a call of the core, so that it is drained soon.
        @param failed: called with the failed operation and the failure, when this server cannot continue.
        @param disk_full: called when there is no space for the leader's snapshot.
        """
        self.meta = meta
        self._core = core
        self._snapshots = snapshots
        self._job = job
        self._applier = applier
        self._log_store = log_store
        self._transport = transport
        self._clock = clock
        self._rng = rng
        self.policy = policy
        self._heartbeat_timeout = heartbeat_timeout
        self._schedule_drain = schedule_drain
        self._failed = failed
        self._disk_full = disk_full
        self._saving: Deferred[SnapshotMeta] | None = None
        self._saving_index = 0
        self._damaged: SnapshotMeta | None = None  # until a later snapshot is durable
        self._joined: list[Deferred[SnapshotMeta]] = []
        self._sending: dict[str, Deferred[None]] = {}
        self._offered: InstallSnapshot | None = None
        self._receiver: IncomingSnapshot | None = None
        self._sender_check: IDelayedCall
        self._replacing: Deferred[None] | None = None
        self._stopped = False
        self._next_check: IDelayedCall
        self._schedule_check()

    def stop(self) -> None:
        """Cancel everything in progress."""
        self._stopped = True
        self._next_check.cancel()
        self._cancel_saving()
        sending, self._sending = self._sending, {}
        for transfer in sending.values():
            transfer.cancel()
        if self._receiver is not None:
            self._receiver.lost()
        if self._replacing is not None:
            self._replacing.cancel()

    # ---- writing ----

    def change_policy(self, policy: SnapshotPolicy) -> None:
        """Use another policy from the next check on. A new interval starts at once."""
        old, self.policy = self.policy, policy
        if policy.interval != old.interval and not self._stopped:
            self._next_check.cancel()
            self._schedule_check()

    def _schedule_check(self) -> None:
        interval = self.policy.interval
        self._next_check = self._clock.callLater(self._rng.uniform(interval, 2 * interval), self._take_if_due)

    def _take_if_due(self) -> None:
        self._schedule_check()
        is_due = self._applier.applied - self.meta.index >= self.policy.threshold or self._damaged is self.meta
        if is_due and self._replacing is None:
            self._take_in_background()
        else:
            self._job.idle()

    def _take_in_background(self) -> None:
        taking = self._job.track(self.take())
        taking.addErrback(lambda failure: self.log.warn("Cannot write a snapshot: {why}", why=failure.value))

    def take(self) -> Deferred[SnapshotMeta]:
        index = self._applier.applied
        if self._stopped or self._replacing is not None or self._applier.keeps_state:
            return fail(Unavailable("the state is being replaced"))
        waiter: Deferred[SnapshotMeta] = Deferred()
        if self._saving is None:
            if self._is_current(index):
                return succeed(self.meta)
            try:
                term = self._core.log.term(index)
            except KeyError:
                return fail(Unavailable("the log lacks entries that were applied: the disk was full"))
            except DiskFailed as error:
                return fail(error)
            if not index:
                return fail(Unavailable("nothing new to snapshot"))
            configuration_index, configuration = self._core.configuration_at(index)
            self._saving_index = index
            self._saving = saving = self._snapshots.save(index, term, configuration, configuration_index)
            self._joined.append(waiter)
            saving.addCallbacks(self._on_saved, self._on_save_failed)
            return waiter
        self._joined.append(waiter)
        # A snapshot started before the newest write does not include it. Write another one, as the caller may need that
        # write.
        return waiter if self._saving_index == index else waiter.addCallback(lambda _: self.take())

    def _is_current(self, index: int) -> bool:
        """Whether the newest snapshot ends with this entry, and is not known to be damaged."""
        return 0 < index == self.meta.index and self._damaged is not self.meta

    def _use(self, meta: SnapshotMeta) -> None:
        """Another snapshot is durable. A damaged one is deleted only now: the log before it may be gone."""
        self.meta, damaged, self._damaged = meta, self._damaged, None
        if damaged is not None and damaged.id != meta.id:
            maybeDeferred(self._snapshots.store.discard, damaged.id).addErrback(
                lambda failure: self.log.warn("Cannot delete the damaged snapshot: {why}", why=failure.value)
            )

    def _on_saved(self, meta: SnapshotMeta) -> None:
        self._saving = None
        self._use(meta)
        core = self._core
        core.compacted(meta.index, meta.term)
        keep_from = min(meta.index, core.log.last - self.policy.trailing)
        if keep_from > 0:
            try:
                self._log_store.compact(keep_from)
            except TxconsulError as error:  # nothing is lost, and the next snapshot tries again
                self.log.warn("Cannot compact the Raft log: {error}", error=error)
        waiters, self._joined = self._joined, []
        for waiter in waiters:
            waiter.callback(meta)

    def _on_save_failed(self, failure: Failure) -> None:
        self._saving = None
        if failure.check(CancelledError):
            failure = Failure(Unavailable("the state was replaced meanwhile"))
        joined, self._joined = self._joined, []
        for waiting in joined:
            waiting.errback(failure)

    def _cancel_saving(self) -> None:
        if self._saving is not None:
            self._saving.cancel()

    # ---- reading ----

    async def open_current(self) -> tuple[SnapshotMeta, BinaryIO]:
        """Open a snapshot of the present state. One that exists already is read once before, to find any damage."""
        if self._is_current(self._applier.applied):
            with suppress(Corrupt), self._open(self.meta) as stream:
                await self._snapshots.read_through(stream)
        meta = await self.take()
        return meta, self._open(meta)

    def _open(self, meta: SnapshotMeta) -> BinaryIO:
        return open_snapshot(self._snapshots.store, meta, partial(self._on_damaged, meta))

    def _on_damaged(self, meta: SnapshotMeta, error: Corrupt) -> None:
        if meta is self.meta and self._damaged is not meta and not self._stopped:
            self.log.error("Writing a new snapshot, because {error}", error=error)
            self._damaged = meta
            self._take_in_background()

    # ---- sending ----

    def send(self, output: SendSnapshot) -> None:
        """Send the newest snapshot to a follower that needs entries which are no longer in the log."""
        to = output.to
        if to in self._sending:
            self._sending.pop(to).cancel()
        meta = self.meta
        if meta.index < max(output.reaching, 1) or meta is self._damaged:
            self._send_later(output)
            return
        try:
            stream = self._open(meta)
        except Corrupt:
            self._report(partial(self._core.snapshot_failed, to))
            return
        message = InstallSnapshot(
            output.term,
            output.leader,
            meta.index,
            meta.term,
            meta.configuration,
            meta.configuration_index,
            meta.size,
            output.round,
        )
        self.log.info("Sending snapshot id={id} to server={to}", id=meta.id, to=to)
        sending: Deferred[None] = maybeDeferred(self._transport.send_snapshot, to, output.address, message, stream)
        self._sending[to] = sending
        sending.addCallbacks(partial(self._on_sent, to, sending), partial(self._on_send_failed, to, sending))

    def _report(self, event: Callable[[float], None]) -> None:
        """Call a method of the core with the present time, and have its outputs handled."""
        event(self._clock.seconds())
        self._schedule_drain()

    def _send_later(self, output: SendSnapshot) -> None:
        """Write a new snapshot and then send it, because the present one is too old for the follower or is damaged."""

        def on_written(meta: SnapshotMeta) -> None:
            if meta.index < output.reaching:
                raise Unavailable("its newest entries are not committed yet")
            self.send(output)

        def on_write_failed(failure: Failure) -> None:
            if not self._stopped:
                self.log.warn("No snapshot for server={to}: {why}", to=output.to, why=failure.value)
                self._report(partial(self._core.snapshot_failed, output.to))

        self.take().addCallback(on_written).addErrback(on_write_failed)

    def _on_sent(self, to: str, sending: Deferred[None], _: None) -> None:
        if self._sending.get(to) is sending:
            del self._sending[to]
            self._report(partial(self._core.snapshot_sent, to))

    def _on_send_failed(self, to: str, sending: Deferred[None], failure: Failure) -> None:
        if self._sending.get(to) is sending:
            del self._sending[to]
            self.log.warn("Cannot send a snapshot to server={to}: {why}", to=to, why=failure.value)
            self._report(partial(self._core.snapshot_failed, to))

    # ---- receiving ----

    def offer(self, message: InstallSnapshot | None) -> None:
        """The bytes after this message are arriving, or (None) no snapshot is."""
        self._offered = message

    def expect(self, output: ReceiveSnapshot) -> None:
        """Prepare to receive the snapshot that the core wants. Refuse it if it is no longer arriving."""
        if output.message is not self._offered or self._replacing is not None:
            self._report(self._core.snapshot_refused)
            return
        message = output.message
        create_sink = partial(
            self._snapshots.store.create,
            message.last_log_index,
            message.last_log_term,
            message.configuration,
            message.configuration_index,
        )
        self._receiver = IncomingSnapshot(message, create_sink, self._on_received, self._on_receive_failed)
        self._check_sender(self._receiver, None)

    def _check_sender(self, receiver: IncomingSnapshot, awaited_before: int | None) -> None:
        """
        Give up an arriving snapshot if its sender no longer leads, and has sent nothing since the last check.

        A sender that has lost power closes no connection. Until the transport's timeout, this server would neither
        stand for election nor accept anything from the next leader.

        @param awaited_before: the byte that was missing at the last check, if the sender did not lead then.
        """
        sender_leads = self._core.leader and self._core.term == receiver.message.term
        awaited = None if sender_leads else receiver.awaited_byte
        if awaited is not None and awaited == awaited_before:
            self.log.warn(
                "Giving up the snapshot from server={sender}, which is silent and no longer leads",
                sender=receiver.message.leader,
            )
            receiver.lost()
        else:
            self._sender_check = self._clock.callLater(self._heartbeat_timeout, self._check_sender, receiver, awaited)

    def _stop_receiving(self) -> None:
        self._receiver = None
        if self._sender_check.active():
            self._sender_check.cancel()

    def receiver(self, message: InstallSnapshot) -> ISnapshotReceiver:
        """The receiver for the bytes after C{message}."""
        if self._receiver is not None and self._receiver.message is message:
            return self._receiver
        return DiscardedSnapshot()

    def _on_receive_failed(self, receiver: IncomingSnapshot) -> None:
        self._stop_receiving()
        if receiver.disk_full is not None:
            self._disk_full(receiver.disk_full)
        if not self._stopped:
            self._report(self._core.snapshot_refused)

    def _on_received(self, receiver: IncomingSnapshot, sink: ISnapshotSink) -> None:
        self._stop_receiving()

        async def work() -> None:
            try:
                meta: SnapshotMeta = await sink.finish()
            except (DiskFull, DiskFailed) as error:
                self.log.error("Cannot store the leader's snapshot: {error}", error=error)
                if isinstance(error, DiskFull):
                    self._disk_full(error)
                self._report(self._core.snapshot_refused)
                return
            self._cancel_saving()
            self._applier.pause()
            try:
                await self._snapshots.load(meta.id)
            except Corrupt as error:  # from a leader with a newer release, or damaged
                self.log.error("Cannot load the leader's snapshot, keeping the old state: {error}", error=error)
                await self._snapshots.store.discard(meta.id)
                self._applier.resume()
                self._report(self._core.snapshot_refused)
                return
            self._use(meta)
            self._applier.restored(meta.index)
            self._report(self._core.snapshot_installed)

        self._track_replacement(Deferred.fromCoroutine(work()), "installing a snapshot")

    def _track_replacement(self, work: Deferred[None], doing: str) -> None:
        def on_done(failure: Failure | None) -> None:
            self._replacing = None
            if failure is not None and not self._stopped:
                self._failed(doing, failure)

        self._replacing = work
        work.addBoth(on_done)

    # ---- restoring a user's snapshot ----

    async def take_over(self, meta: SnapshotMeta, stream: BinaryIO) -> None:
        """
        Replace the state with a user's snapshot, and the whole log with that snapshot. Its index is higher than that of
        any entry, so the followers' next entries are missing and they receive the snapshot.

        Reads see the old state until this is committed. If this server has lost its leadership by the time the snapshot
        is ready, nothing changes.

        @raise LeadershipLost: the snapshot will not be used, or the next leader decides that.
        """
        core, applier = self._core, self._applier
        if self._replacing is not None:
            raise Unavailable("the state is being replaced")
        index, term = core.start_restore(meta.index, self._clock.seconds())
        self._cancel_saving()
        members = core.members
        work = self._snapshots.take_over(stream, meta.size, index, term, members.latest, members.latest_index)
        self._replacing = Deferred(lambda _: work.cancel())
        applier.pause_for_restore()
        try:
            restored_meta, swap = await work
            if core.role is not Role.LEADER or core.term != term:
                await self._snapshots.store.discard(restored_meta.id)
                raise LeadershipLost
        except Exception as error:
            applier.resume()
            core.restore_failed(self._clock.seconds())
            if isinstance(error, CancelledError):
                raise LeadershipLost from error
            if isinstance(error, DiskFailed):
                self._failed("restoring a snapshot", Failure())
            raise
        finally:
            self._replacing = None
        if self._stopped:
            raise LeadershipLost()
        self._use(restored_meta)
        core.restored(self._clock.seconds())
        applier.replace(index, swap)
        self._schedule_drain()
