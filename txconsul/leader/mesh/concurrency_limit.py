"""Limits how many tasks run at once, so that their steps do not add up to a long turn of the reactor."""

from __future__ import annotations

from twisted.internet.defer import DeferredSemaphore
from twisted.internet.interfaces import IReactorTime


class ConcurrencyLimit:
    """An asynchronous context manager. Tasks enter it in the order of their arrival."""

    def __init__(self, limit: int, clock: IReactorTime) -> None:
        self._semaphore = DeferredSemaphore(limit)
        self._clock = clock

    async def __aenter__(self) -> None:
        await self._semaphore.acquire()

    async def __aexit__(self, *_: object) -> None:
        if self._semaphore.waiting:
            # in the next turn: tasks that fail at once would otherwise all run in this one, each inside the other
            self._clock.callLater(0, self._semaphore.release)
        else:
            self._semaphore.release()
