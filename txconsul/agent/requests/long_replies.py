"""
Decodes the long replies of servers in slices, and frees them in slices.

Python frees all rows of a list when its last reference goes: 50 ms for a catalog of 20,000 instances. So a reference to
each long list is kept here, and the list is emptied step by step when that is the only one.
"""

from __future__ import annotations

from sys import getrefcount

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.door.read_responses import T
from txconsul.driver import Alarm, TimeSlicer
from txconsul.steps import Steps

#: A shorter list is freed at once.
LONG_ROWS = 1000
#: Seconds between two checks for lists that are no longer used.
LOOK_SECONDS = 0.5
#: Rows that are freed in one step. A row may be a node with all its services.
_STEP_ROWS = 50


def _reference_counts(lists: list[list[object]]) -> list[int]:
    return [getrefcount(rows) for rows in lists]


#: What is counted for a list that has no other reference. It depends on the version of Python.
(_UNUSED,) = _reference_counts([[]])


class LongReplies:
    """Decodes the long RPC replies of one agent, and frees their rows, in time slices."""

    def __init__(self, clock: IReactorTime) -> None:
        self._slices = TimeSlicer(clock)
        #: Freeing does not wait behind decoding, or memory would grow under load.
        self._freeing = TimeSlicer(clock)
        self._alarm = Alarm(clock, self._free_unused_lists)
        self._lists: list[list[object]] = []
        self._is_stopped = False

    def decode(self, steps: Steps[T]) -> T | Deferred[T]:
        """
        Run the steps that decode a reply.

        @return: their result, or a Deferred of it.
        """
        reply = self._slices.result(steps)
        return reply.addCallback(self._track_long_list) if isinstance(reply, Deferred) else self._track_long_list(reply)

    def stop(self) -> None:
        """Release all tracked lists, and track no new ones."""
        self._is_stopped = True
        self._alarm.cancel()
        self._lists = []

    def _track_long_list(self, reply: T) -> T:
        rows = getattr(reply, "value", None)
        if type(rows) is list and len(rows) >= LONG_ROWS and not self._is_stopped:
            if not self._lists:
                self._alarm.start(LOOK_SECONDS)
            if not any(tracked is rows for tracked in self._lists):  # replies may share a cached result
                self._lists.append(rows)
        return reply

    def _free_unused_lists(self) -> None:
        counts = _reference_counts(self._lists)
        counted = [*zip(self._lists, counts, strict=True)]
        self._lists = [rows for rows, count in counted if count > _UNUSED]
        if self._lists:
            self._alarm.start(LOOK_SECONDS)
        self._freeing.run(_clear_in_steps([rows for rows, count in counted if count == _UNUSED]))


def _clear_in_steps(lists: list[list[object]]) -> Steps[None]:
    for rows in lists:
        while rows:
            del rows[-_STEP_ROWS:]
            yield
