"""
What a leader knows about full disks: its own, and those of its followers.

A leader without space keeps leading, since reads and renewals need no disk. It accepts no writes, and retries the
entries that were refused. Their success shows that there is space again.
"""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.raft.log import RaftLog
from txconsul.raft.timing import Timing
from txconsul.records.raft.log import EntryType

#: How many uncommitted entries a new leader examines; see L{settled_index}.
_EXAMINED_MAX = 64
#: After so many election timeouts without progress, a leader that cannot serve reads steps down.
_PATIENCE = 4


class DiskSpace:
    """
    @ivar full_followers: the ids of followers whose disk has refused entries.
    @ivar refusals: how often in a row the leader's own disk has refused entries.
    @ivar retry_at: when to offer them to that disk again.
    @ivar is_lacking: whether too few servers have space to commit a write.
    @ivar give_up_at: when to step down if that remains so, and the leader cannot serve reads.
    """

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self.full_followers: set[str] = set()
        self.refusals = 0
        self.retry_at = self.give_up_at = float("inf")
        self.is_lacking = False

    def refused(self, now: float, *, is_election: bool) -> None:
        """
        Count a write that the leader's own disk has refused, and schedule the retry.

        @param is_election: whether the first entry of its term is refused. It may use the disk's reserve at once.
        """
        self.refusals += 1
        self.retry_at = now if is_election and self.refusals == 1 else now + self._timing.retry

    def has_majority(self, voters: frozenset[str], reachable: Iterable[str]) -> bool:
        """Whether a majority of the voters is reachable and has space."""
        return len(voters.intersection(reachable) - self.full_followers) > len(voters) // 2

    def set_lacking(self, is_lacking: bool, now: float) -> None:
        """Record whether too few servers have space."""
        if is_lacking is not self.is_lacking:
            self.is_lacking = is_lacking
            self.made_progress(now)

    def made_progress(self, now: float) -> None:
        """Postpone L{give_up_at}."""
        self.give_up_at = now + _PATIENCE * self._timing.election if self.is_lacking else float("inf")


def settled_index(log: RaftLog) -> int:
    """
    Return the index that a new leader must have committed before it serves reads, if the disks refuse its first entry.

    That is the index of this first entry, as always (Raft 8), unless all uncommitted entries are empty. A leader has
    every committed entry (Raft 5.4.3), so its commit index then covers every acknowledged write. The end of a snapshot
    does not count as committed: it may be a user's, which no majority has.
    """
    if log.commit <= log.base or log.last - log.commit > _EXAMINED_MAX:
        return log.last + 1
    for index in range(log.commit + 1, log.last + 1):
        if log.entries(index, 1, 0)[0].type not in (EntryType.NOOP, EntryType.BARRIER):
            return log.last + 1
    return log.commit
