"""
The entries that a follower knows to be committed, and has not applied. No I/O.

Heartbeats need no disk, so contact with the leader does not show that the state is current. The wait of the oldest such
entry does. An idle follower has none.
"""

from __future__ import annotations

from collections import deque

from txconsul.raft.messages import AppendEntries

#: No follower is frozen before a committed entry has waited there for so many seconds.
FROZEN_SECONDS = 5.0
#: To these, so many times the duration of the slowest recent commit is added, since all disks may be slow.
SLOWER_MAX = 4
#: So many commits are recent. One is not enough: a busy follower may get an entry just before its commit.
_TIMED_COMMITS = 8
#: It is frozen after so many seconds without progress, however slow the group is, and also during a snapshot.
FROZEN_SECONDS_MAX = 30.0
#: The most commit indexes that are kept. Then neighbours are merged, which can only overstate a wait.
COMMITS_MAX = 256


class CommitBacklog:
    """@ivar commits: the term of the leader, its commit index, and when that became known; the oldest first."""

    def __init__(self) -> None:
        self.commits: deque[tuple[int, int, float]] = deque()
        self._progress_at = float("-inf")
        self._timed: tuple[int, int, float] | None = None  # term, index and arrival of an uncommitted entry
        self._commit_seconds = deque([0.0], _TIMED_COMMITS)

    def note_append(self, message: AppendEntries, applied: int, now: float) -> None:
        """Record the commit index in a message of the leader, and measure how long the group takes for a commit."""
        term, commit_index = message.term, max(message.leader_commit_index, message.committed)
        if (measurement := self._timed) is not None and (term, commit_index) >= measurement[:2]:
            self._timed = None
            self._commit_seconds.append(now - measurement[2])
        if self._timed is None and message.entries and message.entries[-1].index > commit_index:
            self._timed = term, message.entries[-1].index, now
        if commit_index > applied and (not self.commits or (term, commit_index) > self.commits[-1][:2]):
            self._add(term, commit_index, now)

    def _add(self, term: int, index: int, now: float) -> None:
        if len(self.commits) == COMMITS_MAX:
            commits = [*self.commits]
            self.commits = deque((*new[:2], old[2]) for old, new in zip(commits[::2], commits[1::2], strict=True))
        self.commits.append((term, index, now))

    def note_applied(self, index: int, term: int, now: float) -> None:
        """
        Record the newest applied entry. It also ends the waits of earlier terms: a leader that has restored a snapshot
        may have named an index that its successor never reaches.
        """
        self._progress_at, commits = now, self.commits
        while commits and (commits[0][1] <= index or commits[0][0] < term):
            commits.popleft()

    def is_frozen(self, now: float, *, installs_snapshot: bool) -> bool:
        """Return whether entries wait, and none was applied for much longer than the other servers need."""
        if not self.commits:
            return False
        seconds = now - max(self.commits[0][2], self._progress_at)
        is_slower = seconds > FROZEN_SECONDS + SLOWER_MAX * max(self._commit_seconds)
        return seconds > FROZEN_SECONDS_MAX or (is_slower and not installs_snapshot)
