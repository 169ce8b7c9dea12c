"""
Tasks, timeouts and streams for the client's coroutines, without Twisted and asyncio, which take long to import.

All of this is used by one thread, that of its L{Runtime}. Others call L{Runtime.submit}.
"""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from typing import Any

from txconsul.client.errors import ClientError
from txconsul.net.http_client.errors import TransportFailed

Function = Callable[[], object]

_log = logging.getLogger(__name__)


class TaskCancelled(BaseException):
    """Raised where a cancelled task awaits."""


class Runtime(ABC):
    """
    Runs tasks, one step at a time.

    @ivar current: the task that runs now.
    """

    def __init__(self) -> None:
        self.current: Task[Any] | None = None
        self._ready: deque[Function] = deque()

    @abstractmethod
    def submit(self, function: Function) -> None:
        """Call a function in the runtime. This is the only way in."""

    @property
    @abstractmethod
    def is_inside(self) -> bool:
        """Whether the runtime runs the code that asks."""

    @abstractmethod
    def seconds(self) -> float:
        """The time of a clock that is never set back. All threads may ask."""

    @abstractmethod
    def call_later(self, seconds: float, function: Function) -> Function:
        """@return: a function that cancels the call, unless it is over."""

    def call_outside(self, function: Function) -> bool:
        """Call a user's function, if users share the runtime's event loop. @return: whether they do."""
        return False

    def call_soon(self, function: Function) -> None:
        """Call a function after the current step."""
        self._ready.append(function)

    def _run_ready(self) -> None:
        while self._ready:
            try:
                self._ready.popleft()()
            except Exception:
                _log.exception("unexpected error in the client")

    def spawn[T](self, coroutine: Coroutine[Any, Any, T]) -> Task[T]:
        """Start a task. It runs at once, up to its first wait."""
        return Task(self, coroutine)

    async def sleep(self, seconds: float) -> None:
        """Wait for some seconds."""
        elapsed = Future[None](self)
        cancel_timer = self.call_later(seconds, lambda: elapsed.set_result(None))
        try:
            await elapsed
        finally:
            cancel_timer()

    def timeout(self, seconds: float | None) -> Scope:
        """For C{with}: cancel the block after some seconds, and raise C{TimeoutError}. None means never."""
        return Scope(self, seconds)


class Future[T]:
    """A result that comes later. Only the first one counts. Cancelling a task that awaits it does not change it."""

    _value: T

    def __init__(self, runtime: Runtime) -> None:
        self.is_done = False
        self.error: BaseException | None = None
        self.runtime = runtime
        self._callbacks: list[Function] = []

    def set_result(self, value: T) -> None:
        """End with a value."""
        if not self.is_done:
            self._value = value
            self._finish()

    def set_error(self, error: BaseException) -> None:
        """End with an error."""
        if not self.is_done:
            self.error = error
            self._finish()

    def _finish(self) -> None:
        self.is_done = True
        while self._callbacks:
            self.runtime.call_soon(self._callbacks.pop(0))

    def add_callback(self, function: Function) -> None:
        """Call a function when there is a result."""
        self._callbacks.append(function)
        if self.is_done:
            self._finish()

    def result(self) -> T:
        """Return the value, or raise the error."""
        if self.error is not None:
            raise self.error
        return self._value

    def __await__(self) -> Generator[Future[T], None, T]:
        if not self.is_done:
            yield self
        return self.result()

    async def wait(self) -> None:
        """Wait for the end, and ignore a L{ClientError}."""
        with suppress(ClientError):
            await self


