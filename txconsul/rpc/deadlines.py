"""
Timeouts for many calls, with a single delayed call.

Nearly all calls end long before their timeout, so adding and removing one must be very cheap.
"""

from __future__ import annotations

import typing
from heapq import heapify, heappop, heappush
from itertools import count

from twisted.internet.interfaces import IReactorTime

from txconsul.system.scheduling.alarm import Alarm

#: Maximum number of entries for finished calls, in addition to the number of pending calls.
_SPENT_MAX = 64


class Timed(typing.Protocol):
    """An object with a timeout."""

    @property
    def over(self) -> bool:
        """Whether the timeout does not matter any more."""

    def on_timeout(self) -> float | None:
        """Called when the timeout has expired. It may return the seconds of another one."""


class CallDeadlines:
    """Calls C{on_timeout} of the objects whose timeout has expired."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._heap: list[tuple[float, int, Timed]] = []
        self._number = count()
        self._alarm = Alarm(clock, self._expire)
        self._room = _SPENT_MAX

    def add(self, timed: Timed, seconds: float) -> None:
        """Call C{timed.on_timeout} after this many seconds, if it is not over by then."""
        heap = self._heap
        new_entry = (self._clock.seconds() + seconds, next(self._number), timed)
        heappush(heap, new_entry)
        if heap[0] is new_entry:
            self._alarm.set(new_entry[0])
        if len(heap) > self._room:
            heap[:] = [entry for entry in heap if not entry[2].over]
            heapify(heap)
            self._room = 2 * len(heap) + _SPENT_MAX

    def stop(self) -> None:
        """Cancel all timeouts."""
        self._heap.clear()
        self._alarm.cancel()

    def _expire(self) -> None:
        now = self._clock.seconds()
        heap = self._heap
        expired: list[Timed] = []
        while heap and (heap[0][0] <= now or heap[0][2].over):
            timed = heappop(heap)[2]
            if not timed.over:
                expired.append(timed)
        self._alarm.set(heap[0][0] if heap else None)
        for timed in expired:
            if (extension_seconds := timed.on_timeout()) and not timed.over:
                self.add(timed, extension_seconds)
