"""Keep the result of a blocking query up to date."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.agent.timers import in_background
from txconsul.door.method_registry import ReadResponse
from txconsul.errors import PermissionDenied, TxconsulError

#: Pause in seconds after a failed query; also the least time from a query without a change to the next one.
PAUSE_SECONDS = 5.0

T = TypeVar("T")
#: Sends the query with a minimum index; 0 for the current data.
Query = Callable[[int], ReadResponse[T] | Awaitable[ReadResponse[T]]]


class BlockingWatch(Generic[T]):
    """
    The result of one query, which is repeated after every kind of failure.

    @ivar value: the latest result; None before the first response, and while the token has no permission.
    @ivar error: why the latest attempt failed; None if it did not.
    """

    _log = Logger("txconsul.agent")

    def __init__(self, query: Query[T], changed: Callable[[], object], clock: IReactorTime) -> None:
        """@param changed: called when the value has changed, and when the query starts or ceases to fail."""
        self.value: T | None = None
        self.error: TxconsulError | None = None
        self._query = query
        self._changed = changed
        self._clock = clock
        self._is_stopped = False
        self._running: Deferred[None] = in_background(
            self._repeat_query(), self._log, "A query for a proxy's configuration stopped"
        )

    @property
    def is_pending(self) -> bool:
        """Whether the query has neither a result nor an error yet."""
        return self.value is None and self.error is None

    def stop(self) -> None:
        """Stop the query."""
        self._is_stopped = True
        self._running.cancel()

    async def _repeat_query(self) -> None:
        index = 0
        while not self._is_stopped:
            next_at = self._clock.seconds() + PAUSE_SECONDS
            try:
                result = self._query(index)
                response = result if isinstance(result, ReadResponse) else await result
            except Exception as error:
                if self._is_stopped:
                    raise CancelledError() from None
                self._record_failure(error)
                if self.value is None:
                    index = 0  # the next response must not wait for a change
                await deferLater(self._clock, PAUSE_SECONDS)
                continue
            is_new, index = response.index != index, response.index
            if self.error is not None or response.value != self.value:
                self.value, self.error = response.value, None
                self._changed()
            elif not is_new:
                await deferLater(self._clock, max(0.0, next_at - self._clock.seconds()))

    def _record_failure(self, error: Exception) -> None:
        """Store and report the first error of an outage. L{PermissionDenied} counts apart, and discards the value."""
        is_refusal = isinstance(error, PermissionDenied)
        if self.error is not None and is_refusal == isinstance(self.error, PermissionDenied):
            return
        if not isinstance(error, TxconsulError):
            self._log.failure("A query for a proxy's configuration failed")
            error = TxconsulError(repr(error))
        self.error = error
        if is_refusal:
            self.value = None
        self._changed()
