"""Lets simulated threads log a hanging disk, as real ones do."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from twisted.internet.defer import Deferred

from txconsul.agent.server import stores
from txconsul.storage.disk_thread import HangWatch, Worker


@contextmanager
def watched_threads() -> Iterator[None]:
    """Give each thread of the mounted disks a L{HangWatch}."""
    new_thread = vars(stores)["DiskThread"]

    def new_watched(clock: Any, name: str) -> Worker:
        return _WatchedThread(new_thread(clock, name), HangWatch(clock, name))

    with patch.object(stores, "DiskThread", new_watched), patch.object(HangWatch, "_hanging", set()):
        yield


class _WatchedThread:
    def __init__(self, thread: Worker, watch: HangWatch) -> None:
        self._thread, self._watch = thread, watch

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        self._watch.add_task()
        return self._thread.run(work, *arguments).addBoth(self._count)

    def close(self) -> Deferred[None]:
        self._watch.stop()
        return self._thread.close()

    def _count(self, result: Any) -> Any:
        self._watch.finished += 1
        return result
