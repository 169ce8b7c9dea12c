"""Finds out at the leader whether entries are committed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import NoLeader, Unavailable
from txconsul.net.shared_results import SharedResults
from txconsul.records.operator.probes import CommittedEntry

if TYPE_CHECKING:
    from txconsul.raft.runner.consensus import Consensus

#: A committed entry is evidence for so many seconds. So there is at most one barrier in this time.
EVIDENCE_SECONDS = 1.0


class CommitProbe:
    """
    Checks at the leader that Raft commits entries.

    A recent write of a user is enough evidence. Without such a write, the probe commits a barrier, which changes no
    state and wakes no watcher.
    """

    def __init__(self, consensus: Consensus, clock: IReactorTime) -> None:
        """Prepare to probe C{consensus}. Concurrent probes will share one barrier."""
        self._consensus = consensus
        self._barriers: SharedResults[int] = SharedResults(clock, lambda _: EVIDENCE_SECONDS, float("inf"))

    def commit(self) -> Deferred[CommittedEntry]:
        """
        Check that this server, as the leader, can commit Raft entries. Return a Deferred that fires when an entry is
        known to be committed.

        A recently committed entry is enough; otherwise an entry that changes no state is proposed. The Deferred has no
        time limit. It fails if this server is not the leader, or while a snapshot is being restored.
        """
        consensus = self._consensus
        if not consensus.is_leader:
            return fail(NoLeader())
        if consensus.holds_writes:
            return fail(Unavailable("writes wait while a snapshot is being restored"))
        if consensus.has_committed_within(EVIDENCE_SECONDS):
            return succeed(CommittedEntry(index=consensus.commit_index, from_traffic=True))
        # Callers share a barrier, so no new barrier is proposed while an earlier one still waits.
        return self._barriers.get(consensus.term, consensus.barrier).addCallback(lambda at: CommittedEntry(index=at))
