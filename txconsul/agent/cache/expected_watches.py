"""Delay evictions between a watch's response and its next request, which would otherwise need all instances again."""

from __future__ import annotations

from math import inf

from twisted.internet.interfaces import IReactorTime

from txconsul.basics.sized_cache import Budget
from txconsul.system.scheduling.alarm import Alarm

#: Seconds that a watch may take to read its response and to send its next request.
RETURN_SECONDS = 30.0


class ExpectedWatches:
    """Decides how long the data of watches stays beyond the budget."""

    def __init__(self, clock: IReactorTime, budget: Budget) -> None:
        self._clock = clock
        self._budget = budget
        self._alarm = Alarm(clock, self._trim)
        self._trim_at = inf

    def delay_eviction(self, watched_at: float) -> bool:
        """
        Return whether a watch may still send its next request. If so, the budget is applied again after that time.

        @param watched_at: when it got its response.
        """
        until = watched_at + RETURN_SECONDS
        if not self._budget.bytes_max or until <= self._clock.seconds():
            return False
        self._trim_at = min(self._trim_at, until)
        self._alarm.set(self._trim_at)
        return True

    def stop(self) -> None:
        """Cancel the timer."""
        self._alarm.cancel()

    def _trim(self) -> None:
        self._trim_at = inf
        self._budget.trim()
