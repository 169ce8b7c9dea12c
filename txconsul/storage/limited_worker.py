"""Limit the disk work that requests can queue, so that a hanging disk does not fill the memory."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.defer import Deferred, fail
from twisted.python.failure import Failure

from txconsul.errors import Unavailable
from txconsul.storage.disk_thread import Inline, Worker

#: The maximum number of unfinished tasks. More are refused.
TASKS_MAX = 1024


class LimitedWorker:
    """Passes tasks to a L{Worker}, which may have other users too."""

    def __init__(self, worker: Worker | None = None, tasks_max: int = TASKS_MAX, name: str = "the disk") -> None:
        """
        @param worker: None to work in the caller's thread.
        @param name: what tasks wait for, in the refusal.
        """
        self._tasks_max = tasks_max
        self._name = name
        self._worker = worker or Inline()
        self._unfinished = 0

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        """Like L{Worker.run}, but fail with L{Unavailable} at the limit. A cancelled task counts until it has run."""
        if self._unfinished >= self._tasks_max:
            return fail(Unavailable(f"too many requests are waiting for {self._name}"))
        result: Deferred[T] = Deferred()

        def on_done(outcome: T | Failure) -> None:
            self._unfinished -= 1
            result.callback(outcome)

        task = self._worker.run(work, *arguments)
        self._unfinished += 1
        task.addBoth(on_done)
        return result
