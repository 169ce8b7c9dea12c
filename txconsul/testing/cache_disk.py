"""The simulated disk on which a client agent stores its cache, with the thread that uses it."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.files import CacheDirectory
from txconsul.testing.fake_disk import Crashed, FakeDisk, FileBytes

_PATH = "/memory/cache"
#: A process that ends during a task has made up to so many of its system calls.
_CALLS_MAX = 8


class CacheDisk:
    """
    It is also the agent's L{Worker<txconsul.storage.disk_thread.Worker>} for these files.

    @ivar files: set its C{room} to 0 for a full disk. A power failure replaces it.
    @ivar seconds: the duration of each task.
    @ivar writes: the time and the name of each file that was replaced.
    @ivar blocking_calls: the system calls that were made outside the worker, and so in the reactor.
    """

    def __init__(self, seconds: float = 0.002) -> None:
        self.files = FakeDisk(os.path.dirname(_PATH))
        self.seconds = seconds
        self.writes: list[tuple[float, str]] = []
        self.blocking_calls: list[tuple[str, str]] = []
        self._clock: IReactorTime | None = None
        self._tasks: deque[tuple[Callable[[], Any], Deferred[Any]]] = deque()
        self._hangs = self._is_scheduled = self._is_working = False

    @property
    def contents(self) -> dict[str, bytes]:
        """The files by their names."""
        return {os.path.basename(path): bytes(content.shown) for path, content in self.files.names.items()}

    def overwrite(self, name: str, data: bytes) -> None:
        """Replace or add a file durably, as damage does."""
        path = os.path.join(_PATH, name)
        self.files.names[path] = self.files.durable_names[path] = FileBytes(data)

    @property
    def hangs(self) -> bool:
        """While this is set, no task ends."""
        return self._hangs

    @hangs.setter
    def hangs(self, hangs: bool) -> None:
        self._hangs = hangs
        self._schedule()

    def mount(self, clock: IReactorTime) -> CacheDirectory:
        """Return the directory for a new process."""
        self._clock = clock
        self.files.hook = self._on_call
        return CacheDirectory(_PATH, self.files, self)

    def interrupt(self, rng: Random, *, loses_power: bool) -> None:
        """The process has ended, perhaps during a task. A power failure loses any part of what had no sync."""
        if self._tasks and not self._hangs:
            self.files.crash_at(rng.randrange(_CALLS_MAX))
            with suppress(Crashed):
                self._tasks[0][0]()
        self._tasks.clear()
        self._clock, self._is_scheduled = None, False
        if loses_power:
            room, self.files = self.files.room, self.files.after_crash(rng)
            self.files.room = room

    def _on_call(self, operation: str, path: str) -> None:
        if not self._is_working:
            self.blocking_calls.append((operation, path))
        elif operation == "rename" and self._clock is not None:
            self.writes.append((self._clock.seconds(), os.path.basename(path)))

    # ---- the worker ----

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        """See L{txconsul.storage.disk_thread.Worker}."""
        done: Deferred[T] = Deferred()
        self._tasks.append((lambda: work(*arguments), done))
        self._schedule()
        return done

    def close(self) -> Deferred[None]:
        """See L{txconsul.storage.disk_thread.Worker}."""
        return self.run(lambda: None)

    def _schedule(self) -> None:
        if self._tasks and self._clock is not None and not (self._is_scheduled or self._hangs):
            self._is_scheduled = True
            self._clock.callLater(self.seconds, self._run_task)

    def _run_task(self) -> None:
        self._is_scheduled = False
        if self._hangs:
            return
        work, done = self._tasks.popleft()
        self._is_working = True
        result = maybeDeferred(work)
        self._is_working = False
        result.chainDeferred(done)
        self._schedule()
