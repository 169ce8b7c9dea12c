"""Runs blocking disk work: in a thread of its own or, in tests and tools, synchronously."""

from __future__ import annotations

from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread
from typing import Any, Protocol, TypeVar

from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.interfaces import IReactorFromThreads

T = TypeVar("T")


class Worker(Protocol):
    """Runs one task after the other."""

    def run(self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        """
        Run C{work(*arguments)} after all earlier tasks.

        @return: a Deferred firing, in the reactor's thread, with its result or its exception.
        """

    def close(self) -> Deferred[None]:
        """Accept no more tasks. The Deferred fires when all earlier ones are done."""


class DiskThread:
    """
    One thread for one store, started with the first task. Unlike in a thread pool, a commit never waits for other work.

    The thread is a daemon, so that a process can exit although its disk hangs.
    """

    def __init__(self, reactor: IReactorFromThreads, name: str) -> None:
        """@param name: shown by debuggers."""
        self._reactor = reactor
        self._name = name
        self._queue: SimpleQueue[tuple[Callable[..., object], tuple[object, ...], Deferred[Any]] | None] = SimpleQueue()
        self._thread: Thread | None = None
        self._closed = False

    def run(self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        if self._closed:
            raise RuntimeError("the thread was closed")
        done: Deferred[T] = Deferred()
        if self._thread is None:
            self._thread = Thread(target=self._serve, name=self._name, daemon=True)
            self._thread.start()
        self._queue.put((work, arguments, done))
        return done

    def close(self) -> Deferred[None]:
        if self._closed or self._thread is None:
            self._closed = True
            return succeed(None)
        ended = self.run(lambda: None)
        self._closed = True
        self._queue.put(None)
        thread = self._thread

        def join(_: None) -> None:
            thread.join()

        return ended.addCallback(join)

    def _serve(self) -> None:
        take, call_back = self._queue.get, self._reactor.callFromThread
        while (task := take()) is not None:
            work, arguments, done = task
            try:
                result = work(*arguments)
            except BaseException as error:
                call_back(done.errback, error)
            else:
                call_back(done.callback, result)
            task = work = arguments = done = result = None  # type: ignore[assignment]


class Inline:
    """Runs tasks at once, in the caller's thread."""

    def run(self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        return maybeDeferred(work, *arguments)

    def close(self) -> Deferred[None]:
        return succeed(None)
