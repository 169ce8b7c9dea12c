"""Finds out at the leader whether entries are committed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import NoLeader, Unavailable
from txconsul.net.shared_results import SharedResults
from txconsul.records.operator.probes import CommittedEntry

if TYPE_CHECKING:
    from txconsul.consensus.consensus import Consensus

#: A committed entry is evidence for so many seconds. So there is at most one barrier in this time.
EVIDENCE_SECONDS = 1.0


class CommitProbe:
    """Uses the writes of users if there are any, or else a barrier, which changes no state and wakes no watcher."""

    def __init__(self, consensus: Consensus, clock: IReactorTime) -> None:
        self._consensus = consensus
        self._barriers: SharedResults[int] = SharedResults(clock, lambda _: EVIDENCE_SECONDS, float("inf"))

    def commit(self) -> Deferred[CommittedEntry]:
        """Fires when an entry is committed, however long that takes. No barrier follows one that still waits."""
        consensus = self._consensus
        if not consensus.is_leader:
            return fail(NoLeader())
        if consensus.holds_writes:
            return fail(Unavailable("writes wait while a snapshot is being restored"))
        if consensus.has_committed_within(EVIDENCE_SECONDS):
            return succeed(CommittedEntry(index=consensus.commit_index, from_traffic=True))
        return self._barriers.get(consensus.term, consensus.barrier).addCallback(lambda at: CommittedEntry(index=at))
