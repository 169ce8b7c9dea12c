"""Keep the result of a blocking query up to date."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf

from twisted.internet.interfaces import IReactorTime

from txconsul.basics.backoff import Backoff
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import PermissionDenied, StoredDataDropped, TxconsulError
from txconsul.system.scheduling.query_loop import follow

#: The pause after a failed query.
RETRY = Backoff(5.0, 5.0)

#: Sends the query with a minimum index; 0 for the current data.
type Query[T] = Callable[[int], ReadResponse[T] | Awaitable[ReadResponse[T]]]


class BlockingWatch[T]:
    """
    The result of one query, which is repeated after every kind of failure.

    @ivar value: the latest result; None before the first response, while the token has no permission, and after a
        stored one has become too old.
    @ivar error: why the latest attempt failed; None if it did not.
    @ivar changed_at: when a server last sent another result. One that the cache has kept for an outage does not count.
    """

    def __init__(self, query: Query[T], changed: Callable[[], object], clock: IReactorTime) -> None:
        """@param changed: called when the value has changed, and when the query starts or ceases to fail."""
        self.value: T | None = None
        self.error: TxconsulError | None = None
        self.changed_at = -inf
        self._clock = clock
        self._query = query
        self._changed = changed
        self._following = follow(self._update, clock, RETRY, job=None, failed=self._record_failure)

    def stop(self) -> None:
        """Stop the query."""
        self._following.cancel()

    async def _update(self, index: int) -> int:
        result = self._query(index)
        response = result if isinstance(result, ReadResponse) else await result
        # The agent's cache also responds during an outage, and says so by the age.
        is_outage = response.cached is not None and response.cached.age > 0
        error = self.error if is_outage and self.value is not None else None
        is_changed = response.value != self.value
        if is_changed and not is_outage:
            self.changed_at = self._clock.seconds()
        if is_changed or error is not self.error:
            self.value, self.error = response.value, error
            self._changed()
        return response.index

    def _record_failure(self, error: TxconsulError) -> None:
        """Store and report the first error of an outage, and any error that discards the value or ends a denial."""
        is_refusal = isinstance(error, PermissionDenied)
        is_dropped = isinstance(error, StoredDataDropped) and self.value is not None
        if self.error is not None and is_refusal == isinstance(self.error, PermissionDenied) and not is_dropped:
            return
        self.error = error
        if is_refusal or is_dropped:
            self.value = None
        self._changed()
