"""A clock for deadlines that other hosts count too, such as that of a lock."""

import sys
import time


def seconds_with_sleep() -> float:
    """Return the time of a clock that is never set back, and also advances while the machine sleeps."""
    if sys.platform != "win32" and hasattr(time, "clock_gettime"):
        # time.monotonic stops on Linux and macOS. CLOCK_MONOTONIC stops only on Linux, which has CLOCK_BOOTTIME.
        return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
    return time.monotonic()
