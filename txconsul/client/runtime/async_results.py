"""Results for Twisted's and asyncio's coroutines alike, and the cancellation of both kinds from outside."""

from __future__ import annotations

import asyncio
import sys
import threading
import typing
from collections.abc import Coroutine, Generator
from contextlib import suppress
from typing import Any

from twisted.internet.defer import Deferred

from txconsul.client.runtime.call import ExternalTask
from txconsul.client.runtime.tasks import Function, Runtime


def running_loop() -> asyncio.AbstractEventLoop | None:
    """The asyncio loop that runs in this thread."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _current_task() -> asyncio.Task[object] | None:
    return None if running_loop() is None else asyncio.current_task()


def call_in_loop(runtime: Runtime, loop: asyncio.AbstractEventLoop | None, function: Function) -> None:
    """From the runtime, call a function in a user's event loop: that of asyncio, or with None, Twisted's reactor."""
    if runtime.call_outside(function):
        return
    if loop is not None:
        with suppress(RuntimeError):  # it has ended
            loop.call_soon_threadsafe(function)
    elif hasattr(reactor := sys.modules.get("twisted.internet.reactor"), "callFromThread"):
        reactor.callFromThread(function)  # type: ignore[union-attr]


class _AwaitableDeferred[T](Deferred[T], Coroutine[Any, Any, T]):
    """
    A Deferred that can be awaited in coroutines of Twisted and of asyncio.

    It has the methods of a coroutine, since C{asyncio.run} and C{asyncio.create_task} accept nothing else.
    """

    _steps: Generator[object, object, T] | None = None

    def __await__(self) -> Generator[Any, Any, T]:
        if _current_task() is not None:
            return self._await_in_task()
        return super().__await__()

    def send(self, value: object) -> Any:
        if self._steps is None:
            self._steps = self.__await__()
        return self._steps.send(value)

    def throw(self, *error: Any) -> Any:
        if self._steps is None:  # a task was cancelled before its first step
            self._steps = self.__await__()
            self._abandon()
        return self._steps.throw(*error)

    def close(self) -> None:
        if self._steps is not None:
            self._steps.close()

    def _abandon(self) -> None:
        self.cancel()
        self.addErrback(lambda _: None)

    def _await_in_task(self) -> Generator[object, object, T]:
        future = self.asFuture(asyncio.get_running_loop())
        try:
            for awaited in future.__await__():
                if (yield awaited) is awaited:
                    # A task has called a Twisted coroutine. Twisted returns at once what is not a Deferred.
                    return (yield from Deferred.fromFuture(future))
        except asyncio.CancelledError:  # also if the result has come, but the task has not seen it
            self._abandon()
            raise
        return future.result()


class AwaitableResult[T](_AwaitableDeferred[T]):
    """
    The result of a call, for coroutines of Twisted and of asyncio. It fires in the event loop that has made the call,
    or in the one that awaits it.
    """

    def __init__(self, call: ExternalTask[T]) -> None:
        super().__init__(lambda _: call.abandon())
        self._call = call
        self._loop = running_loop()
        self._firing = threading.RLock()
        call.start(self._on_done)

    def _on_done(self) -> None:
        loop = self._loop
        call_in_loop(self._call.runtime, loop, lambda: self._fire(loop))

    def _fire(self, loop: asyncio.AbstractEventLoop | None) -> None:
        with self._firing:
            if loop is not self._loop or self.called or not self._call.is_done or self._call.is_abandoned:
                return
            try:
                value = self._call.result()
            except Exception:
                self.errback()
            else:
                self.callback(value)

    def __await__(self) -> Generator[Any, Any, T]:
        with self._firing:
            self._loop = running_loop()
            self._fire(self._loop)
        return super().__await__()

    def _abandon(self) -> None:
        self._call.abandon()
        super()._abandon()


class ReactorResult[T](_AwaitableDeferred[T]):
    """The result of work in a reactor. A task can await it if the reactor uses the task's event loop."""

    def __init__(self, source: Deferred[T], reactor: object) -> None:
        """
        Pass on the result of another Deferred.

        @param source: is not cancelled with this Deferred.
        """
        super().__init__()
        self._reactor = reactor
        source.chainDeferred(self)

    def __await__(self) -> Generator[Any, Any, T]:
        if _current_task() is not None and running_loop() is not getattr(self._reactor, "_asyncioEventloop", None):
            self._abandon()
            raise RuntimeError(
                "the agent's reactor does not use this asyncio event loop: call"
                " twisted.internet.asyncioreactor.install(loop) before make_agent, and run that reactor"
            )
        return super().__await__()


# ---- cancelling a running coroutine ----


class BlockBody(typing.Protocol):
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


class _CoroutineStatus(typing.Protocol):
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
    def __await__(self) -> Generator[object, object, BlockBody]:
        task = _current_task()
        if task is not None:
            future = asyncio.get_running_loop().create_future()
            future.get_loop().call_soon(lambda: None if future.cancelled() else future.set_result(None))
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
    """Await this for the L{BlockBody} of the awaiting coroutine."""
    return _CurrentBody()
