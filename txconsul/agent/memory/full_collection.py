"""
Frees the reference cycles that L{txconsul.agent.memory.garbage_collector} has frozen, such as those of libraries and
plugins.

A full collection visits every object in one turn. It is the one deliberate exception to the limit of 25 ms.
"""

from __future__ import annotations

import gc
import sys
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from weakref import WeakSet

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.memory.garbage_collector import failed_deferreds, freeze, release_failures
from txconsul.metrics.jobs import NoJob
from txconsul.providers.plugin_calls import is_built_in
from txconsul.system.memory import release_free_memory
from txconsul.system.processes import own_memory
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.timers import PeriodicService

#: The share by which the memory grows before a full collection.
GROWTH = 0.25
#: The least time between two automatic collections, and the time between two checks of the memory after that.
INTERVAL_SECONDS, CHECK_SECONDS = 3600.0, 60.0
#: The time between two collections for L{UnhandledErrors}.
UNHANDLED_SECONDS = 25.0

#: The number of objects and their bytes, by the name of their type.
Garbage = dict[str, list[int]]

_log = Logger("txconsul.agent")


def _collect_unfrozen() -> None:
    gc.collect()
    freeze()


def _collect_frozen() -> int:
    gc.unfreeze()
    count = gc.collect()
    gc.freeze()
    return count


def collect_fully() -> int:
    """Free all garbage, and return the number of its objects that were frozen."""
    _collect_unfrozen()
    return _collect_frozen()


def collect_by_type() -> Garbage:
    """
    Free all garbage, and return the frozen part by type. This takes twice as long as L{collect_fully}.

    Only objects that can refer to others are counted, so their strings and numbers are not.
    """
    _collect_unfrozen()
    flags, old_count = gc.get_debug(), len(gc.garbage)
    gc.set_debug(flags | gc.DEBUG_SAVEALL)
    try:
        _collect_frozen()
        return _count_by_type(gc.garbage[old_count:])
    finally:
        gc.set_debug(flags)
        del gc.garbage[old_count:]
        _collect_frozen()


def _count_by_type(objects: list[object]) -> Garbage:
    garbage: Garbage = defaultdict(lambda: [0, 0])
    for one in objects:
        totals = garbage[f"{type(one).__module__}.{type(one).__qualname__}"]
        totals[0] += 1
        totals[1] += sys.getsizeof(one, 0)
    return garbage


def _memory_sizes() -> tuple[int, int]:
    """
    Return the number of Python's memory blocks, and the resident bytes; 0 if these are unknown.

    Neither is enough alone. A large buffer is a single block. Freed small objects often leave their pages resident, so
    that each collection would raise the limit for the next.
    """
    resident = 0
    with suppress(OSError, ValueError):
        resident = own_memory()[0]
    return sys.getallocatedblocks(), resident


class UnhandledErrors(PeriodicService):
    """
    Collects the garbage that is not frozen at intervals. Twisted logs the unhandled error of a Deferred only when that
    is freed, and a quiet agent hardly collects by itself.

    A Deferred is never freed if a plugin keeps it, or if it is in a frozen cycle. So an error is also logged when it
    has been unhandled for a whole interval. Those of txconsul and Twisted, such as a lost connection, may wait longer.
    """

    jobs = NoJob("it works in memory, and cannot fail")

    def __init__(self, clock: IReactorTime) -> None:
        super().__init__(clock, UNHANDLED_SECONDS, "Cannot collect garbage", now=False)
        self._seen: WeakSet[object] = WeakSet()

    def _act(self) -> None:
        release_failures()
        gc.collect()
        seen_before, self._seen = self._seen, WeakSet()
        for debug_info, failure in failed_deferreds():
            if debug_info in seen_before:
                debug_info.failResult = None  # Twisted does not log it again, and a later errback still gets it
                _log.failure("Unhandled error in Deferred:", failure)
            elif not is_built_in(failure.value):
                self._seen.add(debug_info)


class FullCollections(Service):
    """Makes a full collection when the process has grown since the last one, or since its start."""

    jobs = NoJob("it works in memory, and cannot fail")

    def __init__(self, clock: IReactorTime, measure: Callable[[], tuple[int, int]] = _memory_sizes) -> None:
        self._clock = clock
        self._measure = measure
        self._alarm = Alarm(clock, self._check_growth)
        self._sizes = 0, 0

    def startService(self) -> None:
        super().startService()
        self._start_interval()

    def stopService(self) -> None:
        super().stopService()
        self._alarm.cancel()

    def _start_interval(self) -> None:
        self._sizes = self._measure()
        self._alarm.start(INTERVAL_SECONDS)

    def _check_growth(self) -> None:
        if all(now <= before * (1 + GROWTH) for now, before in zip(self._measure(), self._sizes, strict=True)):
            self._alarm.start(CHECK_SECONDS)
            return
        started = self._clock.seconds()
        count = collect_fully()
        release_free_memory()
        self._start_interval()
        _log.info(
            "Made a full garbage collection, because the memory has grown: freed_objects={count} pause={pause}ms",
            count=count,
            pause=round((self._clock.seconds() - started) * 1000),
        )
