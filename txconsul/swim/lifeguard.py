"""
Lifeguard: a member's own health, and how long another one stays suspect before it is declared dead.

A member that misses expected responses first suspects itself, and gives others more time. The timeout of a suspicion
starts long, and each independent confirmation from another member shortens it. So one slow member alone cannot have
others declared dead quickly. Source: Lifeguard, section IV; docs/internals/wire/gossip.md, section 4.
"""

from __future__ import annotations

from math import floor, log


class Awareness:
    """A score from 0 (healthy) to one less than the largest multiplier."""

    __slots__ = ("_worst", "score")

    def __init__(self, multiplier_max: int) -> None:
        """@param multiplier_max: 1 disables this: the score stays 0."""
        self._worst = multiplier_max - 1
        self.score = 0

    def change(self, by: int) -> None:
        """Add C{by}: below 0 for good signs, above 0 for bad ones."""
        self.score = min(max(self.score + by, 0), self._worst)

    def scale_timeout(self, timeout: float) -> float:
        """A timeout for other members, longer while this member is unhealthy."""
        return timeout * (self.score + 1)


def suspicion_timeout(confirmations: int, needed: int, minimum: float, maximum: float) -> float:
    """
    The timeout from the start of the suspicion, in seconds.

    @param confirmations: how many other members have confirmed it, without the first one.
    @param needed: how many confirmations lead to the shortest timeout; not 0.
    """
    share = log(confirmations + 1.0) / log(needed + 1.0)
    return max(minimum, floor(1000.0 * (maximum - share * (maximum - minimum))) / 1000.0)


class Suspicion:
    """
    The suspicion of one member.

    @ivar deadline: when it times out.
    @ivar confirmations: how many other members have confirmed it.
    """

    __slots__ = ("_accusers", "_maximum", "_minimum", "_needed", "_start", "confirmations", "deadline")

    def __init__(self, accuser: str, needed: int, minimum: float, maximum: float, now: float) -> None:
        """
        @param accuser: the member that reported it first. Its repetitions do not count as confirmations.
        @param needed: how many confirmations are possible; 0 in a pool that is too small for any.
        """
        self._accusers = {accuser}
        self._needed = needed
        self._minimum = minimum
        self._maximum = maximum
        self._start = now
        self.confirmations = 0
        self.deadline = now + (maximum if needed > 0 else minimum)

    @property
    def lacks_confirmations(self) -> bool:
        """Whether there are fewer confirmations than possible."""
        return self.confirmations < self._needed

    def confirm(self, accuser: str) -> bool:
        """
        Count a confirmation. This may move the deadline, even into the past.

        @return: whether it was new, and should be sent to others.
        """
        if self.confirmations >= self._needed or accuser in self._accusers:
            return False
        self._accusers.add(accuser)
        self.confirmations += 1
        self.deadline = self._start + suspicion_timeout(self.confirmations, self._needed, self._minimum, self._maximum)
        return True
