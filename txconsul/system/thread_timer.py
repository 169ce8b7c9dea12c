"""A timer for which one thread waits, and which another one can move without waking it (timerfd_create(2))."""

from __future__ import annotations

import os
import sys
import threading
import time
from contextlib import suppress

from txconsul.system import IS_LINUX


class ThreadTimer:
    """
    Expires no later than a fixed time after its last start.

    This class is for systems without such timers, where each wait simply ends after that time.
    """

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._interrupted = threading.Event()

    def start(self) -> None:
        """Let the time begin now, also if the timer runs already."""

    def cancel(self) -> None:
        """Stop the timer, if it runs."""

    def wait(self) -> None:
        """Block until the timer expires."""
        self._interrupted.wait(self._seconds)

    def interrupt(self) -> None:
        """End the present or the next wait at once, before the timer is closed."""
        self._interrupted.set()

    def close(self) -> None:
        """Free the timer. No thread may use it any more."""


class _LinuxTimer(ThreadTimer):
    def __init__(self, seconds: float, descriptor: int) -> None:
        self._seconds = seconds
        self._descriptor = descriptor

    def start(self) -> None:
        self._set(self._seconds)

    def cancel(self) -> None:
        self._set(0)

    def wait(self) -> None:
        os.read(self._descriptor, 8)

    def interrupt(self) -> None:
        self._set(1e-9)

    def close(self) -> None:
        os.close(self._descriptor)

    def _set(self, seconds: float) -> None:
        """Let the timer expire once, after a time; 0 stops it."""
        if sys.platform == "linux":
            os.timerfd_settime(self._descriptor, initial=seconds)


def open_thread_timer(seconds: float) -> ThreadTimer:
    """Return the best timer that this system has. It does not run yet."""
    if sys.platform == "linux" and IS_LINUX:
        with suppress(OSError):
            return _LinuxTimer(seconds, os.timerfd_create(time.CLOCK_MONOTONIC))
    return ThreadTimer(seconds)
