"""
Linearizable reads without a log entry (Raft 8; dissertation 6.4).

A B{read barrier} records the commit index and waits until a majority has replied to a message that was sent later. This
confirms that the server was still the leader when the read arrived. Every message has a number, its I{round}, and a
reply confirms every read that arrived before its round started. So one round of heartbeats serves all waiting reads.

A B{lease} needs no message. While a majority has replied to something sent less than C{Timing.lease} ago, none of these
servers has voted for another leader: each refuses votes for longer than that after contact with its leader. The lease
relies on clocks that run at about the same rate on all servers; the barrier does not.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque

#: The precision of the recorded send times. A round counts as sent at the start of its 10 ms, so a lease may end 10 ms
#: early. At 10,000 messages a second the table has hundreds of rows instead of tens of thousands.
ROUND_SECONDS = 0.01


class Rounds:
    """Numbers the messages of a leader, increasing over the life of the process, and records when each was sent."""

    def __init__(self) -> None:
        self.next = 1
        self._numbers: list[int] = []
        self._times: list[float] = []

    def start(self, now: float, keep: float) -> int:
        """
        Start a round: return the number for a message sent now, and remember its time.

        @param keep: times older than this many seconds are no longer needed.
        """
        times = self._times
        if not times or now - times[-1] >= ROUND_SECONDS:
            stale_count = bisect_right(times, now - keep) - 1
            if stale_count > 256:
                del times[:stale_count], self._numbers[:stale_count]
            times.append(now)
            self._numbers.append(self.next)
        number = self.next
        self.next = number + 1
        return number

    def sent_at(self, number: int) -> float | None:
        """About when this round was sent, never too late; None if that is too long ago, or if it was never sent."""
        position = bisect_right(self._numbers, number) - 1
        if position < 0 or number >= self.next:
            return None
        return self._times[position]


class Reads:
    """The reads that wait until leadership is confirmed."""

    def __init__(self) -> None:
        self._new: list[tuple[int, int]] = []
        self._in_round: deque[tuple[int, list[tuple[int, int]]]] = deque()

    def add(self, ticket: int, index: int) -> None:
        """Add a read that must see everything up to C{index}."""
        self._new.append((ticket, index))

    @property
    def in_round(self) -> bool:
        """Whether reads wait for a round that has started."""
        return bool(self._in_round)

    def wants_round(self) -> bool:
        """
        Whether to start a round of heartbeats: reads wait, and no round is running. Reads that arrive during a round
        wait for the next one, so there is only one round at a time.
        """
        return bool(self._new) and not self._in_round

    def start_round(self, number: int) -> None:
        """Messages from this round on confirm all reads that wait now."""
        if self._new:
            self._in_round.append((number, self._new))
            self._new = []

    def confirmed(self, number: int, commit: int) -> list[tuple[int, int]]:
        """
        Release the waiting reads after a majority has replied to round C{number} or a later one.

        @return: the (ticket, index) pairs that may be served. A read whose index is not committed yet continues to
            wait.
        """
        ready: list[tuple[int, int]] = []
        while self._in_round and self._in_round[0][0] <= number and self._in_round[0][1][0][1] <= commit:
            for ticket, index in self._in_round.popleft()[1]:
                ready.append((ticket, index))
        return ready

    def take_all(self) -> list[int]:
        """Remove and return every waiting ticket, to fail the reads."""
        tickets = [ticket for _, batch in self._in_round for ticket, _ in batch]
        tickets += [ticket for ticket, _ in self._new]
        self._in_round.clear()
        self._new.clear()
        return tickets
