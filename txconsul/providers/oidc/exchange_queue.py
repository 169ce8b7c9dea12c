"""
Limits the codes that are sent to a provider, and takes them from the clients' addresses in turn.

Any client can get a state and send it back with an invented code, and only the provider can recognize that.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.errors import TooManyRequests

#: The most exchanges at the same time.
RUNNING_MAX = 16
#: An exchange that fails counts as running for so many seconds more. That limits the rate of invented codes.
FAILURE_SECONDS = 1.0
#: The most exchanges of one address that wait, and the most addresses that have any.
WAITING_MAX = 32
SOURCES_MAX = 256


class ExchangeQueue:
    """The exchanges of one auth method."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._running = 0
        #: By address, with the next one first.
        self._waiting: dict[str, deque[Deferred[None]]] = {}

    async def run[T](self, source: str, exchange: Callable[[], Awaitable[T]]) -> T:
        """
        Run an exchange when it is the turn of its address.

        @raise TooManyRequests: too many wait.
        """
        if self._running < RUNNING_MAX:
            self._running += 1
        else:
            await self._wait(source)
        try:
            result = await exchange()
        except BaseException:
            self._clock.callLater(FAILURE_SECONDS, self._start_next)
            raise
        self._start_next()
        return result

    def _wait(self, source: str) -> Deferred[None]:
        queue = self._waiting.get(source)
        if len(self._waiting) >= SOURCES_MAX if queue is None else len(queue) >= WAITING_MAX:
            raise TooManyRequests("RPC rate limit exceeded: too many logins wait for the OIDC provider")
        turn: Deferred[None] = Deferred(lambda cancelled: self._remove(source, cancelled))
        self._waiting.setdefault(source, deque()).append(turn)
        return turn

    def _remove(self, source: str, turn: Deferred[None]) -> None:
        self._waiting[source].remove(turn)
        if not self._waiting[source]:
            del self._waiting[source]

    def _start_next(self) -> None:
        if not self._waiting:
            self._running -= 1
            return
        source = next(iter(self._waiting))
        queue = self._waiting.pop(source)
        turn = queue.popleft()
        if queue:
            self._waiting[source] = queue
        turn.callback(None)
