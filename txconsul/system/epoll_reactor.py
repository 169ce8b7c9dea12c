"""
The reactor of C{txconsul agent}: Twisted's for epoll, with less work in each turn.

A turn handles the ready sockets, runs the calls that are due, and sends what all of them have written. Timers are in a
heap of lists, which are compared in C. Calls without a delay need no heap. Sockets are handled without a log context.

It relies on the L{PRIVATE_NAMES} of Twisted's reactor, which L{txconsul.system.reactors} checks first.
"""

from __future__ import annotations

import itertools
import os
import select
import sys
import time
from collections.abc import Callable
from heapq import heapify, heappop, heappush
from typing import Any

from twisted.internet.epollreactor import EPollReactor
from twisted.internet.error import AlreadyCalled, AlreadyCancelled
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger
from zope.interface import implementer

PRIVATE_NAMES = "_poller _selectables _doReadOrWrite _remove _justStopped threadCallQueue"
#: The longest wait; epoll takes milliseconds in 32 bits.
WAIT_SECONDS_MAX = 3600.0
#: Cancelled timers stay in the heap until they are more than this many, and more than half of it.
CANCELLED_MIN = 64

#: The time of a call, a serial number, and its L{Timer}; None instead of that once it is cancelled or moved.
_Entry = list[Any]

_log = Logger()


@implementer(IDelayedCall)
class Timer:
    """A delayed call of an L{AgentReactor}."""

    __slots__ = ("_reactor", "args", "called", "entry", "func", "kw")
    entry: _Entry

    def __init__(
        self, reactor: AgentReactor, func: Callable[..., object], args: tuple[object, ...], kw: dict[str, object]
    ) -> None:
        self._reactor = reactor
        self.func = func
        self.args = args
        self.kw = kw
        self.called = False

    def getTime(self) -> float:
        due: float = self.entry[0]
        return due

    def active(self) -> bool:
        return self.entry[2] is not None

    def cancel(self) -> None:
        self._reactor.unschedule(self)
        del self.func, self.args, self.kw

    def reset(self, secondsFromNow: float) -> None:
        self._reactor.unschedule(self)
        self._reactor.schedule(self, secondsFromNow)

    def delay(self, secondsLater: float) -> None:
        self.reset(self.getTime() + secondsLater - self._reactor.seconds())


