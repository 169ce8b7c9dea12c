"""Pauses between attempts that grow with each failure, and delays that keep agents from acting together."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from random import Random

#: More failures than this no longer change the pause, so that the power cannot overflow.
_EXPONENT_MAX = 64


class Backoff(NamedTuple):
    """
    Exponential backoff. It has no state, so it can be a constant; its user counts the consecutive failures.

    >>> [Backoff(1, 5).pause(failures) for failures in range(1, 6)]
    [1.0, 2.0, 4.0, 5, 5]

    @ivar first: seconds after the first failure.
    @ivar longest: the most seconds, before the jitter is added.
    @ivar factor: how much longer each pause is than the one before.
    @ivar jitter: up to this share of a pause is added at random, so that agents do not retry together.
    """

    first: float
    longest: float
    factor: float = 2.0
    jitter: float = 0.0

    def pause(self, failures: int, rng: Random | None = None) -> float:
        """
        Return the seconds to wait after so many consecutive failures. For less than one, it is the first pause.

        @param rng: needed for a jitter.
        """
        seconds = min(self.first * self.factor ** min(max(failures - 1, 0), _EXPONENT_MAX), self.longest)
        if self.jitter:
            assert rng is not None, "a jitter needs random numbers"
            seconds *= 1 + self.jitter * rng.random()
        return seconds


def spread_seconds(members: int) -> float:
    """
    Return the seconds over which the agents of a pool spread what they all do after one event, such as an election.

    >>> spread_seconds(0), spread_seconds(5000)
    (3.0, 53.0)
    """
    return 3.0 + members / 100
