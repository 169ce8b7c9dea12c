"""Signals that arrive before an agent can handle them, and the time limit of its exit. This module loads quickly."""

from __future__ import annotations

import os
import signal
from contextlib import suppress

_held: set[int] = set()


def hold_signals() -> None:
    """
    Keep SIGHUP and SIGUSR1 until L{raise_held_signals}. By default they would end the process.

    Let SIGTERM end the first process of a container like any other. Without a handler, the kernel would drop it.
    """
    with suppress(ValueError):  # this is not the main thread
        for number in (signal.SIGHUP, signal.SIGUSR1):
            signal.signal(number, lambda number, frame: _held.add(number))
        if os.getpid() == 1:
            signal.signal(signal.SIGTERM, lambda number, frame: os._exit(128 + number))


def raise_held_signals() -> None:
    """Pass the signals that were kept to their present handlers."""
    for number in sorted(_held):
        signal.raise_signal(number)
    _held.clear()


def exit_within(seconds: int) -> None:
    """End the process with status 1 after some seconds, also if it then waits for a thread."""
    signal.signal(signal.SIGALRM, lambda number, frame: os._exit(1))
    signal.alarm(seconds)