class Task[T](Future[T]):
    """
    A running coroutine. It can await only L{Future}s.

    @ivar undo: functions to call if it succeeds, but its caller has been cancelled and never gets the result.
    """

    def __init__(self, runtime: Runtime, coroutine: Coroutine[Any, Any, T]) -> None:
        super().__init__(runtime)
        self.undo: list[Function] = []
        self._coroutine = coroutine
        self._awaited: Future[object] | None = None
        self._cancellations: list[TaskCancelled] = []
        self._is_background = runtime.current is not None
        self._step()

    def cancel(self, cancellation: TaskCancelled | None = None) -> None:
        """Raise L{TaskCancelled} where the task awaits."""
        if self.is_done:
            return
        self._cancellations.append(cancellation or TaskCancelled())
        if self._awaited is not None and not self._awaited.is_done:  # else its next step is due anyway
            self._awaited._callbacks.remove(self._step)
            self._awaited = None
            self.runtime.call_soon(self._step)

    def _step(self) -> None:
        if getattr(self._coroutine, "cr_frame", True) is None:
            return  # the garbage collector has closed it, with a simulation that has ended
        runtime, self._awaited = self.runtime, None
        outer_task, runtime.current = runtime.current, self
        try:
            coroutine = self._coroutine
            awaited = coroutine.throw(self._cancellations.pop(0)) if self._cancellations else coroutine.send(None)
            while self._cancellations:
                awaited = coroutine.throw(self._cancellations.pop(0))
        except StopIteration as stop:
            self.set_result(stop.value)
        except (Exception, TaskCancelled) as error:
            if self._is_background and not self._callbacks and not isinstance(error, ClientError | TaskCancelled):
                _log.exception("unexpected error in a task of the client")
            self.set_error(error)
        else:
            self._awaited = awaited
            awaited.add_callback(self._step)
        finally:
            runtime.current = outer_task


class Scope:
    """A C{with} block of a task that others can end with an error."""

    def __init__(self, runtime: Runtime, seconds: float | None = None) -> None:
        """@param seconds: after which it ends with C{TimeoutError}."""
        self._task = runtime.current
        self._cancellation: TaskCancelled | None = None
        self._stop_timer = None if seconds is None else runtime.call_later(seconds, lambda: self.fail(TimeoutError()))

    @property
    def is_in_current_task(self) -> bool:
        """Whether the task that asks is inside the block."""
        return self._task is not None and self._task is self._task.runtime.current

    def fail(self, error: Exception) -> None:
        """Cancel the block, unless it is over, and raise the error at its end."""
        if self._task is not None and self._cancellation is None:
            self._cancellation = TaskCancelled(error)
            self._task.cancel(self._cancellation)

    def __enter__(self) -> Scope:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        task, self._task = self._task, None
        if self._stop_timer is not None:
            self._stop_timer()
            self._stop_timer = None
        if task is not None and self._cancellation in task._cancellations:
            task._cancellations.remove(self._cancellation)
        if isinstance(error, TaskCancelled) and error is self._cancellation:
            raise error.args[0] from None


class Limit:
    """For C{async with}: lets some tasks in at a time, in the order in which they came."""

    def __init__(self, runtime: Runtime, size: int) -> None:
        self._runtime = runtime
        self._free = size
        self._waiting: deque[Future[None]] = deque()

    @property
    def is_full(self) -> bool:
        """Whether the next task has to wait."""
        return not self._free

    async def acquire(self) -> None:
        """Wait for a free place, and take it."""
        if self._free:
            self._free -= 1
            return
        turn = Future[None](self._runtime)
        self._waiting.append(turn)
        try:
            await turn
        except TaskCancelled:
            if turn.is_done:
                self.release()
            else:
                self._waiting.remove(turn)
            raise

    async def __aenter__(self) -> None:
        await self.acquire()

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        self.release()

    def release(self) -> None:
        """Give a place to the next task."""
        if self._waiting:
            self._waiting.popleft().set_result(None)
        else:
            self._free += 1


class AgentStream(ABC):
    """A connection to an agent."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._received: list[bytes] = []
        self._end = ""
        self._readable: Future[None] | None = None

    @abstractmethod
    def write(self, data: bytes) -> None:
        """Send data, now or later."""

    @abstractmethod
    def close(self) -> None:
        """Close the connection, unless it is closed."""

    @abstractmethod
    def abort(self) -> None:
        """Reset the connection. After L{close}, an agent would keep it for a while, to send a response."""

    @property
    def is_idle(self) -> bool:
        """Whether it is open, and has nothing to read."""
        return not self._end and not self._received

    async def read(self) -> bytes:
        """
        Wait for data. The result is empty if the agent has closed the connection.

        @raise TransportFailed: the connection is lost in another way.
        """
        if self.is_idle:
            self._readable = Future(self._runtime)
            await self._readable
        if not self._received and self._end != "EOF":
            raise TransportFailed(self._end)
        received, self._received = self._received, []
        return b"".join(received)

    def data_received(self, data: bytes) -> None:
        """Called by the runtime."""
        self._received.append(data)
        if self._readable is not None:
            self._readable.set_result(None)

    def connection_lost(self, cause: str) -> None:
        """Called by the runtime."""
        self._end = self._end or cause
        if self._readable is not None:
            self._readable.set_result(None)
