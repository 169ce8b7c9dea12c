"""
Settings of Python's garbage collector that avoid long pauses.

Nearly all our garbage has no reference cycles and is freed at once. But a full collection visits every live object, and
so the whole state: 0.2 s with a million keys.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from weakref import WeakValueDictionary

from twisted.internet import defer
from twisted.python.failure import Failure

from txconsul.errors import drop_frames
from txconsul.system.private_names import is_tested

#: The thresholds of C{gc.set_threshold}. With Python's defaults, a server with many concurrent writers collects
#: too often.
THRESHOLDS = (10_000, 1, 1)
#: Memory blocks by which the process grows before its objects are frozen: three for each of 10,000 keys.
BLOCKS = 30_000
#: Rows written between two checks of the memory of the process.
ROWS = 10_000
#: The CPU time between two counts of the objects that are not frozen, which take a millisecond each.
COUNT_CPU_SECONDS = 0.1
#: So many objects take about 5 ms to collect.
UNFROZEN_MAX = 15_000
#: Fewer objects are frozen when the counts add up to this, because counting them again and again takes time too.
COUNTED_MAX = 10 * UNFROZEN_MAX

#: The objects in which Deferreds keep their unhandled errors, by ID. The collector cannot list them once frozen.
_debug_infos: WeakValueDictionary[int, defer.DebugInfo] = WeakValueDictionary()


def freeze() -> None:
    """
    Exclude all live objects from collections.

    Failures lose their tracebacks first. Nearly each one that has passed a coroutine is in a reference cycle, often
    with a Deferred that was frozen while it waited.
    """
    release_failures()
    gc.freeze()


def _has_known_internals() -> bool:
    """Return whether Twisted is a tested release, with C{DebugInfo} and with frames that can be set."""
    frames = getattr(Failure, "frames", None)
    is_read_only = isinstance(frames, property) and frames.fset is None
    return is_tested("Twisted") and hasattr(getattr(defer, "DebugInfo", None), "failResult") and not is_read_only


def release_failures() -> None:
    """
    Replace the tracebacks of all failures that are not frozen by their text, which ends their reference cycles.
    Remember the Deferreds that have failed, for L{failed_deferreds}.

    With a Twisted that was not tested, only its public API is used, and no Deferred is remembered.
    """
    if not _has_known_internals():
        for referrer in gc.get_referrers(Failure):
            if type(referrer) is Failure:
                with suppress(AttributeError):  # another thread may be creating it
                    referrer.cleanFailure()
                    if isinstance(referrer.value, BaseException):
                        drop_frames(referrer.value)
        return
    for referrer in gc.get_referrers(Failure, defer.DebugInfo):
        if type(referrer) is defer.DebugInfo:
            _debug_infos[id(referrer)] = referrer
        elif type(referrer) is Failure and hasattr(referrer, "tb"):  # another thread may be creating it
            referrer.frames = referrer.frames  # reading the property converts the traceback
            drop_frames(referrer)


def failed_deferreds() -> Iterator[tuple[defer.DebugInfo, Failure]]:
    """Yield the errors that L{release_failures} has seen in Deferreds, and that no errback has handled since."""
    for reference in _debug_infos.valuerefs():
        if (info := reference()) is not None and info.failResult is not None:
            yield info, info.failResult


class GarbageCollector:
    """
    Freezes all live objects when the process has grown, so that the collector skips them. A frozen object is still
    freed when its last reference goes.

    Only L{txconsul.agent.memory.full_collection} frees a frozen reference cycle. So whatever ends breaks its cycles;
    C{tests.memory} checks that.
    """

    def __init__(
        self, allocated: Callable[[], int] = sys.getallocatedblocks, freeze: Callable[[], object] = freeze
    ) -> None:
        """
        @param allocated: returns the number of memory blocks of the process.
        @param freeze: excludes all live objects from collections.
        """
        self._allocated = allocated
        self._freeze = freeze
        self._before = allocated()
        self._rows = 0

    def wrote(self, rows: int) -> None:
        """
        Count rows written by the state store, or decoded from a long reply. The collector does not count them itself:
        they may be in a few long lists.
        """
        self._rows += rows
        if self._rows >= ROWS:
            self._check_growth()

    def on_collection(self, phase: str, info: dict[str, int]) -> None:
        """A callback for C{gc.callbacks}."""
        if phase == "stop" and info["generation"]:
            self._check_growth()

    def _check_growth(self) -> None:
        self._rows = 0
        block_count = self._allocated()
        if block_count - self._before >= BLOCKS:
            self._freeze()
            self._before = block_count
        else:
            self._before = min(self._before, block_count)


class PeriodicFreezer:
    """
    Collects and freezes objects when there are many that are not frozen, although the process does not grow.

    Python's thresholds count new objects minus freed ones. A full cache frees an object for each new one, and one long
    reply is freed while the next is decoded. All new objects would wait for a single collection of 130 ms.
    """

    def __init__(self) -> None:
        self._counted_at = 0.0
        self._counted = 0

    def on_work(self, cpu_seconds: float) -> None:
        """Count the objects if the reactor has worked enough. @param cpu_seconds: those of its thread so far."""
        if cpu_seconds - self._counted_at < COUNT_CPU_SECONDS:
            return
        self._counted_at = cpu_seconds
        unfrozen_count = len(gc.get_objects())
        self._counted += unfrozen_count
        if unfrozen_count > UNFROZEN_MAX or self._counted > COUNTED_MAX:
            self._counted = 0
            gc.collect()
            freeze()


def configure_collector(freezer: GarbageCollector) -> None:
    """Freeze the present objects, collect less often, and freeze again as the process grows."""
    freeze()
    gc.set_threshold(*THRESHOLDS)
    gc.callbacks.append(freezer.on_collection)
    gc.enable()
