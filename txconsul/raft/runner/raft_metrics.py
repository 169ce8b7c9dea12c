"""
Metrics of Raft: the number of writes, and how long they take to commit.

Source: Consul's "Agent telemetry reference": C{raft.*}.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import inf

from msgspec import Struct

from txconsul.metrics.metrics import Metrics
from txconsul.raft.messages import Role

#: The most recent syncs of the log that are kept, for diagnosis.
_RECENT_SYNCS = 16

_STATES = {Role.LEADER: "leader", Role.CANDIDATE: "candidate", Role.FOLLOWER: "follower"}


class Sync(Struct, frozen=True):
    """A completed sync of the log."""

    ended_at: float
    seconds: float


class RaftMetrics:
    """
    The metrics of one server.

    @ivar proposals: the number of commands proposed by this server; C{barriers}: of barriers; C{verifications}: of
        checks whether it still leads.
    @ivar freezing: of a snapshot, the time until the state is frozen; C{creating}: until its file is open; C{writing}:
        until it is durable; C{snapshots}: all of it.
    @ivar user_restores: the number of users' snapshots to restore; C{restoring_for_user}: the time until that is done.
    @ivar syncs: the last syncs of the log.
    @ivar committed_logs: the number of log entries in the last batch that was committed; C{dispatched_logs}: in the
        last one that was written.
    """

    def __init__(self, metrics: Metrics, seconds: Callable[[], float]) -> None:
        """@param seconds: monotonic."""
        self._seconds = seconds
        self.proposals = 0
        self.barriers = 0
        self.verifications = 0
        metrics.counted("raft.apply", lambda: self.proposals)
        metrics.counted("raft.barrier", lambda: self.barriers)
        metrics.counted("raft.verify_leader", lambda: self.verifications)
        self.freezing = metrics.sample("raft.fsm.snapshot")
        self.creating = metrics.sample("raft.snapshot.create")
        self.writing = metrics.sample("raft.snapshot.persist")
        self.snapshots = metrics.sample("raft.snapshot.takeSnapshot")
        self.restoring = metrics.sample("raft.fsm.restore")
        self.committed_logs = metrics.level("raft.commitNumLogs")
        self.dispatched_logs = metrics.level("raft.leader.dispatchNumLogs")
        self._commits = metrics.sample("raft.commitTime")
        self._leads = False
        # A leader and a follower have different names for writing the log, and for passing it to the state machine.
        self._syncs = metrics.sample("raft.rpc.appendEntries.storeLogs"), metrics.sample("raft.leader.dispatchLog")
        self._waits = metrics.sample("raft.rpc.appendEntries.processLogs"), metrics.sample("raft.fsm.enqueue")
        self.user_restores = metrics.counter("raft.restore")
        self.restoring_for_user = metrics.sample("raft.restoreUserSnapshot")
        self._states = {role: metrics.counter(f"raft.state.{name}") for role, name in _STATES.items()}
        self._dispatched: deque[tuple[int, float]] = deque()
        self._committed_at = -inf
        self.syncs: deque[Sync] = deque(maxlen=_RECENT_SYNCS)

    def record_dispatch(self, index: int, count: int, proposed_at: float) -> None:
        """A batch of commands was appended. The first has this index, and was proposed at this time."""
        self.proposals += count
        self._dispatched.append((index, proposed_at))

    def record_commit(self, index: int) -> None:
        """Record the commit time of the batches up to this index."""
        dispatched = self._dispatched
        if dispatched and dispatched[0][0] <= index:
            now = self._committed_at = self._seconds()
            while dispatched and dispatched[0][0] <= index:
                self._commits.add((now - dispatched.popleft()[1]) * 1000)

    def has_committed_within(self, seconds: float) -> bool:
        """Whether this leader has committed a command in the last seconds, and none has waited for longer."""
        since = self._seconds() - seconds
        return self._committed_at >= since and not (self._dispatched and self._dispatched[0][1] < since)

    def record_wait(self, seconds: float) -> None:
        """Record how long committed entries have waited for the state machine."""
        self._waits[self._leads].add(seconds * 1000)

    def record_role(self, role: Role) -> None:
        """The role changed. Entries dispatched in an earlier role may never be committed."""
        self._dispatched.clear()
        self._committed_at = -inf
        self._leads = role is Role.LEADER
        if role in self._states:
            self._states[role].add()

    def record_sync(self, started_at: float, now: float) -> None:
        """A sync of the log has succeeded."""
        self._syncs[self._leads].add((now - started_at) * 1000)
        self.syncs.append(Sync(now, now - started_at))