class AgentReactor(EPollReactor):
    """A reactor on the monotonic clock."""

    #: An eventfd. Each write to it ends one wait. Unlike Twisted's pipe, it needs no read.
    _wake_ups: int

    def __init__(self, seconds: Callable[[], float] = time.monotonic) -> None:
        self.seconds = seconds  # type: ignore[method-assign,assignment]
        self._timers: list[_Entry] = []
        self._soon: list[_Entry] = []
        self._before_wait: list[Callable[[], object]] = []
        self._serials = itertools.count()
        self._cancelled = 0
        super().__init__()
        if sys.platform == "linux" and hasattr(self, "_poller"):  # the private names are checked afterwards
            self._wake_ups = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
            self._poller.register(self._wake_ups, select.EPOLLIN | select.EPOLLET)

    def wakeUp(self) -> None:
        """End the present or the next wait. Any thread may call this."""
        if sys.platform == "linux":
            os.eventfd_write(self._wake_ups, 1)

    def callLater(  # type: ignore[override]  # the interface asks only for an IDelayedCall
        self, delay: float, callable: Callable[..., object], *args: object, **kw: object
    ) -> Timer:
        """See L{IReactorTime}. If a delayed call schedules another one, the sockets are polled between the two."""
        assert delay >= 0, f"{delay} is not greater than or equal to 0 seconds"
        timer = Timer(self, callable, args, kw)
        self.schedule(timer, delay)
        return timer

    def call_before_wait(self, function: Callable[[], object]) -> None:
        """Call a function at the very end of this turn, also if a delayed call asks for that."""
        self._before_wait.append(function)

    def getDelayedCalls(self) -> list[IDelayedCall]:
        return [timer for _, _, timer in (*self._soon, *self._timers) if timer is not None]

    def schedule(self, timer: Timer, delay: float) -> None:
        """For L{Timer}: make it due after some seconds."""
        if delay > 0:
            timer.entry = entry = [self.seconds() + delay, next(self._serials), timer]
            heappush(self._timers, entry)
        else:
            timer.entry = entry = [self.seconds(), None, timer]
            self._soon.append(entry)

    def unschedule(self, timer: Timer) -> None:
        """For L{Timer}: undo L{schedule}."""
        entry = timer.entry
        if entry[2] is None:
            raise AlreadyCalled() if timer.called else AlreadyCancelled()
        entry[2] = None
        if entry[1] is not None:
            self._cancelled += 1

    def _remove(self, xer: Any, *arguments: Any) -> None:  # type: ignore[override]
        """Stop watching a descriptor. After a failure, Twisted would never watch its number again, so try once more."""
        remove: Callable[..., None] = super()._remove
        try:
            remove(xer, *arguments)
        except OSError:
            if xer.fileno() < 0:
                raise
            self._selectables[xer.fileno()] = xer
            remove(xer, *arguments)

    # ---- the steps of Twisted's main loop ----

    def runUntilCurrent(self) -> None:
        """Run the calls from other threads, the due timers, and the calls for the end of the turn."""
        from_threads = self.threadCallQueue
        if from_threads:
            calls = from_threads[:]
            del from_threads[: len(calls)]  # a thread may have added one since
            for call, args, kw in calls:
                try:
                    call(*args, **kw)
                except BaseException:
                    _log.failure("unhandled error in a call from a thread")
        timers, due = self._timers, self._soon
        if timers and timers[0][0] <= (now := self.seconds()):
            due = self._pop_timers(now) + due
        if due:
            self._soon = []
            for entry in due:
                timer = entry[2]
                if timer is not None:
                    entry[2] = None
                    timer.called = True
                    try:
                        timer.func(*timer.args, **timer.kw)
                    except BaseException:
                        _log.failure("unhandled error in a delayed call")
                    del timer.func, timer.args, timer.kw  # they often refer to the timer, and frozen cycles stay
        if self._justStopped:
            super().runUntilCurrent()
        if self._before_wait:
            functions, self._before_wait = self._before_wait, []
            for function in functions:
                try:
                    function()
                except BaseException:
                    _log.failure("unhandled error at the end of a turn")

    def _pop_timers(self, now: float) -> list[_Entry]:
        timers, due = self._timers, []
        while timers and timers[0][0] <= now:
            entry = heappop(timers)
            if entry[2] is None:
                self._cancelled -= 1
            else:
                entry[1] = None  # it is no longer in the heap
                due.append(entry)
        return due

    def timeout(self) -> float:
        """Return the seconds until the next call is due, after removing cancelled timers that are in the way."""
        timers = self._timers
        if self._cancelled > CANCELLED_MIN and self._cancelled > len(timers) // 2:
            self._timers = timers = [entry for entry in timers if entry[2] is not None]
            self._cancelled = 0
            heapify(timers)
        if self._soon or self._before_wait or self._justStopped:
            return 0
        while timers and timers[0][2] is None:  # or the reactor would wake up for nothing
            heappop(timers)
            self._cancelled -= 1
        delay: float = timers[0][0] - self.seconds() if timers else WAIT_SECONDS_MAX
        return 0 if delay < 0 else delay if delay < WAIT_SECONDS_MAX else WAIT_SECONDS_MAX

    def doIteration(self, timeout: float | None) -> None:
        """Wait for sockets, and handle those that are ready."""
        selectables = self._selectables
        for number, event in self._poller.poll(timeout, len(selectables) + 1):
            selectable = selectables.get(number)
            if selectable is not None:
                try:
                    self._doReadOrWrite(selectable, number, event)
                except BaseException:
                    _log.failure("unhandled error at the end of a connection")
