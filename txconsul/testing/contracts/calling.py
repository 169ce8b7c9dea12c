"""Calls plugins as agents do, also in tests that run no reactor."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from twisted.internet.defer import Deferred, execute
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from txconsul.providers.plugin_calls import PluginCaller


def call_now(owner: object, method: str, *arguments: object) -> None:
    """Call a method that agents do not wait for. It must not be a coroutine."""
    PluginCaller("the plugin", owner, expected=(Exception,)).call(owner, method, *arguments)


def call_in_thread[T](work: Callable[..., T], *arguments: object) -> T:
    """Call a function in a new thread, and wait for its result."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work, *arguments).result()


class SimulatedTimeWorker:
    """A worker with one real thread. A task runs in the clock's next turn, and takes no simulated time."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock, self._thread = clock, ThreadPoolExecutor(1)

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        return deferLater(self._clock, 0, lambda: self._thread.submit(work, *arguments).result())

    def close(self) -> Deferred[None]:
        return execute(self._thread.shutdown)
