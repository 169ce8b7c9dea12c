"""An in-memory disk with faults, and workers that a test controls."""

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred, fail, succeed

from txconsul.testing.fake_disk import Crashed, FakeDisk

__all__ = ["Crashed", "Direct", "FakeDisk", "Stepped"]


class Stepped:
    """A worker that runs one job at each L{step}."""

    def __init__(self) -> None:
        self.waiting: list[tuple[Callable[..., Any], tuple[Any, ...], Deferred[Any]]] = []
        self._closing: Deferred[None] | None = None

    def run(self, work: Callable[..., Any], *arguments: Any) -> Deferred[Any]:
        done: Deferred[Any] = Deferred()
        self.waiting.append((work, arguments, done))
        return done

    def close(self) -> Deferred[None]:
        if not self.waiting:
            return succeed(None)
        self._closing = Deferred()
        return self._closing

    def step(self) -> None:
        work, arguments, done = self.waiting.pop(0)
        try:
            result = work(*arguments)
        except Exception as error:
            done.errback(error)
        else:
            done.callback(result)
        if self._closing is not None and not self.waiting:
            closing, self._closing = self._closing, None
            closing.callback(None)

    def settle(self) -> None:
        while self.waiting:
            self.step()


class Direct:
    """Runs jobs immediately, and passes L{Crashed} through."""

    def run(self, work: Callable[..., Any], *arguments: Any) -> Deferred[Any]:
        try:
            return succeed(work(*arguments))
        except Exception as error:
            return fail(error)

    def close(self) -> Deferred[None]:
        return succeed(None)
