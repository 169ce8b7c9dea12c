"""
Caches that share one budget of memory.

Each agent has one L{Budget}. When its caches together exceed it, the oldest entry of any of them is evicted. So the
memory goes to the caches that the present requests use. docs/internals/caching.md lists all caches.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable
from typing import Any

from msgspec import Struct

#: The default budget of a client agent.
CLIENT_BYTES = 74 << 20
#: The default budget of a server, and by how much it grows for each service instance, so that a view and a DNS response
#: of each service fit.
SERVER_BYTES, SERVER_BYTES_PER_INSTANCE = 128 << 20, 3000
#: What a cache needs for an entry beside its key and its value. It is added to each size.
ENTRY_BYTES = 220
#: The part of the budget that one entry may take.
LARGEST_SHARE = 3 / 4
#: A cache keeps this part of the budget, however much the others need. So a flood of reads evicts no tokens.
RESERVED_SHARE = 1 / 32
#: The most evictions at once, which take a few milliseconds.
EVICTIONS_MAX = 200
#: So many entries that are in use are skipped in the search for one to evict.
SKIPPED_MAX = 16
#: A cache that has used up its share takes one of this many offers. It is a prime, so that clients with a cycle of
#: requests rarely match.
OFFERS_PER_REPLACEMENT = 31
#: With so many entries, a cache takes only as few of the empty results.
CROWDED_ENTRIES = 4096


class Budget:
    """
    The memory for all caches of an agent.

    @ivar bytes_max: the limit; 0 switches the caches off. See L{change}.
    @ivar size: the bytes of all caches.
    @ivar pinned_bytes: those of pinned entries, which are the data of proxies. See L{SizedCache.pin}.
    @ivar caches: all of them. Several may have the same name.
    @ivar extra_bytes: returns what is added to the limit.
    @ivar trim_later: called if more must be evicted than one call may do. It should call L{trim} in a later turn.
    @ivar sending_bytes: see L{Rendering<txconsul.door.read_responses.Rendering>}.
    """

    def __init__(self, bytes_max: int = CLIENT_BYTES) -> None:
        self.bytes_max = bytes_max
        self.size = self.pinned_bytes = 0
        self.caches: list[SizedCache[Any, Any]] = []
        self.extra_bytes: Callable[[], int] = int
        self.trim_later: Callable[[], object] = lambda: None
        self.sending_bytes = 0
        #: Counts the entries that were added or used, which orders those of all caches.
        self._uses = 0
        self._is_trimming = False

    @property
    def limit(self) -> int:
        """The present limit, with the extra bytes."""
        return self.bytes_max + self.extra_bytes()

    @property
    def room(self) -> int:
        """The limit of the entries that are not pinned. They keep half of L{limit}, however much is pinned."""
        limit = self.limit
        return max(limit - self.pinned_bytes, limit // 2)

    @property
    def is_exceeded(self) -> bool:
        """Whether entries should be evicted."""
        return self.size - self.pinned_bytes > self.room

    def change(self, bytes_max: int) -> None:
        """Set another limit, and evict what exceeds it."""
        self.bytes_max = bytes_max
        self.trim()

    def trim(self) -> None:
        """Evict the oldest entries of all caches until the remaining ones fit the budget or are in use."""
        room = self.room
        if self.size - self.pinned_bytes <= room or self._is_trimming:
            return
        reserved_bytes = self.bytes_max * RESERVED_SHARE
        caches = self.caches
        self._is_trimming = True
        try:
            for _ in range(EVICTIONS_MAX):
                if self.size - self.pinned_bytes <= room:
                    return
                caches = [
                    cache
                    for cache in caches
                    if (cache.size - cache._pinned_bytes > reserved_bytes or not cache._is_reserved)
                    and cache.size > cache._bytes_min
                    and cache._slots
                ]
                if not caches:
                    return
                oldest_cache = min(caches, key=SizedCache._oldest_use)
                if not oldest_cache.evict_oldest():
                    caches.remove(oldest_cache)
            self.trim_later()
        finally:
            self._is_trimming = False


class _Slot(Struct, gc=False):
    """The size of an entry, and the number of its last use."""

    size: int
    use: int


class SizedCache[K: Hashable, V]:
    """
    Values by their keys, each with its size in bytes of Python's memory.

    A lookup runs no Python code. So the caller counts the hit, and calls L{touch} if the entry should stay longer. Each
    call that adds bytes may evict entries of any cache of the budget.

    @ivar get: returns the value of a key, or None.
    @ivar size: the bytes of all entries, and those that are held.
    @ivar hits: counted by the caller.
    @ivar evictions: the entries that were removed for lack of room.
    """

    __slots__ = (
        "_bytes_min",
        "_ignored",
        "_is_in_use",
        "_is_reserved",
        "_on_evicted",
        "_pinned",
        "_pinned_bytes",
        "_pins",
        "_share",
        "_slots",
        "_values",
        "budget",
        "evictions",
        "get",
        "hits",
        "name",
        "size",
    )

    def __init__(
        self,
        name: str,
        budget: Budget,
        *,
        share: float = 1.0,
        bytes_min: int = 0,
        is_reserved: bool = True,
        is_in_use: Callable[[V], bool] | None = None,
        on_evicted: Callable[[V], object] | None = None,
    ) -> None:
        """
        @param name: the label of its metrics.
        @param share: the part of the budget that L{offer} fills at most.
        @param bytes_min: nothing is evicted below this size, even if the budget is 0.
        @param is_reserved: whether it keeps L{RESERVED_SHARE}. Not if its entries keep those of another cache in use.
        @param is_in_use: whether a value must stay, even beyond the budget.
        @param on_evicted: called with each evicted value. It must not raise.
        """
        self.name = name
        self.budget = budget
        self.size = self.hits = self.evictions = self._ignored = self._pinned_bytes = 0
        self._share = share
        self._bytes_min = bytes_min
        self._is_reserved = is_reserved
        self._is_in_use = is_in_use
        self._on_evicted = on_evicted
        self._values: dict[K, V] = {}
        self._slots: OrderedDict[K, _Slot] = OrderedDict()  # finding the first key of a dict gets slow with deletions
        #: The slots of pinned entries are here instead, so that no search for an entry to evict visits them.
        self._pinned: dict[K, _Slot] = {}
        #: How often each key is pinned.
        self._pins: dict[K, int] = {}
        self.get: Callable[[K], V | None] = self._values.get
        budget.caches.append(self)

    def __len__(self) -> int:
        return len(self._values)

    def count_unpinned(self) -> int:
        """Count the entries that are not pinned."""
        return len(self._slots)

    def items(self) -> Iterable[tuple[K, V]]:
        """The keys and values, in a new list."""
        return [*self._values.items()]

    def values(self) -> list[V]:
        """The values, in a new list."""
        return [*self._values.values()]

    def put(self, key: K, value: V, size: int) -> bool:
        """
        Add a value, in place of any other with its key.

        @return: whether it is cached now. A value that is too large is not added, unless it is in use.
        """
        if key in self._values:
            self.pop(key)
        size += ENTRY_BYTES
        budget = self.budget
        if size > budget.bytes_max // 2 and self._is_too_large(value, size):
            return False
        budget._uses += 1
        self._values[key] = value
        self._slots[key] = _Slot(size, budget._uses)
        self.size += size
        budget.size += size
        if self._pins and key in self._pins:
            self._pin_slot(key)
        if budget.size <= budget.bytes_max:
            return True
        budget.trim()
        return key in self._values

    def takes_empty(self) -> bool:
        """Return whether to add an empty result. Requests for invented names must not fill the memory."""
        self._ignored = (self._ignored + 1) % OFFERS_PER_REPLACEMENT
        return len(self._values) < CROWDED_ENTRIES or not self._ignored

    def offer(self, key: K, value: V, size: int) -> bool:
        """
        Add a value that is cheap to make again. If the cache has used up its share, most offers are ignored. So a value
        that is needed often gets in soon, and values that are needed once cause almost no work.

        @return: whether it is cached now.
        """
        room = self.budget.bytes_max * self._share - size - ENTRY_BYTES
        if self.size > room:
            self._ignored = (self._ignored + 1) % OFFERS_PER_REPLACEMENT
            if self._ignored or room < 0:
                return False
            for _ in range(EVICTIONS_MAX):
                if self.size <= room or not self.evict_oldest():
                    break
        return self.put(key, value, size)

    def grow(self, key: K, size: int) -> None:
        """Add C{size} bytes, which may be negative, to the recorded size of an entry, if the entry is cached."""
        slot = self._slots.get(key)
        if slot is None:
            if key not in self._pinned:
                return
            slot = self._pinned[key]
            self._count_pinned(size)
        slot.size += size
        self.size += size
        budget = self.budget
        budget.size += size
        if size <= 0:
            return
        if slot.size > budget.bytes_max // 2:
            self.release(key)
        if budget.size > budget.bytes_max:
            budget.trim()

    def touch(self, key: K) -> None:
        """Make an entry the last to be evicted."""
        if self._pinned and key in self._pinned:
            return
        self._slots.move_to_end(key)
        self.budget._uses = self._slots[key].use = self.budget._uses + 1

    def release(self, key: K) -> None:
        """An entry may no longer be in use. Evict it at once if it is cached only because it was."""
        slot = self._slots.get(key)
        if slot is not None and self._is_too_large(self._values[key], slot.size):
            self._evict(key)

    def pin(self, key: K) -> None:
        """Evict no present or later entry with a key, until L{unpin} was called as often. See L{Budget.room}."""
        self._pins[key] = self._pins.get(key, 0) + 1
        if key in self._slots:
            self._pin_slot(key)

    def unpin(self, key: K) -> None:
        """Undo one call of L{pin}. This evicts nothing in the present turn."""
        self._pins[key] -= 1
        if self._pins[key]:
            return
        del self._pins[key]
        if key in self._pinned:
            self._slots[key] = self._take_pinned(key)
            self.touch(key)
            if self.budget.is_exceeded:
                self.budget.trim_later()

    def hold(self, size: int) -> Held:
        """Count memory that entries share, for as long as the result exists."""
        return Held(self, size)

    def pop(self, key: K) -> V | None:
        """Remove an entry, and return its value; None if there is none."""
        slot = self._slots.pop(key, None)
        if slot is None:
            if key not in self._pinned:
                return None
            slot = self._take_pinned(key)
        self.size -= slot.size
        self.budget.size -= slot.size
        return self._values.pop(key)

    def clear(self) -> None:
        """Remove all entries."""
        for key in [*self._values]:
            self.pop(key)

    def take_all(self) -> Iterable[V]:
        """Remove all entries in constant time, from a cache without pins or held memory. Iterating frees them."""
        values, slots = self._values, self._slots
        self._values, self._slots = {}, OrderedDict()
        self.get = self._values.get
        self.budget.size -= self.size
        self.size = 0
        return ((slots.popitem(), values.popitem())[1][1] for _ in range(len(values)))

    def evict_oldest(self) -> bool:
        """Evict the oldest entry that is not in use. Return False if the first L{SKIPPED_MAX} tries find none."""
        for _ in range(min(SKIPPED_MAX, len(self._slots))):
            key = next(iter(self._slots))
            if self._is_in_use is None or not self._is_in_use(self._values[key]):
                self._evict(key)
                return True
            self.touch(key)
        return False

    def _pin_slot(self, key: K) -> None:
        slot = self._pinned[key] = self._slots.pop(key)
        self._count_pinned(slot.size)

    def _take_pinned(self, key: K) -> _Slot:
        slot = self._pinned.pop(key)
        self._count_pinned(-slot.size)
        return slot

    def _count_pinned(self, size: int) -> None:
        self._pinned_bytes += size
        self.budget.pinned_bytes += size

    def _evict(self, key: K) -> None:
        value = self._values[key]
        self.pop(key)
        self.evictions += 1
        if self._on_evicted is not None:
            self._on_evicted(value)

    def _is_too_large(self, value: V, size: int) -> bool:
        budget = self.budget
        if size <= budget.bytes_max // 2:
            return False
        is_large = size > max(min(budget.limit * LARGEST_SHARE, budget.room), self._bytes_min)
        return is_large and not (self._is_in_use is not None and self._is_in_use(value))

    def _oldest_use(self) -> int:
        return next(iter(self._slots.values())).use


class Held:
    """Bytes that count for a cache until this object is freed."""

    __slots__ = ("_cache", "_size")

    def __init__(self, cache: SizedCache[Any, Any], size: int) -> None:
        self._cache, self._size = cache, size
        cache.size += size
        cache.budget.size += size

    def __del__(self) -> None:
        self._cache.size -= self._size
        self._cache.budget.size -= self._size
