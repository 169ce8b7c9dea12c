"""Runs blocking disk work: in a thread of its own or, in tests and tools, synchronously."""

from __future__ import annotations

import typing
from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread
from typing import Any
from weakref import WeakSet

from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger

#: Seconds between two attempts to start a thread.
RETRY_SECONDS = 1.0
#: A disk hangs if a thread has finished no task at so many checks in a row. A pause of the process counts as one check.
#: The end of a snapshot is one task of seven syncs, so a disk that needs over a second for each can seem to hang.
HANG_CHECKS, CHECK_SECONDS = 5, 2.0
#: How the names of the threads begin that compute or work elsewhere, so that a long task says nothing about the disk.
_NOT_WATCHED = ("signing", "destination", "configuration", "plugins", "discovery")

_log = Logger("txconsul.agent")


class Worker(typing.Protocol):
    """Runs one task after the other."""

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        """
        Run C{work(*arguments)} after all earlier tasks.

        @return: a Deferred firing, in the reactor's thread, with its result or its exception.
        """

    def close(self) -> Deferred[None]:
        """Accept no more tasks. The Deferred fires when all earlier ones are done."""


class HangWatch:
    """
    Logs that a thread's disk hangs, and that it works again: once for all threads. An idle thread has no timer.

    @ivar finished: the number of finished tasks. The thread counts them itself, since the reactor may be late.
    """

    _hanging: WeakSet[HangWatch] = WeakSet()

    def __init__(self, clock: IReactorTime, name: str) -> None:
        self.finished = 0
        self._clock = clock
        self._name = name
        self._added = 0
        self._timer: IDelayedCall | None = None

    def add_task(self) -> None:
        """Count a new task."""
        self._added += 1
        if self._timer is None and not self._name.startswith(_NOT_WATCHED):
            self._timer = self._clock.callLater(CHECK_SECONDS, self._check, self.finished, 1)

    def stop(self) -> None:
        """End the checks."""
        self._hanging.discard(self)
        if self._timer is not None and self._timer.active():
            self._timer.cancel()
        self._timer = None

    def _check(self, finished_before: int, checks: int) -> None:
        self._timer, finished, hanging = None, self.finished, self._hanging
        if finished > finished_before:
            checks = 0
            if self in hanging and len(hanging) == 1:
                _log.info("The disk responds again")
            hanging.discard(self)
        elif checks == HANG_CHECKS:
            if not hanging:
                _log.error(
                    "The disk hangs: an operation has not ended in {seconds:.0f} s: thread={name!r}",
                    seconds=checks * CHECK_SECONDS,
                    name=self._name,
                )
            hanging.add(self)
        if finished < self._added:
            self._timer = self._clock.callLater(CHECK_SECONDS, self._check, finished, checks + 1)


class DiskThread:
    """
    One thread for one store, started with the first task. Unlike in a thread pool, a commit never waits for other work.

    The thread is a daemon, so that a process can exit although its disk hangs. While the system refuses a new
    thread, the tasks wait as they do for a slow disk.
    """

    def __init__(self, reactor: Any, name: str) -> None:
        """
        @param reactor: an C{IReactorFromThreads} and C{IReactorTime}.
        @param name: shown by debuggers, and in the log.
        """
        self._reactor = reactor
        self._name = name
        self._queue: SimpleQueue[tuple[Callable[..., object], tuple[object, ...], Deferred[Any]] | None] = SimpleQueue()
        self._thread: Thread | None = None
        self._closed = False
        self._watch = HangWatch(reactor, name)

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        if self._closed:
            raise RuntimeError("the thread was closed")
        done: Deferred[T] = Deferred()
        if self._thread is None:
            self._start()
        self._watch.add_task()
        self._queue.put((work, arguments, done))
        return done

    def close(self) -> Deferred[None]:
        if self._closed or self._thread is None:
            self._closed = True
            return succeed(None)
        ended = self.run(lambda: None)
        self._closed = True
        self._watch.stop()
        self._queue.put(None)
        return ended.addCallback(lambda _: self._thread.join() if self._thread else None)

    def _start(self) -> None:
        is_first, self._thread = self._thread is None, Thread(target=self._serve, name=self._name, daemon=True)
        try:
            self._thread.start()
        except RuntimeError:
            if is_first:
                _log.error(
                    "Work waits, since no thread can start. Raise TasksMax or ulimit -u: {name}", name=self._name
                )
            self._reactor.callLater(RETRY_SECONDS, self._start)

    def _serve(self) -> None:
        take, call_in_reactor = self._queue.get, self._reactor.callFromThread
        while (task := take()) is not None:
            work, arguments, done = task
            try:
                result = work(*arguments)
            except BaseException as error:
                self._watch.finished += 1
                call_in_reactor(done.errback, error)
            else:
                self._watch.finished += 1
                call_in_reactor(done.callback, result)
            task = work = arguments = done = result = None  # type: ignore[assignment]


class Inline:
    """Runs tasks at once, in the caller's thread."""

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        return maybeDeferred(work, *arguments)

    def close(self) -> Deferred[None]:
        return succeed(None)
