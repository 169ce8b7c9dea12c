"""
Decodes the long replies of servers in slices, and frees them in slices.

Python frees all rows of a list when its last reference goes: 50 ms for a catalog of 20,000 instances. So the rows of a
long reply are in two lists. The readers get one, which is never changed. L{LongReplies} owns the other, and empties it
step by step when the first is gone.
"""

from __future__ import annotations

from weakref import ref

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.basics.steps import Steps
from txconsul.door.read_responses import ReadResponse
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.time_slices import TimeSlicer

#: A shorter list is freed at once.
LONG_ROWS = 1000
#: Seconds between two checks for lists that are no longer used.
LOOK_SECONDS = 0.5
#: Rows that are freed in one step. A row may be a node with all its services.
_STEP_ROWS = 50


class _SharedRows(list[object]):
    """The list that readers get. Unlike a plain list, it allows a weak reference."""

    __slots__ = ("__weakref__",)


class LongReplies:
    """Decodes the long RPC replies of one agent, and frees their rows, in time slices."""

    def __init__(self, clock: IReactorTime) -> None:
        self._slices = TimeSlicer(clock)
        #: Freeing does not wait behind decoding, or memory would grow under load.
        self._freeing = TimeSlicer(clock)
        self._alarm = Alarm(clock, self._free_unused_lists)
        #: For each long reply, the readers' list and the own copy.
        self._lists: list[tuple[ref[_SharedRows], list[object]]] = []
        self._is_stopped = False

    def decode[T](self, steps: Steps[T]) -> T | Deferred[T]:
        """
        Run the steps that decode a reply.

        @return: their result, or a Deferred of it.
        """
        return self._slices.result(self._decode_and_copy(steps))

    def stop(self) -> None:
        """Release all copies, and keep no new ones."""
        self._is_stopped = True
        self._alarm.cancel()
        self._lists = []

    def _decode_and_copy[T](self, steps: Steps[T]) -> Steps[T]:
        """Return the reply for the readers, and keep a copy of its list if that is long and has none yet."""
        reply = yield from steps
        if not isinstance(reply, ReadResponse):
            return reply
        rows = reply.value
        if type(rows) is not list or len(rows) < LONG_ROWS:
            return reply
        shared = _SharedRows(rows)
        if reply.view is not None:  # later replies get this list from the cache
            reply.view.value = shared
        yield  # each copy of a million rows takes 10 ms
        if not self._is_stopped:
            if not self._lists:
                self._alarm.start(LOOK_SECONDS)
            self._lists.append((ref(shared), rows.copy()))
        return replace(reply, value=shared)

    def _free_unused_lists(self) -> None:
        lists, self._lists, unused = self._lists, [], []
        for shared_ref, copy in lists:
            if shared_ref() is None:
                unused.append(copy)
            else:
                self._lists.append((shared_ref, copy))
        if self._lists:
            self._alarm.start(LOOK_SECONDS)
        self._freeing.run(_clear_in_steps(unused))


def _clear_in_steps(lists: list[list[object]]) -> Steps[None]:
    for rows in lists:
        while rows:
            del rows[-_STEP_ROWS:]
            yield
