"""
Results for Twisted's and asyncio's coroutines alike.

Methods of the client are coroutines that Twisted runs. What they return is a L{Result}: a Deferred which an asyncio
task can await too. So each method exists once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Generator
from functools import wraps
from typing import Any, ParamSpec, Protocol, TypeVar

from twisted.internet.defer import Deferred

T = TypeVar("T")
P = ParamSpec("P")


def running_loop() -> asyncio.AbstractEventLoop | None:
    """The asyncio loop that runs in this thread."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _current_task() -> asyncio.Task[object] | None:
    return None if running_loop() is None else asyncio.current_task()


class Result(Deferred[T]):
    """
    A Deferred that can be awaited in coroutines of Twisted and of asyncio.

    It has the methods of a coroutine, since C{asyncio.create_task} accepts nothing else.
    """

    _steps: Generator[object, object, T] | None = None

    def __await__(self) -> Generator[Any, Any, T]:
        if _current_task() is not None:
            return self._await_in_task()
        return Deferred.__iter__(_chain(self))  # older releases of Twisted would run this object as a coroutine

    def send(self, value: object) -> Any:
        if self._steps is None:
            self._steps = self.__await__()
        return self._steps.send(value)

    def __next__(self) -> Any:
        """The same as C{send(None)}. Older releases of Twisted inherit another implementation."""
        return self.send(None)

    def throw(self, *error: Any) -> Any:
        if self._steps is None:
            self._steps = self.__await__()
        return self._steps.throw(*error)

    def close(self) -> None:
        if self._steps is not None:
            self._steps.close()

    def _await_in_task(self) -> Generator[object, object, T]:
        future = self.asFuture(asyncio.get_running_loop())
        for awaited in future.__await__():
            if (yield awaited) is awaited:
                # A task has called a Twisted coroutine. Twisted returns at once what is not a Deferred.
                return (yield from Deferred.fromFuture(future))
        return future.result()


def _chain(inner: Deferred[T], outer: Deferred[None] | None = None) -> Deferred[T]:
    """
    Let a Deferred have the result of another one. Cancelling it cancels the other one, and waits for what that does
    then.
    """
    outer = Deferred() if outer is None else outer
    outer.callback(None)
    return outer.addCallback(lambda _: inner)


def starts(function: Callable[P, Coroutine[Deferred[object], object, T]]) -> Callable[P, Result[T]]:
    """A decorator: each call of the coroutine function starts it at once, and returns a L{Result}."""

    @wraps(function)
    def start(*args: P.args, **kwargs: P.kwargs) -> Result[T]:
        return _chain(Deferred.fromCoroutine(function(*args, **kwargs)), Result())  # type: ignore[return-value]

    return start


# ---- cancelling a running coroutine ----


class Body(Protocol):
    """The coroutine that runs a C{with} block."""

    def cancel(self) -> None:
        """Cancel what the coroutine awaits."""

    def finish(self) -> bool:
        """
        The block has ended, after L{cancel}.

        @return: whether the coroutine was also cancelled by others.
        """


class _TaskBody:
    """A task of asyncio. As with C{asyncio.timeout}, our own cancellation ends at the end of the block."""

    def __init__(self, task: asyncio.Task[object]) -> None:
        self._task = task
        self._before = task.cancelling()

    def cancel(self) -> None:
        self._task.cancel()

    def finish(self) -> bool:
        return self._task.uncancel() > self._before


class _CoroutineStatus(Protocol):
    """Twisted's state of a running coroutine."""

    waitingOn: Deferred[object]


class _TwistedBody:
    """A coroutine that Twisted runs."""

    def __init__(self, status: _CoroutineStatus) -> None:
        self._status = status

    def cancel(self) -> None:
        self._status.waitingOn.cancel()

    def finish(self) -> bool:
        return False


class _Driver(Deferred[None]):
    """
    Finds out what runs the coroutine that awaits it: Twisted adds a callback, with its state of the coroutine.

    Twisted has no public way to cancel a coroutine from inside, as asyncio has with C{current_task}.
    """

    status: _CoroutineStatus | None = None

    def addBoth(self, callback: Any, *args: Any, **kwargs: Any) -> Any:
        self.status = next((item for item in args if hasattr(item, "waitingOn")), None)
        return super().addBoth(callback, *args, **kwargs)


class _CurrentBody:
    def __await__(self) -> Generator[object, object, Body]:
        task = _current_task()
        if task is not None:
            future = asyncio.get_running_loop().create_future()
            future.get_loop().call_soon(future.set_result, None)
            if (yield from _is_run_by_task(future)):
                return _TaskBody(task)
        driver = _Driver()
        driver.callback(None)
        yield driver
        if driver.status is None:
            raise RuntimeError("only coroutines that Twisted or asyncio runs can use this with `async with`")
        return _TwistedBody(driver.status)


def _is_run_by_task(future: asyncio.Future[None]) -> Generator[object, object, bool]:
    """Await a future, and return whether an asyncio task, not Twisted, runs the calling coroutine."""
    for awaited in future.__await__():
        if (yield awaited) is awaited:
            return False
    return True


def current_body() -> _CurrentBody:
    """Await this for the L{Body} of the awaiting coroutine."""
    return _CurrentBody()
