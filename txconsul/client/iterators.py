"""The base of all that is used with C{async for}, or with C{for} in the blocking client."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, Self, cast

from txconsul.client.connection import Connection
from txconsul.client.errors import Closed
from txconsul.client.operations import Part
from txconsul.client.runtime.call import BlockingCall

if TYPE_CHECKING:
    from txconsul.client.runtime.async_results import AwaitableResult


class Values[T](Part[Any], ABC):
    """An iterator. No value is lost when a wait for it is cancelled."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._undelivered: list[T] = []
        self._times_closed: int | None = None

    @abstractmethod
    async def _next(self) -> T:
        """
        Wait for the next value, in the runtime. If this is cancelled, the next call must go on from the same place.

        @raise StopAsyncIteration: there are no more.
        """

    def _closed(self) -> Exception:
        """What to raise after the client was closed. If the values have an end, that should be L{Closed}."""
        return StopAsyncIteration()

    async def _take(self) -> T:
        if self._times_closed not in (None, self._connection.times_closed):
            raise self._closed()
        self._times_closed = self._connection.times_closed
        try:
            value = self._undelivered.pop() if self._undelivered else await self._connection.until_closed(self._next())
        except Closed:
            raise self._closed() from None
        self._if_abandoned(lambda: self._undelivered.append(value))
        return value

    def __aiter__(self) -> Self:
        self._require_mode(blocking=False, statement="for")
        return self

    def __anext__(self) -> AwaitableResult[T]:
        """Wait for the next value."""
        self._require_mode(blocking=False, statement="for")
        return cast("AwaitableResult[T]", self._call(self._take()))

    def __iter__(self) -> Self:
        self._require_mode(blocking=True, statement="for")
        return self

    def __next__(self) -> T:
        """Wait for the next value."""
        self._require_mode(blocking=True, statement="for")
        try:
            return BlockingCall(self._connection.runtime, self._take()).wait()
        except StopAsyncIteration:
            raise StopIteration from None
