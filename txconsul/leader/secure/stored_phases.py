"""The base of duties whose progress is in the state, so that each leader goes on where the last one has stopped."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Awaitable, Callable, Iterable

from twisted.python.failure import Failure

from txconsul.leader.secure.writer import SecureWriter
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import SystemMetadataRequest
from txconsul.records.secure.cluster import SecureCluster
from txconsul.state.db.watches import Key

#: Writes the end of a phase.
PhaseStep = Callable[[], Awaitable[None]]
#: The longest time between two checks, because the time of day may jump.
CHECK_SECONDS = 60.0


class StoredPhases(StateWatcher):
    """
    The base class of leader services that work in several phases. They keep their progress in the Raft state, so that a
    new leader can resume the work. Subclasses implement L{_next_step}.
    """

    def __init__(self, writer: SecureWriter, job: Job, problem: str, *keys: Key) -> None:
        """
        Prepare a duty that watches the state, takes each step that is due, and reports the results to C{job}.

        @param problem: the start of the log line for a failed step.
        @param keys: the watch keys of the changes that may make a step due.
        """
        super().__init__(writer.server.store, writer.server.clock)
        self._writer = writer
        self._job = job
        self.jobs = [job]
        self._problem = problem
        self._keys = keys
        self._is_writing = False

    @abstractmethod
    def _next_step(self, cluster: SecureCluster) -> PhaseStep | float:
        """Return the step that is due, or else the seconds until the next check."""

    def _check(self) -> None:
        self._watch_keys(*self._keys)
        cluster = self._writer.state.cluster
        if cluster is None or self._is_writing:
            return
        step = self._next_step(cluster)
        if not callable(step):
            self._job.idle()
            self._check_in(step)
            return
        self._is_writing = True
        self._job.track(self._writer.exclusively(self._take_step)).addBoth(self._on_step_done)

    async def _take_step(self) -> None:
        step = self._next_step(self._writer.cluster)  # again, since others may have written meanwhile
        if callable(step):
            await step()

    async def _store_waits(self, requests: Iterable[SystemMetadataRequest]) -> None:
        for request in requests:
            await self._writer.propose(Command.SYSTEM_METADATA, request)

    def _on_step_done(self, result: Failure | None) -> None:
        self._is_writing = False
        if isinstance(result, Failure):
            self._try_again(result, self._problem)
        else:
            self._check_in(0)
