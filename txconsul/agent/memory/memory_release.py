"""
Return the free pages of the C heap to the system while the agent works.

glibc keeps them otherwise, so each new peak of long responses would raise the agent's size for good.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from math import inf

from twisted.logger import Logger

from txconsul.system.memory import release_free_memory

#: The least CPU time between two releases.
PAUSE_SECONDS = 0.25
#: Releases take at most this share of the CPU time.
CPU_SHARE = 0.005
#: A release visits all free blocks in one turn. Releases end when so many in a row have taken this long.
SLOW_SECONDS, SLOW_RELEASES_MAX = 0.015, 3

_log = Logger("txconsul.agent")


class MemoryRelease:
    """Releases free memory, unless the heap has so many free blocks that requests would wait."""

    def __init__(
        self, release: Callable[[], object] = release_free_memory, cpu_clock: Callable[[], float] = time.thread_time
    ) -> None:
        self._release = release
        self._cpu_clock = cpu_clock
        self._due = PAUSE_SECONDS
        self._slow = 0

    def on_work(self, cpu_seconds: float) -> None:
        """Release free memory if the reactor has worked enough. @param cpu_seconds: those of its thread so far."""
        if cpu_seconds < self._due:
            return
        started = self._cpu_clock()
        self._release()
        seconds = self._cpu_clock() - started
        self._due = cpu_seconds + max(PAUSE_SECONDS, seconds / CPU_SHARE)
        self._slow = self._slow + 1 if seconds > SLOW_SECONDS else 0
        if self._slow == SLOW_RELEASES_MAX:
            self._due = inf
            _log.info("From now on the agent keeps its free memory for reuse, because returning it delays requests")
