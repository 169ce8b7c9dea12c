"""
The disk writes of a Raft server, and the messages that must wait for them.

The entries of one drain are appended in order and synced once, at its end. Only replies that confirm entries wait until
these are durable. So after a crash, everything that other servers were promised is on the disk.

While the disk is full, the entries that an election needs go into the log's reserve, if it has one: the first entry of
the new leader, and all before it.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import DiskFull
from txconsul.interfaces import ILogStore, IRaftTransport, IReservingLogStore, IStableStore
from txconsul.raft.core import RaftCore
from txconsul.raft.messages import (
    AppendEntriesReply,
    Persist,
    PersistState,
    ResetLog,
    Send,
    Truncate,
)
from txconsul.records.raft.log import Entry, EntryType
from txconsul.storage.disk_thread import Worker
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.core_driver import HOLD

#: How long to wait, in seconds, before term or vote are written again after the disk was full.
_RETRY_SECONDS = 1.0
#: How often a full disk is logged, in seconds.
_LOG_SECONDS = 10.0


class Durability:
    """
    Carries out a core's outputs for the disk, and sends the messages that depend on it.

    @ivar full: whether the disk was full at the last write.
    @ivar syncing_since: since when a sync of the log runs; None if none does.
    @ivar held_since: since when term and vote wait for the disk, and all later outputs with them; None if they do not.
    @ivar stored_vote: the newest durable term and vote; the core may have newer ones.
    """

    log = Logger("txconsul.consensus")

    def __init__(
        self,
        core: RaftCore,
        *,
        log_store: ILogStore,
        stable_store: IStableStore,
        vote_worker: Worker,
        transport: IRaftTransport,
        clock: IReactorTime,
        resume: Callable[[], object],
        synced: Callable[[], object],
        timed: Callable[[float, float], object],
        failed: Callable[[str, Failure], object],
    ) -> None:
        """
        @param vote_worker: calls the stable store.
        @param resume: continues with the outputs that were held.
        @param timed: called with the start and the end of each successful sync of the log.
        @param synced: called after the core received the result of a write: drain it.
        @param failed: called with the failed operation and the failure, when the disk can no longer be trusted.
        """
        self._core = core
        self._log_store = log_store
        self._append_reserved: Callable[[list[Entry]], object] = (
            log_store.append_reserved if IReservingLogStore.providedBy(log_store) else log_store.append  # type: ignore[attr-defined]
        )
        self._stable_store = stable_store
        self._vote_worker = vote_worker
        self._resume = resume
        self._transport = transport
        self._clock = clock
        self._synced = synced
        self._timed = timed
        self._failed = failed
        self._newest: Entry | None = None
        self._changed = False
        self._refused = False
        self.held_since: float | None = None
        self.syncing_since: float | None = None
        self._open_syncs = 0
        self._storing = False  # the worker is writing them
        self._outcome: list[Failure | None] = []  # of that write, until the held output is carried out again
        self.stored_vote = core.term, core.vote
        self._sends: list[Send] = []
        # Each sync belongs to an era. When the disk is full, the era ends, and later syncs of it are ignored.
        self._era = 0
        self._retry = Alarm(clock, resume)
        self._logged_at = float("-inf")
        self._stopped = False
        self.full = False

    # ---- outputs ----

    def persist_state(self, output: PersistState) -> object:
        """
        Store term and vote. All later outputs wait until these are durable, also while the disk is full. The driver
        repeats this call with the same output after each C{resume}.
        """
        if self.held_since is None:
            self.held_since = self._clock.seconds()
        if not self._storing:
            self._storing = True
            stored = self._vote_worker.run(self._stable_store.store, output.term, output.vote)
            stored.addBoth(self._outcome.append)
            if not self._outcome:
                stored.addCallback(lambda _: self._resume())
        if not self._outcome:
            return HOLD
        self._storing, outcome = False, self._outcome.pop()
        if isinstance(outcome, Failure):
            if not isinstance(outcome.value, DiskFull):
                outcome.raiseException()
            self.note_full(outcome.value)
            self._retry.start(_RETRY_SECONDS)
            return HOLD
        self.held_since = None
        self.stored_vote = output.term, output.vote
        return None

    def persist(self, output: Persist) -> None:
        """Append entries; the sync follows at the end of this drain."""
        if self._refused:
            return
        append = self._append_reserved if self._uses_reserve(output.entries[-1]) else self._log_store.append
        try:
            append(list(output.entries))
        except DiskFull as error:
            self.note_full(error)
            self._refused = True
            return
        self._newest = output.entries[-1]

    def _uses_reserve(self, newest: Entry) -> bool:
        return self.full and (newest.term < self._core.term or newest.type == EntryType.NOOP)

    def truncate(self, output: Truncate) -> None:
        """Remove entries that conflict with the leader's."""
        self._log_store.truncate_after(output.after)
        self._changed = True

    def reset_log(self, output: ResetLog) -> None:
        """Remove the whole log; a snapshot replaces it."""
        self._log_store.reset(output.index)
        self._changed = True

    def send(self, output: Send) -> None:
        """Send a message, at once or when the entries that it confirms are durable."""
        if _confirmed_index(output) > self._core.log.durable:
            self._sends.append(output)
        elif self.full and isinstance(output.message, AppendEntriesReply) and not output.message.success:
            self._transport.send(output.to, output.address, replace(output.message, no_space=True))
        else:
            self._transport.send(output.to, output.address, output.message)

    def drained(self) -> None:
        """
        Sync the entries that were appended while the Raft core's outputs were carried out. Replies that confirm entries
        of an earlier sync wait for this one.
        """
        if self._refused:
            last_index = self._log_store.last
            self._refuse([send for send in self._sends if _confirmed_index(send) > last_index])
            self._sends = [send for send in self._sends if _confirmed_index(send) <= last_index]
        if self._newest is not None or self._changed or self._sends:
            self._sync()
        if self._refused and self.held_since is None:
            self._refused = False
            self._report_dropped_entries()

    def stop(self) -> None:
        """Send and store nothing more."""
        self._stopped = True
        self._retry.cancel()

    # ---- syncs ----

    def _sync(self) -> None:
        newest, sends = self._newest, self._sends
        self._newest = None
        self._sends = []
        self._changed = False
        started_at = self._clock.seconds()
        if not self._open_syncs:
            self.syncing_since = started_at
        self._open_syncs += 1
        done = self._log_store.sync()
        done.addBoth(self._on_sync_ended, newest, sends, self._era, started_at)

    def _on_sync_ended(
        self, outcome: int | Failure, newest: Entry | None, sends: list[Send], era: int, started_at: float
    ) -> None:
        now = self._clock.seconds()
        self._open_syncs -= 1
        self.syncing_since = now if self._open_syncs else None
        try:
            if isinstance(outcome, Failure):
                self._sync_failed(outcome, sends, era)
            else:
                self._timed(started_at, now)
                self._sync_done(newest, sends, era)
        except Exception:
            self._failed("syncing the log", Failure())

    def _sync_done(self, newest: Entry | None, sends: list[Send], era: int) -> None:
        if self._stopped:
            return
        if era != self._era:
            self._refuse(sends)
            return
        for output in sends:
            # Entries confirmed to the leader of an older term may have been truncated for a newer leader during the
            # sync.
            if _is_outdated(output, self._core.term):
                self._refuse([output])
            else:
                self._transport.send(output.to, output.address, output.message)
        if newest is not None:
            if self.full and not self._uses_reserve(newest):
                self.full = False
                self.log.info("the disk has room again")
            self._core.persisted(newest.index, newest.term, self._clock.seconds())
            self._synced()

    def _sync_failed(self, failure: Failure, sends: list[Send], era: int) -> None:
        if self._stopped:
            return
        if era != self._era:
            self._refuse(sends)
            return
        failure.trap(DiskFull)
        self.note_full(DiskFull() if failure.value is None else failure.value)
        self._era += 1
        self._newest = None
        self._refuse(sends + self._sends)
        self._sends = []
        # The core created its queued outputs before it knew about the failure. Refuse them first, then report it.
        self._refused = True
        if self.held_since is None:
            self._synced()

    def _report_dropped_entries(self) -> None:
        """
        The log store dropped what it could not write, and the core must drop it too. The core is informed only when
        none of its outputs are held: these were created for the old log, and their entries must be refused first.
        """
        last = self._log_store.last or self._core.log.base
        self._core.persist_failed(last, self._clock.seconds())
        self._synced()

    def _refuse(self, sends: list[Send]) -> None:
        """
        Send refusals in place of the replies that would confirm entries. The leader then retries soon; without a reply
        it would wait much longer. A refusal must not contain a term that is not stored yet.
        """
        last_index = self._log_store.last or self._core.log.base
        for output in sends:
            message = output.message
            if isinstance(message, AppendEntriesReply):
                term = max(message.term, self.stored_vote[0])
                refusal = replace(message, term=term, success=False, last_log=last_index, no_space=self.full)
                self._transport.send(output.to, output.address, refusal)

    def note_full(self, error: BaseException) -> None:
        """A write has found the disk full."""
        self.full = True
        now = self._clock.seconds()
        if now - self._logged_at >= _LOG_SECONDS:
            self._logged_at = now
            self.log.error("{error}", error=error)


def _confirmed_index(send: Send) -> int:
    """The index up to which a reply confirms the log as durable."""
    message = send.message
    return message.match_index if isinstance(message, AppendEntriesReply) and message.success else 0


def _is_outdated(send: Send, term: int) -> bool:
    """Whether a reply belongs to an older term, whose leader no longer counts."""
    message = send.message
    return isinstance(message, AppendEntriesReply) and message.term < term
