"""A cache for what follows from the bytes of requests. It stays cheap when clients send more than it can hold."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")

#: A full cache takes one of this many new values. It is a prime, so that clients with a cycle of requests rarely match.
OFFERS_PER_REPLACEMENT = 31


class BoundedCache(Generic[K, V]):
    """
    Values by their keys, up to a total size.

    A full cache ignores most new values, and drops the oldest for the others. So a value that is needed often gets in
    soon, and values that are needed once cause almost no work.

    @ivar get: returns the value of a key, or None.
    """

    __slots__ = ("_ignored", "_room", "_sizes", "_values", "get")

    def __init__(self, size_max: int) -> None:
        self._values: dict[K, V] = {}
        self._sizes: deque[tuple[K, int]] = deque()  # finding the first key of a dict gets slower with each deletion
        self._room = size_max
        self._ignored = 0
        self.get: Callable[[K], V | None] = self._values.get

    def __len__(self) -> int:
        return len(self._values)

    def offer(self, key: K, value: V, size: int = 1) -> None:
        """Add a value, or ignore it. @param size: at most the size of the cache."""
        if size > self._room:
            self._ignored = (self._ignored + 1) % OFFERS_PER_REPLACEMENT
            if self._ignored:
                return
            while size > self._room:
                self._drop_oldest()
        if key not in self._values:
            self._values[key] = value
            self._sizes.append((key, size))
            self._room -= size

    def clear(self) -> None:
        """Drop all values."""
        while self._sizes:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        key, size = self._sizes.popleft()
        del self._values[key]
        self._room += size
