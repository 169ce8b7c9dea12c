"""A timer for which one thread waits, and which another one can move without waking it (timerfd_create(2))."""

from __future__ import annotations

import os
import struct
import sys
import threading
import time

from txconsul.system import IS_LINUX

try:
    import ctypes

    #: Calls of this library keep the interpreter's lock. Python has these functions itself from 3.13 on.
    _c_library = ctypes.PyDLL(None)
    _CAN_SET_TIMERS = sys.maxsize > 2**32  # with 32 bits, the size of a time varies
except ImportError:  # Python was built without libffi
    _CAN_SET_TIMERS = False


def _setting(seconds: float) -> bytes:
    """Return the C{itimerspec} of a timer that expires once; 0 stops it."""
    return struct.pack("llll", 0, 0, *divmod(round(seconds * 1e9), 10**9))


_NEVER, _NOW = _setting(0), _setting(1e-9)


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
        self._setting = _setting(seconds)
        self._descriptor = descriptor

    def start(self) -> None:
        _c_library.timerfd_settime(self._descriptor, 0, self._setting, None)

    def cancel(self) -> None:
        _c_library.timerfd_settime(self._descriptor, 0, _NEVER, None)

    def wait(self) -> None:
        os.read(self._descriptor, 8)

    def interrupt(self) -> None:
        _c_library.timerfd_settime(self._descriptor, 0, _NOW, None)

    def close(self) -> None:
        os.close(self._descriptor)


def open_thread_timer(seconds: float) -> ThreadTimer:
    """Return the best timer that this system has. It does not run yet."""
    descriptor = -1
    if sys.platform == "linux" and IS_LINUX and _CAN_SET_TIMERS:
        descriptor = _c_library.timerfd_create(time.CLOCK_MONOTONIC, os.O_CLOEXEC)
    return ThreadTimer(seconds) if descriptor < 0 else _LinuxTimer(seconds, descriptor)
