"""Waiting for what other processes, or our own nodes in this process, do in their own time."""

import asyncio
import os
import time
from collections.abc import Callable, Iterator

from twisted.internet import reactor
from twisted.internet.defer import maybeDeferred
from twisted.internet.task import deferLater
from twisted.python.threadable import isInIOThread

#: Nothing takes this long on a working machine, however busy it is.
DEADLINE_SECONDS = float(os.environ.get("TXCONSUL_TEST_DEADLINE", "120"))
#: How often a program that cannot be waited for is asked.
ASK_AGAIN_SECONDS = 0.1
try:
    #: Nanoseconds of the main thread: it ran, and it waited for a processor.
    _SCHEDULING = os.open("/proc/self/schedstat", os.O_RDONLY)
except OSError:  # this kernel does not count them
    _SCHEDULING = None


def pauses() -> Iterator[float]:
    """Yield the seconds between two looks at another process. They grow, so that a long wait costs little CPU time."""
    pause = 0.04
    while True:
        yield pause
        pause = min(pause * 1.25, 0.7)


async def eventually(
    condition: Callable[[], object],
    complaint: Callable[[], str] = lambda: "it did not happen",
    pause: float = 0.01,
) -> None:
    """
    Wait until a condition is true. Meanwhile the reactor runs, so that our own nodes in it do their work.

    @param condition: returns whether it is true, or a Deferred or coroutine of that.
    @param complaint: the text of the error if it does not become true.
    @param pause: seconds between two calls.
    """
    end = time.monotonic() + DEADLINE_SECONDS
    while not (await maybeDeferred(condition)):
        if time.monotonic() > end:
            raise AssertionError(f"after {DEADLINE_SECONDS:g} s: {complaint()}")
        await deferLater(reactor, pause)


async def eventually_in_asyncio(condition: Callable[[], object]) -> None:
    """Wait until a condition is true, while the event loop of asyncio runs."""
    async with asyncio.timeout(DEADLINE_SECONDS):
        while not condition():
            await asyncio.sleep(0.01)


def working_seconds() -> float:
    """
    The time without that in which the main thread waited for a processor. With it as C{reactor.seconds}, nodes in one
    process do not take each other for failed when the machine is busy.
    """
    waited = int(os.pread(_SCHEDULING, 100, 0).split()[1]) if _SCHEDULING is not None else 0
    return time.time() - waited / 1e9


def may_block() -> None:
    """
    Called by everything that blocks its thread until another process has done something.

    @raise AssertionError: the reactor runs in this thread. Our own nodes in it could not answer, and would be taken for
        failed.
    """
    assert not (reactor.running and isInIOThread()), "this blocks the reactor: call it by deferToThread"
