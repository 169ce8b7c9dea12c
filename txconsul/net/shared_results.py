"""Lets many requests share one piece of work, so that clients cannot multiply the requests to other hosts."""

from __future__ import annotations

from collections.abc import Callable, Hashable

from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure


class SharedResults[T]:
    """Requests with the same key share one piece of work while it runs, and then its result for a short time."""

    def __init__(self, clock: IReactorTime, lifetime: Callable[[T], float], work_seconds: float) -> None:
        """
        @param lifetime: returns for how many seconds a result is used again.
        @param work_seconds: longer than the work takes. If it did take so long, this process was paused meanwhile, and
            new requests do not get the result.
        """
        self._clock = clock
        self._lifetime = lifetime
        self._work_seconds = work_seconds
        #: The results, and the waiters of running work; each with the time until which it may be used.
        self._results: dict[Hashable, tuple[T, float]] = {}
        self._running: dict[Hashable, tuple[dict[Deferred[T], None], float]] = {}

    def get(self, key: Hashable, work: Callable[[], Deferred[T]]) -> Deferred[T]:
        """Return the recent result for C{key}, or wait for one shared run of C{work}. Cancelling leaves it running."""
        now = self._clock.seconds()
        self._results = {key: entry for key, entry in self._results.items() if now < entry[1]}
        if key in self._results:
            return succeed(self._results[key][0])
        running = self._running.get(key)
        is_new = running is None or now >= running[1]
        if running is None or is_new:
            running = self._running[key] = ({}, now + self._work_seconds)
        waiters = running[0]
        waiter: Deferred[T] = Deferred(lambda cancelled: waiters.pop(cancelled, None))
        waiters[waiter] = None
        if is_new:
            maybeDeferred(work).addBoth(self._on_done, key, running)
        return waiter

    def _on_done(self, result: T | Failure, key: Hashable, running: tuple[dict[Deferred[T], None], float]) -> None:
        now, (waiters, deadline) = self._clock.seconds(), running
        if self._running.get(key) is running:
            del self._running[key]
        if now < deadline and not isinstance(result, Failure):
            self._results[key] = (result, now + self._lifetime(result))
        for waiter in [*waiters]:
            if waiter.called:  # it was cancelled
                continue
            if isinstance(result, Failure):
                waiter.errback(result)
            else:
                waiter.callback(result)
