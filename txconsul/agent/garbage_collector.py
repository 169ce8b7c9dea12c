"""
Settings of Python's garbage collector that avoid long pauses.

Nearly all our garbage has no reference cycles and is freed at once; a test counts what requests leave. But a full
collection visits every live object, and so the whole state: 0.2 s with a million keys.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable

#: The thresholds of C{gc.set_threshold}. With Python's default of 700, a server with 256 clients spends a quarter of
#: the CPU time of a write on collections.
THRESHOLDS = (10_000, 1, 1)
#: Memory blocks by which the process grows before its objects are frozen: three for each of 10,000 keys.
BLOCKS = 30_000
#: Rows written between two checks of the memory of the process.
ROWS = 10_000
#: Rows of long lists that are freed between two collections. Each has some objects that the collector counts.
FREED_ROWS = 1000


class GarbageCollector:
    """
    Freezes all live objects when the process has grown, so that the collector skips them. A frozen object is still
    freed when its last reference goes.

    A reference cycle that is frozen is never freed. So connections and errors, which end often, break their cycles.
    """

    def __init__(
        self,
        allocated: Callable[[], int] = sys.getallocatedblocks,
        freeze: Callable[[], object] = gc.freeze,
        collect: Callable[[int], object] = gc.collect,
    ) -> None:
        """
        @param allocated: returns the number of memory blocks of the process.
        @param freeze: excludes all live objects from collections.
        @param collect: collects a generation and the younger ones.
        """
        self._allocated = allocated
        self._freeze = freeze
        self._collect = collect
        self._before = allocated()
        self._rows = self._freed_rows = 0

    def wrote(self, rows: int) -> None:
        """
        Count rows written by the state store. The collector does not count them itself: they may be in a few long
        lists.
        """
        self._rows += rows
        if self._rows >= ROWS:
            self._check_growth()

    def freed(self, rows: int) -> None:
        """
        Count rows that were freed in bulk. Python's thresholds, and the growth of the process, count new objects minus
        freed ones. So while one long reply is freed, all objects of the next would wait for a single long collection.
        """
        self._freed_rows += rows
        if self._freed_rows >= FREED_ROWS:
            self._freed_rows = 0
            self._collect(1)
            self._freeze()
            self._before = self._allocated()

    def on_collection(self, phase: str, info: dict[str, int]) -> None:
        """A callback for C{gc.callbacks}."""
        if phase == "stop" and info["generation"]:
            self._check_growth()

    def _check_growth(self) -> None:
        self._rows = 0
        now = self._allocated()
        if now - self._before >= BLOCKS:
            self._freeze()
            self._before = now
        else:
            self._before = min(self._before, now)


def configure_collector(freezer: GarbageCollector) -> None:
    """Freeze the present objects, collect less often, and freeze again as the process grows."""
    gc.freeze()
    gc.set_threshold(*THRESHOLDS)
    gc.callbacks.append(freezer.on_collection)
    gc.enable()
