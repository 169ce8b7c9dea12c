"""Timers of a pure core, ordered by time; timers for the same time keep the order in which they were set."""

from __future__ import annotations

import heapq
from collections.abc import Callable


class Alarms:
    """A heap of timers. They cannot be cancelled: the callback checks whether it is still needed."""

    __slots__ = ("_heap", "_set")

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Callable[[float], object]]] = []
        self._set = 0

    @property
    def next(self) -> float | None:
        """The time of the earliest timer, or None."""
        return self._heap[0][0] if self._heap else None

    def set(self, when: float, event: Callable[[float], object]) -> None:
        """Call C{event} with the current time when it is C{when}."""
        self._set += 1
        heapq.heappush(self._heap, (when, self._set, event))

    def ring(self, now: float) -> None:
        """Call the timers that are due, including timers that the callbacks set for now."""
        while self._heap and self._heap[0][0] <= now:
            heapq.heappop(self._heap)[2](now)
