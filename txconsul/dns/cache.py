"""
A cache of encoded responses by the bytes of their queries. An entry is valid until the data from which it was made
changes.

Responses have their records in random order, which spreads the load. So the cache holds several responses for a query,
returns them in turn, and lets one be made again from time to time. In the long run, each instance appears as often as
without a cache.
"""

from __future__ import annotations

from collections.abc import Callable

#: Cached queries; the oldest is evicted.
QUERIES_MAX = 4096
#: Bytes of all cached responses; the oldest queries are evicted. A response can have 64 KiB.
BYTES_MAX = 16 << 20
#: Responses that are cached for one query.
VARIANTS = 16
#: Uses of an entry until one of its responses is made again.
REFRESH_TURNS = 64


class _Entry:
    __slots__ = ("is_random", "next", "responses", "turns", "unwatch")

    def __init__(self, is_random: bool, unwatch: Callable[[], None]) -> None:
        self.responses: list[bytes] = []
        self.is_random = is_random
        self.turns = 0
        self.next = 0
        self.unwatch = unwatch


class AnswerCache:
    """
    Queries and responses without their IDs.

    @ivar size: bytes of all cached responses.
    """

    def __init__(self, queries_max: int = QUERIES_MAX, bytes_max: int = BYTES_MAX) -> None:
        self._entries: dict[bytes, _Entry] = {}
        self._queries_max = queries_max
        self._bytes_max = bytes_max
        self.size = 0

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, query: bytes) -> bytes | None:
        """A cached response; None if the caller has to make one and L{put} it."""
        entry = self._entries.get(query)
        if entry is None:
            return None
        if not entry.is_random:
            return entry.responses[0]
        turn = entry.turns
        if not turn:
            return None
        entry.turns = turn - 1
        responses = entry.responses
        return responses[turn % len(responses)]

    def put(
        self,
        query: bytes,
        response: bytes,
        is_random: bool,
        watch: Callable[[Callable[[], object]], Callable[[], None] | None],
    ) -> None:
        """
        Cache a response.

        @param is_random: whether another response to the same query may differ.
        @param watch: calls its argument once when the response becomes invalid. It returns a function that ends this,
            or None if changes cannot be watched; then nothing is cached.
        """
        entry = self._entries.get(query)
        if entry is None:
            if len(self._entries) >= self._queries_max:
                self._evict_oldest()
            unwatch = watch(lambda: self._remove(query))
            if unwatch is None:
                return
            entry = self._entries[query] = _Entry(is_random, unwatch)
        if len(entry.responses) < VARIANTS:
            entry.responses.append(response)
            entry.turns = REFRESH_TURNS if len(entry.responses) == VARIANTS else 0
        else:
            self.size -= len(entry.responses[entry.next])
            entry.responses[entry.next] = response
            entry.next = (entry.next + 1) % VARIANTS
            entry.turns = REFRESH_TURNS
        self.size += len(response)
        while self.size > self._bytes_max:
            self._evict_oldest()

    def _evict_oldest(self) -> None:
        oldest = next(iter(self._entries))
        self._entries[oldest].unwatch()
        self._remove(oldest)

    def _remove(self, query: bytes) -> None:
        entry = self._entries.pop(query, None)
        if entry is not None:
            self.size -= sum(map(len, entry.responses))

    def clear(self) -> None:
        """Remove all entries."""
        while self._entries:
            self._evict_oldest()
