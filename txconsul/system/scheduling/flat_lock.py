"""
A lock and a semaphore for which thousands of tasks can wait.

Twisted's C{DeferredLock} and C{DeferredSemaphore} start the next task inside the release by the previous one. If a few
hundred tasks finish without waiting, that exceeds the limit of recursion, and the others wait for ever. So the package
uses these classes instead, which start the tasks from a loop.
"""

from __future__ import annotations

from twisted.internet.defer import DeferredSemaphore
from twisted.internet.interfaces import IReactorTime


class FlatSemaphore(DeferredSemaphore):
    """Lets a limited number of tasks run at once, in the order of their arrival. Use C{async with} or C{run}."""

    def __init__(self, limit: int, clock: IReactorTime | None = None) -> None:
        """
        Create a semaphore that nothing holds.

        @param clock: if given, a waiting task starts only in a later turn of the reactor, so that the steps of many
            tasks do not add up to a long turn.
        """
        super().__init__(limit)
        self._clock = clock
        #: The releases that the loop has not finished. All but the first come from the tasks that it has started.
        self._releases = 0

    def release(self) -> None:
        """Give the caller's place to the task that has waited longest."""
        if not self.waiting:
            super().release()
        elif self._clock is not None:
            self._clock.callLater(0, super().release)
        else:
            self._releases += 1
            if self._releases == 1:
                self._start_waiting_tasks()

    def _start_waiting_tasks(self) -> None:
        while self._releases:
            super().release()
            self._releases -= 1


class FlatLock(FlatSemaphore):
    """Lets one task at a time run."""

    def __init__(self) -> None:
        super().__init__(1)

    @property
    def locked(self) -> bool:
        """Whether a task holds the lock."""
        return not self.tokens
