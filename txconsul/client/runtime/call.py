"""The way of a user's call into the runtime, and of its result back."""

from __future__ import annotations

import sys
import threading
from collections.abc import Coroutine, Generator
from typing import Any

from txconsul.client.errors import ClientError
from txconsul.client.runtime.tasks import Function, Runtime, Task


class ExternalTask[T]:
    """
    A task that was started from outside its runtime.

    @ivar is_done: whether there is a L{result}.
    @ivar is_abandoned: whether the caller has given up.
    """

    _task: Task[T]

    def __init__(self, runtime: Runtime, coroutine: Coroutine[Any, Any, T]) -> None:
        self.runtime = runtime
        self.is_done = False
        self._coroutine = coroutine
        self.is_abandoned = False

    def start(self, on_done: Function) -> None:
        """@param on_done: called in the runtime."""

        def finish() -> None:
            self.is_done = True
            on_done()

        def spawn() -> None:
            self._task = self.runtime.spawn(self._coroutine)
            self._task.add_callback(finish)

        self.runtime.submit(spawn)

    def result(self) -> T:
        """Return the task's value, or raise its error."""
        return self._task.result()

    def abandon(self) -> None:
        """The caller will not take the result: cancel the task, or undo what it has done."""
        if not self.is_abandoned:
            self.is_abandoned = True
            self.runtime.submit(self._cancel)

    def _cancel(self) -> None:
        if hasattr(self, "_task"):  # a KeyboardInterrupt can come before the start
            self._task.cancel()
            self._task.add_callback(self._undo)

    def _undo(self) -> None:
        if self._task.error is None:
            for function in self._task.undo:
                function()


class BlockingCall[T](ExternalTask[T]):
    """A call for which a thread waits. Awaiting it blocks, so that a coroutine can serve both kinds of clients."""

    def __init__(self, runtime: Runtime, coroutine: Coroutine[Any, Any, T]) -> None:
        super().__init__(runtime, coroutine)
        self._running = threading.Lock()
        self._running.acquire()
        try:
            self.start(self._running.release)
        except BaseException:
            self.abandon()
            raise

    def wait(self) -> T:
        """Wait for the result. An exception of a signal handler, such as C{KeyboardInterrupt}, cancels the task."""
        if sys.is_finalizing() or self.runtime.is_inside:
            raise ClientError("the client cannot wait here: its thread does not run meanwhile")
        try:
            while not self._running.acquire(timeout=0.5):  # on Windows, no signal ends a wait
                pass
        except BaseException:
            self.abandon()
            raise
        return self.result()

    def __await__(self) -> Generator[None, None, T]:
        yield from ()
        return self.wait()


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that awaits only L{BlockingCall}s."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        value: T = stop.value
        return value
    coroutine.close()
    raise TypeError("the blocking client cannot wait for an event loop")
