"""
A reactor that runs inside another one, for an agent in an application's process.

It has its own timers, on the monotonic clock, and knows its own sockets. So the application's reactor stays as it is,
and nothing of the agent remains in it after the stop.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from threading import Event, Thread
from typing import Any

from twisted.internet.base import DelayedCall
from twisted.internet.interfaces import IDelayedCall, IReadDescriptor, IWriteDescriptor
from twisted.internet.posixbase import PosixReactorBase
from twisted.internet.task import deferLater
from twisted.python.threadpool import ThreadPool
from zope.interface import implementer

from txconsul.system.reactor_types import IReactor

#: How often a thread looks for overdue timers. They are at most this late after the wall clock was set back.
WATCH_SECONDS = 0.1


@implementer(IReactor)
class NestedReactor(PosixReactorBase):
    """
    The outer reactor waits for the sockets, and has one delayed call for the next timer. If that reactor uses the wall
    clock, the call may come too early, and is then repeated; or too late, which a thread notices.
    """

    def __init__(self, outer: Any, seconds: Callable[[], float] = time.monotonic) -> None:
        """
        @param outer: any reactor with C{IReactorFDSet} and threads.
        @param seconds: the monotonic clock.
        """
        self._outer = outer
        self.seconds = seconds  # type: ignore[method-assign,assignment]
        self._readers: set[IReadDescriptor] = set()
        self._writers: set[IWriteDescriptor] = set()
        self._alarm: IDelayedCall | None = None
        #: When the alarm is due, on the monotonic clock.
        self._alarm_time = math.inf
        self._closed = Event()
        super().__init__()
        self.running = True
        self.installNameResolver(outer.nameResolver)
        self._watcher = Thread(target=self._watch_alarm, name="timers", daemon=True)
        self._watcher.start()

    async def close(self) -> None:
        """Close the remaining sockets, and drop the remaining timers. Later ones have no effect."""
        await deferLater(self, 0)  # data that was written in this turn is sent
        self.disconnectAll()
        await deferLater(self, 0)  # an aborted connection ends in the next turn
        self._closed.set()
        self.running = False
        self.disconnectAll()
        self._clear_alarm()
        for call in self.getDelayedCalls():
            call.cancel()
        self._watcher.join()

    # ---- timers ----

    def callLater(self, delay: float, callable: Callable[..., Any], *args: object, **kw: object) -> DelayedCall:
        call = super().callLater(delay, callable, *args, **kw)
        self._set_alarm(call.time)
        return call

    def _moveCallLaterSooner(self, delayedCall: DelayedCall) -> None:
        """Twisted has no public hook for C{reset}; its reactor for asyncio overrides this, too."""
        super()._moveCallLaterSooner(delayedCall)
        self._set_alarm(delayedCall.time)

    def _set_alarm(self, due: float) -> None:
        if due < self._alarm_time and not self._closed.is_set():
            self._clear_alarm()
            self._alarm_time = due
            self._alarm = self._outer.callLater(max(0.0, due - self.seconds()), self._run_timers)

    def _clear_alarm(self) -> None:
        if self._alarm is not None and self._alarm.active():
            self._alarm.cancel()
        self._alarm, self._alarm_time = None, math.inf

    def _run_timers(self) -> None:
        if self._closed.is_set():
            return
        self._clear_alarm()
        self.runUntilCurrent()
        if (delay := self.timeout()) is not None:
            self._set_alarm(self.seconds() + delay)

    def _watch_alarm(self) -> None:
        reported = math.inf
        while not self._closed.wait(WATCH_SECONDS):
            due = self._alarm_time
            if due != reported and due < self.seconds():
                reported = due
                self._outer.callFromThread(self._run_timers)

    # ---- sockets ----

    def addReader(self, reader: IReadDescriptor) -> None:
        if not self._closed.is_set():
            self._outer.addReader(reader)
            self._readers.add(reader)

    def addWriter(self, writer: IWriteDescriptor) -> None:
        if not self._closed.is_set():
            self._outer.addWriter(writer)
            self._writers.add(writer)

    def removeReader(self, reader: IReadDescriptor) -> None:
        self._readers.discard(reader)
        self._outer.removeReader(reader)

    def removeWriter(self, writer: IWriteDescriptor) -> None:
        self._writers.discard(writer)
        self._outer.removeWriter(writer)

    def removeAll(self) -> list[IReadDescriptor | IWriteDescriptor]:
        readers, writers = self.getReaders(), self.getWriters()
        for reader in readers:
            self.removeReader(reader)
        for writer in writers:
            self.removeWriter(writer)
        return list({*readers, *writers})

    def getReaders(self) -> list[IReadDescriptor]:
        return list(self._readers)

    def getWriters(self) -> list[IWriteDescriptor]:
        return list(self._writers)

    # ---- threads: those of the outer reactor ----

    def installWaker(self) -> None:
        """Do nothing: only the outer reactor waits."""

    def callFromThread(self, f: Callable[..., Any], *args: object, **kwargs: object) -> None:  # type: ignore[override]
        self._outer.callFromThread(f, *args, **kwargs)

    def getThreadPool(self) -> ThreadPool:
        pool: ThreadPool = self._outer.getThreadPool()
        return pool
