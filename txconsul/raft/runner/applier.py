"""
Applies committed entries to the state machine in order, and returns the results to the proposers.

For its own proposals, the leader applies the record that it still has in memory; all other entries are read from the
log. A long catch-up, such as the replay after a start, runs in slices and logs its progress.

An unknown command stops the applying. A newer release can continue from there. Any other error stops the server:
skipping or undoing the entry could leave the servers with different states.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from itertools import count, repeat

from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.basics.steps import SLICE_SECONDS
from txconsul.errors import DiskFailed, EntryFailed, LeadershipLost, UnknownCommand
from txconsul.interfaces import ILogStore, IStateMachine
from txconsul.raft.runner.failed_entries import describe_entries
from txconsul.raft.runner.snapshots import Swap
from txconsul.records.raft.log import EntryType
from txconsul.system.scheduling.core_driver import Waiter

#: That includes waking watches and passing on the results. Entries get at least this share of the time.
_APPLY_SHARE_MIN = 0.25
#: Entries and bytes to read from the log at once.
_READ_ENTRIES = 256
_READ_BYTES_MAX = 1 << 20
#: A catch-up of at least this many entries is logged, and again after this many seconds.
_LOG_FROM = 1000
_LOG_SECONDS = 3.0

_COMMAND = EntryType.COMMAND.value

#: A proposal: index, type of the entry, its data, the caller's record, and who gets the result.
_Proposal = tuple[int, int, bytes | None, object, Waiter]


class _NoWaiter:
    """Gets the outcome of a proposal whose caller has already got an error."""

    def callback(self, result: object) -> None:
        """Ignore the result."""

    def errback(self, error: Exception) -> None:
        """Ignore the error."""


_NO_WAITER = _NoWaiter()


class Applier:
    """
    Applies committed entries.

    @ivar applied: index of the last applied entry. Only applied entries and snapshots raise it.
    @ivar committed: index up to which to apply.
    @ivar keeps_state: whether applying is stopped until a user's snapshot replaces the state. The state has every
        acknowledged write then, whatever is committed meanwhile.
    @ivar obstacle: why this program cannot apply the entry after L{applied}; empty if it can.
    @ivar blocked_at: since when there is an obstacle.
    """

    log = Logger("txconsul.consensus")

    def __init__(
        self,
        log_store: ILogStore,
        machine: IStateMachine,
        clock: IReactorTime,
        moved: Callable[[], object],
        failed: Callable[[str, Failure], object],
        blocked: Callable[[], object],
        waited: Callable[[float], object],
        replaced: Callable[[], object],
    ) -> None:
        """
        @param moved: called after each batch, when L{applied} has increased.
        @param blocked: called when there is an L{obstacle}.
        @param waited: called with the seconds that a batch has waited, when the machine gets it.
        @param replaced: called when a snapshot has replaced the state.
        @param failed: called with the failed operation and the failure.
        """
        self._log_store = log_store
        self._machine = machine
        self._clock = clock
        self._moved = moved
        self._failed = failed
        self._blocked = blocked
        self._waited = waited
        self._replaced = replaced
        self._committed_at: float | None = None
        self._pending: deque[_Proposal] = deque()
        self._soon: IDelayedCall | None = None
        self._paused = False
        self._archive: tuple[int, Swap] | None = None
        self._stopped = False
        self._working = False
        self._is_reading = False
        #: The share of the latest slice that applying its entries took.
        self._apply_share = 1.0
        self._results: list[tuple[Waiter, object]] = []
        self._logged_at: float | None = None
        self._started_at = 0.0
        self._started_at_index = 0
        self.keeps_state = False
        #: The index of the last snapshot that has replaced the state, and when it did.
        self.replaced_index = 0
        self.replaced_at = 0.0
        self.applied = 0
        self.committed = 0
        self.obstacle = ""
        self.blocked_at = 0.0

    def add_proposals(
        self, first: int, kind: int, data: Iterable[bytes | None], records: Iterable[object], waiters: Iterable[Waiter]
    ) -> None:
        """
        Register consecutive proposals of this server.

        @param first: the index of the first one, which is higher than all before.
        @param waiters: each gets the state machine's result, or the index if the entry is not a command.
        """
        self._pending.extend(zip(count(first), repeat(kind), data, records, waiters, strict=False))

    def unapplied(self) -> list[object]:
        """The records of this server's proposals that are not applied yet, in order."""
        return [proposal[3] for proposal in self._pending]

    def give_up(self, after: int, error: Callable[[], Exception]) -> None:
        """Fail all proposals with an index above C{after}."""
        pending = self._pending
        waiters: list[Waiter] = []
        while pending and pending[-1][0] > after:
            waiters.append(pending.pop()[4])
        for waiter in reversed(waiters):
            waiter.errback(error())

    def fail_waiters(self, error: Callable[[], Exception]) -> None:
        """Fail the callers of the uncommitted proposals. Those may still be applied, so L{unapplied} keeps them."""
        pending = self._pending
        failed: deque[_Proposal] = deque()
        while pending and pending[-1][0] > self.committed and pending[-1][4] is not _NO_WAITER:
            failed.appendleft(pending.pop())
        pending.extend((index, kind, data, record, _NO_WAITER) for index, kind, data, record, _ in failed)
        for *_, waiter in failed:
            waiter.errback(error())

    def commit(self, index: int) -> None:
        """Entries up to and including C{index} are committed: apply them, now or as soon as possible."""
        if index > self.committed:
            self.committed = index
            if self._committed_at is None:
                self._committed_at = self._clock.seconds()
            if self._archive is not None and index > self._archive[0]:
                self._take_archive()
            if self._soon is None:
                self._apply_committed()

    def pause(self) -> None:
        """Stop applying until L{restored}, because the state is being replaced."""
        self._paused = True

    def pause_for_restore(self) -> None:
        """Stop applying while a user's snapshot is prepared. No write is acknowledged before it is in place."""
        self._paused = self.keeps_state = True

    def replace(self, index: int, swap: Swap) -> None:
        """
        The log continues after the user's snapshot, which counts as entry C{index}. Its state replaces the present one
        only when a later entry is committed, because then the snapshot is committed too.
        """
        self._archive = index, swap

    def _take_archive(self) -> None:
        assert self._archive is not None
        (index, swap), committed = self._archive, self.committed
        swap()
        self.restored(index)
        self.committed = committed

    def restored(self, index: int) -> None:
        """The state was replaced by a snapshot that ends with C{index}. Continue from there."""
        self._archive = None
        self._paused = self.keeps_state = False
        self.obstacle = ""
        self.applied = self.committed = self.replaced_index = index
        self.replaced_at = self._clock.seconds()
        pending = self._pending
        while pending and pending[0][0] <= index:
            pending.popleft()[4].errback(LeadershipLost())
        self._replaced()
        self.resume()

    def resume(self) -> None:
        """Continue with the present state."""
        self._paused = self.keeps_state = False
        if self._soon is None and not self._stopped:
            self._soon = self._clock.callLater(0, self._next_slice)

    def stop(self, error: Callable[[], Exception]) -> None:
        """Stop for good and fail everything that waits."""
        self._stopped = True
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None
        self.give_up(0, error)
        results, self._results = self._results, []
        for waiter, _ in results:
            waiter.errback(error())

    def _next_slice(self) -> None:
        self._soon = None
        self._apply_committed()

    def _apply_committed(self) -> None:
        if (
            self._paused
            or self._stopped
            or self._working
            or self.obstacle
            or self.applied >= self._last_applicable_index()
        ):
            return
        self._working = True
        applied_before, started_at = self.applied, self._clock.seconds()
        has_batch_ended = False
        try:
            try:
                self._apply_slice()
            except UnknownCommand as error:
                self.obstacle = f"log entry {self.applied + 1} needs a newer release of txconsul: {error}"
                self.blocked_at = self._clock.seconds()
            apply_seconds = self._clock.seconds() - started_at
            if self.applied > applied_before:
                has_batch_ended = True
                self._machine.applied(self.applied)
        except Exception as error:
            if has_batch_ended:
                self._fail(error, applied_before + 1, self.applied)
            else:
                self._fail(error, self.applied + 1, self.applied + 1)
            return
        finally:
            self._working = False
        results, self._results = self._results, []
        for waiter, result in results:
            if isinstance(result, Exception):
                waiter.errback(result)
            else:
                waiter.callback(result)
        total_seconds = self._clock.seconds() - started_at
        self._apply_share = max(apply_seconds / total_seconds, _APPLY_SHARE_MIN) if total_seconds > 0 else 1.0
        if self.obstacle:
            self._blocked()
        elif self.applied < self._last_applicable_index() and not self._stopped:
            self._log_progress(applied_before)
            if self._soon is None:
                self._soon = self._clock.callLater(0, self._next_slice)
        elif self._logged_at is not None:
            self._log_end()
        self._moved()

    def _fail(self, error: Exception, first: int, last: int) -> None:
        """Stop for good. Unless the error is one of this server's disk, blame the entries C{first} to C{last}."""
        self._stopped = True
        if self._is_reading or isinstance(error, DiskFailed):
            self._failed("reading the log", Failure(error))
            return
        doing = f"applying {describe_entries(self._log_store, first, last)}"
        failed = EntryFailed(f"{doing} failed with {type(error).__name__}")
        failed.__cause__ = error
        self._failed(doing, Failure(failed))

    def _last_applicable_index(self) -> int:
        """
        The last committed entry that is in the log. A full disk may have dropped later ones; they will be sent again.
        """
        try:
            last: int = self._log_store.last
        except DiskFailed:
            self._failed("reading the log", Failure())
            return 0
        return min(self.committed, last)

    def _apply_slice(self) -> None:
        pending = self._pending
        apply: Callable[[int, bytes | None, object], object] = self._machine.apply
        results = self._results
        seconds = self._clock.seconds
        now = seconds()
        if self._committed_at is not None:
            self._waited(now - self._committed_at)
            self._committed_at = None
        deadline = now + SLICE_SECONDS * self._apply_share
        index = self.applied + 1
        committed = self._last_applicable_index()
        while index <= committed:
            if pending and pending[0][0] == index:
                _, kind, data, record, waiter = pending[0]
                result = apply(index, data, record) if kind == _COMMAND else index
                del pending[0]
                results.append((waiter, result))
                self.applied = index
                index += 1
            else:
                last_to_read = min(committed, pending[0][0] - 1) if pending else committed
                self._is_reading = True
                entries = self._log_store.entries(index, min(last_to_read + 1, index + _READ_ENTRIES), _READ_BYTES_MAX)
                self._is_reading = False
                for entry in entries:
                    if entry.type == _COMMAND:
                        if entry.extensions:
                            self._machine.apply_piece(index, entry.term, entry.data or b"", entry.extensions)
                        else:
                            apply(index, entry.data, None)
                    self.applied = index
                    index += 1
                    if seconds() >= deadline:
                        return
            if seconds() >= deadline:
                return

    def _log_progress(self, before: int) -> None:
        now = self._clock.seconds()
        left = self.committed - self.applied
        if self._logged_at is None:
            if left < _LOG_FROM:
                return
            self._logged_at = self._started_at = now
            self._started_at_index = before
            self.log.info("applying {left} entries of the log", left=left + self.applied - before)
        elif now - self._logged_at >= _LOG_SECONDS:
            self._logged_at = now
            self.log.info(
                "applied {done} entries of the log, {left} to go", done=self.applied - self._started_at_index, left=left
            )

    def _log_end(self) -> None:
        self._logged_at = None
        self.log.info(
            "applied {done} entries of the log in {seconds:.1f} s",
            done=self.applied - self._started_at_index,
            seconds=self._clock.seconds() - self._started_at,
        )
