"""
Decides whether a leader hands over because its disk is slow.

One slow sync proves nothing: the other disks may be as slow, or hang too. So a leader acts only if all of this happens
while its own disk stores nothing:

  1. A majority stores the entry without it, and then waits for it for a lease.
  2. The leader appends an empty entry, a I{probe}, and a majority stores that too.
  3. It appends a second probe. The first voter that stores it becomes the successor.

A handover fails the writes in progress. So where it is unlikely to help, the leader is I{patient}: it waits longer in
step 1, and mostly hands over only if its disk hangs.
"""

from __future__ import annotations

from enum import Enum
from math import inf

from txconsul.raft.log import RaftLog
from txconsul.raft.timing import Timing
from txconsul.records.raft.log import EntryType

#: The data of a probe. A probe is a barrier, so every server ignores its data.
PROBE = b"slow disk"
_PROBES = 2
#: A patient leader waits for so many seconds, and for at least two leases.
PATIENCE_SECONDS = 5.0
#: It is patient for so long after its own disk and a majority have both needed more than half a lease.
AFTER_SLOW_FOLLOWERS_SECONDS = 30.0
#: It is patient for so long after a handover, its predecessor's or its own failed one.
AFTER_HANDOVER_SECONDS = 600.0


class DiskAction(Enum):
    """What the leader must do about its disk."""

    APPEND_PROBE = "append a probe"
    HAND_OVER = "hand over"


class DiskWatch:
    """
    Compares a leader's disk with those of its followers.

    @ivar is_waiting: whether an entry was not durable at the last check. Then each reply needs another check.
    @ivar due_at: when the next step is due; infinite while the followers have not finished the last one.
    """

    def __init__(self, log: RaftLog, timing: Timing, now: float) -> None:
        """Create this before the first entry of the term is appended."""
        self._log = log
        self._lease = timing.lease
        self._patient_until = now + AFTER_HANDOVER_SECONDS if _ends_with_probe(log) else -inf
        self._probes = self._probe_index = 0
        self.restart(now)

    def restart(self, now: float) -> None:
        """Start to watch the oldest entry that is not durable, beginning again with step 1."""
        log = self._log
        self.is_waiting = log.durable < log.last
        self.due_at = inf
        self._awaited = log.durable + self.is_waiting
        self._asked_at = now
        self._is_probing = False
        # Proposals wait until the whole log is durable. New probes in each sync would keep them waiting for ever.
        if log.durable >= self._probe_index:
            self._probes = 0

    def check(self, majority: float, best: int, now: float, *, is_full: bool) -> DiskAction | None:
        """
        Return what the leader must do now, if anything.

        @param majority: the newest index that a majority has stored without the leader.
        @param best: the newest index that any other voter has stored.
        @param is_full: whether the leader's disk refuses entries. That needs neither probes nor patience.
        """
        if self._log.durable >= self._awaited:
            self.restart(now)
        if self.is_waiting and self.due_at == inf:
            self._await_followers(majority, best, now, is_full)
        if now < self.due_at:
            return None
        if self._probes < _PROBES and not is_full:
            self._probes += 1
            self._probe_index = self._log.last + 1
            self._asked_at, self.due_at, self._is_probing = now, inf, True
            return DiskAction.APPEND_PROBE
        self._patient_until = now + AFTER_HANDOVER_SECONDS
        self.restart(now)
        return DiskAction.HAND_OVER

    def _await_followers(self, majority: float, best: int, now: float, is_full: bool) -> None:
        """Set the time of the next step, if the followers have stored the entry or probe of the current step."""
        took = now - self._asked_at
        if took > self._lease / 2:
            self._patient_until = max(self._patient_until, now + AFTER_SLOW_FOLLOWERS_SECONDS)
        patience = max(PATIENCE_SECONDS, 2 * self._lease)
        if not self._is_probing:
            if majority >= self._awaited:
                self.due_at = now + (patience if now < self._patient_until and not is_full else self._lease)
        elif self._probes < _PROBES:
            if majority >= self._probe_index:
                self.due_at = now + min(took, patience)  # after a hang of all disks, this one may be the last to return
        elif best >= self._probe_index:
            self.due_at = now


def _ends_with_probe(log: RaftLog) -> bool:
    """Return whether the previous leader has handed over because of a slow disk."""
    if log.last <= log.commit:
        return False
    (entry,) = log.entries(log.last, 1, 0)
    return entry.type == EntryType.BARRIER and entry.data == PROBE
