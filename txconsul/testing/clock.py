"""
Virtual time: an L{IReactorTime} on a heap.

L{twisted.internet.task.Clock} sorts its calls at each C{callLater}, which a thousand simulated servers cannot
afford. Calls due at the same moment come in the order in which they were scheduled.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from heapq import heappop, heappush
from typing import Any

from twisted.internet import task
from twisted.internet.defer import Deferred
from twisted.internet.error import AlreadyCalled, AlreadyCancelled
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from zope.interface import implementer

#: Seconds for one step of a cooperative task. With 0, an endless task would stop the time.
_TASK_STEP_SECONDS = 0.0001


@implementer(IDelayedCall)
class _Call:
    """A scheduled call."""

    __slots__ = ("arguments", "called", "cancelled", "clock", "function", "keywords", "process", "time")

    def __init__(
        self,
        clock: SimulatedClock,
        process: ProcessClock | None,
        time: float,
        function: Callable[..., object],
        arguments: tuple[object, ...],
        keywords: dict[str, object],
    ) -> None:
        self.clock = clock
        self.process = process
        self.time = time
        self.function = function
        self.arguments = arguments
        self.keywords = keywords
        self.called = False
        self.cancelled = False

    def getTime(self) -> float:
        """See L{IDelayedCall.getTime}."""
        return self.time

    def active(self) -> bool:
        """See L{IDelayedCall.active}."""
        return not (self.called or self.cancelled)

    def cancel(self) -> None:
        """See L{IDelayedCall.cancel}."""
        self._check_active()
        self.cancelled = True
        self.function = _nothing
        self.arguments = ()
        self.keywords = {}

    def reset(self, secondsFromNow: float) -> None:
        """See L{IDelayedCall.reset}."""
        self._check_active()
        self.time = self.clock.now + secondsFromNow
        self.clock._push(self)

    def delay(self, secondsLater: float) -> None:
        """See L{IDelayedCall.delay}."""
        self._check_active()
        self.time += secondsLater
        self.clock._push(self)

    def _check_active(self) -> None:
        if self.called:
            raise AlreadyCalled()
        if self.cancelled:
            raise AlreadyCancelled()


def _nothing() -> None:
    """Replaces the function of a cancelled call."""


class _Cooperating:
    """
    Lets a clock replace Twisted's global cooperator during its calls. That one needs the real reactor, and sends the
    bodies of HTTP requests, for example.
    """

    def cooperate(self: Any, iterator: Iterator[Any]) -> Any:
        """Run an iterator in simulated time, and return its C{CooperativeTask}."""
        one_step_a_turn = task.Cooperator(lambda: lambda: True, partial(self.callLater, _TASK_STEP_SECONDS))
        return one_step_a_turn.cooperate(iterator)

    def coiterate(self, iterator: Iterator[Any]) -> Deferred[Any]:
        """Run an iterator in simulated time, and return a Deferred that fires at its end."""
        done: Deferred[Any] = self.cooperate(iterator).whenDone()
        return done


@implementer(IReactorTime)
class SimulatedClock(_Cooperating):
    """
    A clock that moves only when its methods are called.

    @ivar now: seconds.
    """

    def __init__(self, now: float = 0.0) -> None:
        self.now = now
        self._sequence = 0
        self._heap: list[tuple[float, int, _Call]] = []

    def seconds(self) -> float:
        """See L{IReactorTime.seconds}."""
        return self.now

    def callLater(self, delay: float, callable: Callable[..., object], *args: object, **kw: object) -> _Call:
        """See L{IReactorTime.callLater}."""
        return self.schedule(None, delay, callable, args, kw)

    def schedule(
        self,
        process: ProcessClock | None,
        delay: float,
        function: Callable[..., object],
        args: tuple[object, ...],
        kw: dict[str, object],
    ) -> _Call:
        """Schedule a call of a process. It is delayed while the process is paused."""
        call = _Call(self, process, self.now + delay, function, args, kw)
        self._push(call)
        return call

    def getDelayedCalls(self) -> list[_Call]:
        """See L{IReactorTime.getDelayedCalls}."""
        return [call for time, _, call in self._heap if call.active() and call.time == time]

    def run_until(self, end: float) -> None:
        """
        Run everything that is due before C{end}, then set the time to C{end}. Exceptions of the calls are propagated.
        """
        heap = self._heap
        while heap and heap[0][0] <= end:
            self.step()
        self.now = max(self.now, end)

    def advance(self, seconds: float) -> None:
        """Move the time by C{seconds}."""
        self.run_until(self.now + seconds)

    def next_time(self) -> float | None:
        """When the next call is due, or None."""
        heap = self._heap
        while heap and (not heap[0][2].active() or heap[0][2].time != heap[0][0]):
            heappop(heap)
        return heap[0][0] if heap else None

    def _push(self, call: _Call) -> None:
        self._sequence += 1
        heappush(self._heap, (call.time, self._sequence, call))

    def step(self) -> None:
        """Run the next call, if there is one."""
        if not self._heap:
            return
        time, _, call = heappop(self._heap)
        if call.called or call.cancelled or call.time != time:
            return
        self.now = max(self.now, time)
        process = call.process
        if process is not None and process.ended:
            call.cancelled = True
            return
        if process is not None and process.paused_until > self.now:
            call.time = process.paused_until
            self._push(call)
            return
        call.called = True
        cooperator = task._theCooperator
        task._theCooperator = process or self  # type: ignore[assignment]
        try:
            call.function(*call.arguments, **call.keywords)
        finally:
            task._theCooperator = cooperator


@implementer(IReactorTime)
class ProcessClock(_Cooperating):
    """
    The clock of one process. The time is the same for all, but calls wait while the process is paused (a stopped
    process, a long garbage collection, a suspended virtual machine).

    @ivar ended: whether the process has ended; its calls never run.
    @ivar paused_until: when the process continues.
    """

    def __init__(self, clock: SimulatedClock) -> None:
        self._clock = clock
        self.paused_until = 0.0
        self.ended = False

    def pause(self, seconds: float) -> None:
        """Suspend the process. If it is already paused, the longer pause counts."""
        self.paused_until = max(self.paused_until, self._clock.now + seconds)

    def end(self) -> None:
        """End the process."""
        self.ended = True

    @property
    def paused(self) -> bool:
        """Whether the process is paused."""
        return self.paused_until > self._clock.now

    def seconds(self) -> float:
        """See L{IReactorTime.seconds}."""
        return self._clock.now

    def callLater(self, delay: float, callable: Callable[..., object], *args: object, **kw: object) -> _Call:
        """See L{IReactorTime.callLater}."""
        return self._clock.schedule(self, delay, callable, args, kw)

    def getDelayedCalls(self) -> list[_Call]:
        """See L{IReactorTime.getDelayedCalls}."""
        return [call for call in self._clock.getDelayedCalls() if call.process is self]
