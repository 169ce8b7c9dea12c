"""Keeps the history of the keys' changes: connects the state machine with its store, which is written once a second."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.server.stores import Stores
from txconsul.errors import DiskFailed, DiskFull, TxconsulError
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.metrics.jobs import Job
from txconsul.raft.runner import Consensus
from txconsul.raft.runner.entry_times import EntryTimes
from txconsul.state.history.authors import KEY_COMMANDS
from txconsul.state.kv_events.history import EventHistory, HistoryLimits
from txconsul.state.kv_events.publisher import Feed
from txconsul.state.machine import StateMachine
from txconsul.system.scheduling.timers import cancel

#: Seconds between two writes. A crash loses the newest events from the history; most of them return with the log.
WRITE_SECONDS = 1.0


class EventRecorder(Service):
    """Records the changes of keys. @ivar feed: where clients get the events."""

    _log = Logger("txconsul.server")

    def __init__(
        self,
        machine: StateMachine,
        consensus: Consensus,
        stores: Stores,
        limits: HistoryLimits,
        wall_ns: Callable[[], int],
        clock: IReactorTime,
    ) -> None:
        """@param stores: with a history."""
        assert stores.kv_events is not None
        self._store = log = stores.kv_events
        self._clock = clock
        # The history's time goes on from its last entry, so a wrong time of day neither deletes nor keeps entries.
        last_ns, opened_at = wall_ns(), clock.seconds()
        with suppress(KeyError, TxconsulError):  # it is empty, or damaged, which must not stop the server
            last_ns = unpack_time(log.entry(log.last).appended_at)
        history = EventHistory(
            log,
            limits,
            lambda: last_ns + int((clock.seconds() - opened_at) * SECOND),
            EntryTimes(stores.log, wall_ns).time_of,
        )
        snapshot = next((meta.index for meta in stores.snapshots.list()), 0)
        if history.last > max(stores.log.last, snapshot):  # it is of another Raft log, or the end of the log was lost
            history.start_after(snapshot)
        self.feed = machine.observer = Feed(
            machine.store, history, lambda: consensus.applied_index, lambda steps: machine.later(steps, 0.0), snapshot
        )
        machine.authored |= KEY_COMMANDS
        self._written = history.last
        self._has_failed = False
        self._next: IDelayedCall | None = None
        self._job = Job("kv_history", clock.seconds)
        self.jobs = [self._job]

    def startService(self) -> None:
        """Start to write the history once a second."""
        super().startService()
        self._next = self._clock.callLater(WRITE_SECONDS, self._write_if_changed)

    def stopService(self) -> Deferred[None]:
        """Stop, and write the remaining events."""
        super().stopService()
        cancel(self._next)
        return self._write()

    def _write_if_changed(self) -> None:
        self._next = self._clock.callLater(WRITE_SECONDS, self._write_if_changed)
        history = self.feed.history
        if history.last != self._written:
            self._written = history.last
            history.trim()
            self._write()
        elif self.feed.problem:
            self._report()

    def _write(self) -> Deferred[None]:
        self._job.started()
        written: Deferred[int] = self._store.sync()
        return written.addCallbacks(lambda _: self._report(), self._on_write_failure)

    def _report(self) -> None:
        """Report the feed's problem, if any. A write may succeed only because the feed has dropped events."""
        problem = self.feed.problem
        if not problem:
            self._job.succeeded()
        else:
            self._job.failed(problem)
            if not self._has_failed:  # once, not every second
                self._log.error("Cannot write the history of the keys' changes: {error}", error=problem)
        self._has_failed = bool(problem)

    def _on_write_failure(self, failure: Failure) -> None:
        if failure.trap(DiskFull, DiskFailed) is DiskFull:
            self.feed.restart()
        else:
            self.feed.fail(str(failure.value))
        self._report()
