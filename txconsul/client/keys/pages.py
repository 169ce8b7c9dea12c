"""Iteration over keys in pages."""

from __future__ import annotations

from collections import deque

from txconsul.basics import page_cursors
from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError, Closed
from txconsul.client.iterators import Values
from txconsul.client.keys.entries import Entry, entry_of
from txconsul.client.keys.extensions import KV_PATH, needs_txconsul
from txconsul.client.reads import ReadOptions, age_of, with_age

#: The most keys that an agent puts into a page.
PAGE_SIZE_MAX = 1000


class Scan(Values[Entry]):
    """
    The keys with a prefix, for C{async for} or C{for}. Only one page is in memory.

    Each page is one moment's state. A key that exists all the time comes exactly once. Errors are raised, and the
    iteration can continue after them.
    """

    def __init__(
        self, connection: Connection, prefix: str, page_size: int, after: str, reverse: bool, options: ReadOptions
    ) -> None:
        if not 1 <= page_size <= PAGE_SIZE_MAX:
            raise ValueError(f"page_size must be from 1 to {PAGE_SIZE_MAX}, not {page_size}")
        super().__init__(connection)
        self._options = options
        self._params = {"prefix": prefix, "limit": str(page_size), "values": "", **({"reverse": ""} if reverse else {})}
        self._after: str | None = page_cursors.escaped(after)  # None after the last page
        self._entries: deque[Entry] = deque()

    def _closed(self) -> Exception:
        return Closed("the client was closed")

    async def _next(self) -> Entry:
        while not self._entries:
            if self._after is None:
                raise StopAsyncIteration
            await self._read_page(self._after)
        return self._entries.popleft()

    async def _read_page(self, after: str) -> None:
        with needs_txconsul("pages of keys"):
            response = await self._options.read(self._connection, KV_PATH, {**self._params, "after": after})
        if after != self._after:  # another task has read this page meanwhile
            return
        try:
            page = response.json()
            age = age_of(response)
            entries = [with_age(entry_of(fields), age) for fields in page["Keys"] or ()]
            self._after = page["After"] or None
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            raise ClientError(f"the agent's response is not a page of keys: {error!r}") from None
        self._entries += entries
