"""
The stored responses to reads of keys with C{?kept}.

Rule 1: a response is stored only while the agent cache follows its changes, so that each deletion reaches the disk.
Rule 2: keys that the servers release or delete by themselves are never stored. These are called I{transient}.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.callers import Callers
from txconsul.agent.stored.items import StoredItems
from txconsul.agent.stored.response_format import encode_response, index_of, item_key, value_of
from txconsul.agent.stored.response_owners import ResponseKey
from txconsul.api.methods.kv import keys
from txconsul.door.read_responses import ReadResponse
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.lock_flags import MUTEX_FLAGS, SEMAPHORE_FLAGS
from txconsul.records.query import ReadRequest
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.throttled_log import ThrottledLog

#: The kind of the items.
KEYS = "keys"
KEY_METHODS = frozenset({keys.get.name, keys.list_.name})
#: The most responses for a token; the most bytes of one response, and of all. Further ones are not stored.
RESPONSES_MAX, RESPONSE_BYTES_MAX, BYTES_MAX = 100, 1 << 20, 16 << 20
#: The bytes that a key counts beside its name and value, and the least that a response counts: one block of the disk.
_KEY_BYTES, _RESPONSE_BYTES_MIN = 100, 4096


def is_transient(entry: object) -> bool:
    """Return whether a value is a key that expires, that a session holds, or that belongs to a lock or a semaphore."""
    return isinstance(entry, DirEntry) and bool(
        entry.session or entry.expires_at or entry.flags in (MUTEX_FLAGS, SEMAPHORE_FLAGS)
    )


def without_transient(response: ReadResponse[Any]) -> ReadResponse[Any]:
    """Return a response without its transient keys."""
    entries = _entries_of(response.value)
    if not any(map(is_transient, entries)):
        return response
    lasting = None if isinstance(response.value, DirEntry) else [one for one in entries if not is_transient(one)]
    return replace(response, value=lasting, view=None)


class _Kept(Struct, frozen=True):
    """@ivar index: the last one that a server has sent. That of the item stays while its keys are the same."""

    size: int
    index: int


class KeptKeys:
    """
    Decides which responses with keys are stored, and writes them.

    @ivar on_unfollowed: called when the agent cache stops following a stored response.
    """

    def __init__(self, items: StoredItems, callers: Callers, clock: IReactorTime, *, is_enabled: bool) -> None:
        """
        Begin without followed responses.

        @param is_enabled: if false, nothing is stored, and the keys of earlier runs are deleted at the start.
        """
        self.is_enabled = is_enabled
        self.on_unfollowed: Callable[[], object] = lambda: None
        self._items = items
        self._callers = callers
        self._slices = TimeSlicer(clock)
        self._log = ThrottledLog(clock, "txconsul.cache")
        #: The followed responses, by the keys of their items; their number for each token; and their bytes.
        self._kept: dict[str, _Kept] = {}
        self._counts: Counter[str] = Counter()
        self._bytes = 0
        if not is_enabled:
            items.when_loaded().addCallback(lambda _: self.delete_unfollowed())

    @property
    def max_age(self) -> float:
        """Return the seconds of C{cache.persist_max_age}."""
        return self._items.limits.max_age

    def has(self, key: ResponseKey) -> bool:
        """Return whether a response is stored, and is not too old."""
        return self._items.get(KEYS, item_key(key)) is not None

    def is_behind(self, key: ResponseKey, index: int) -> bool:
        """Return whether a response with this index may be older than the stored one."""
        kept = self._kept.get(item_key(key))
        return kept is not None and index < kept.index

    def follow(self, key: ResponseKey) -> None:
        """Record that the agent cache has an entry for a response, so that an item of an earlier run stays."""
        name = item_key(key)
        if name not in self._kept and (item := self._items.get(KEYS, name)) is not None:
            self._add(key, _Kept(max(len(item.data), _RESPONSE_BYTES_MIN), index_of(item.data)))

    def unfollow(self, key: ResponseKey) -> None:
        """Record that the agent cache has removed the entry of a response."""
        self._discard(key)
        self._callers.release(key[2], "", key)
        if self._items.has(KEYS, item_key(key)):
            self.on_unfollowed()

    def unfollowed(self) -> list[str]:
        """Return the keys of the items whose changes the agent cache does not follow."""
        return [name for name in self._items.keys(KEYS) if name not in self._kept]

    def delete_unfollowed(self) -> None:
        """Delete the items whose changes the agent cache does not follow."""
        for name in self.unfollowed():
            self._items.delete(KEYS, name)

    async def store(self, key: ResponseKey, request: ReadRequest, response: ReadResponse[Any]) -> None:
        """Store a server's response. If it cannot be kept, delete the former one. Apply it only afterwards."""
        name, size = item_key(key), _size_of(response.value)
        self._discard(key)
        if is_transient(response.value) or not self._has_room(key[2], size):
            self._callers.release(key[2], "", key)
            await self._items.delete(KEYS, name)
            return
        owner = self._add(key, _Kept(size, response.index))
        data = await self._slices.run(encode_response(key[0], request, without_transient(response)))
        await self._put(name, data, owner)

    def _put(self, name: str, data: bytes, owner: str) -> Deferred[None]:
        old = self._items.get(KEYS, name)
        if old is not None and value_of(old.data) == value_of(data) and index_of(old.data) <= index_of(data):
            data = old.data  # the index also grows with transient keys, and that of a missing key with any write
        return self._items.put(KEYS, name, data, [owner])

    def _has_room(self, token: str, size: int) -> bool:
        """Return whether another response of this size may be stored for a token. If not, warn about the limit."""
        if size > RESPONSE_BYTES_MAX:
            limit = f"{RESPONSE_BYTES_MAX >> 20} MiB for a read"
        elif self._bytes + size > BYTES_MAX:
            limit = f"{BYTES_MAX >> 20} MiB for all reads"
        elif self._counts[token] >= RESPONSES_MAX:
            limit = f"{RESPONSES_MAX} reads for a token"
        else:
            return True
        self._log.warn(limit, "Keys are not kept for an outage, since the limit is {limit}", limit=limit)
        return False

    def _add(self, key: ResponseKey, kept: _Kept) -> str:
        """Count a response, and return the owner of its item."""
        self._kept[item_key(key)] = kept
        self._counts[key[2]] += 1
        self._bytes += kept.size
        owner = self._callers.add(key[2], "", key)
        assert owner is not None  # only callers with a name have a limit
        return owner

    def _discard(self, key: ResponseKey) -> None:
        if (kept := self._kept.pop(item_key(key), None)) is not None:
            self._bytes -= kept.size
            self._counts[key[2]] -= 1
            if not self._counts[key[2]]:
                del self._counts[key[2]]


def _entries_of(value: Any) -> Sequence[DirEntry]:
    return (value,) if isinstance(value, DirEntry) else value or ()


def _size_of(value: object) -> int:
    """Return the bytes that a response counts. For one with far too many keys, this is only a lower bound."""
    entries = _entries_of(value)
    size = len(entries) * _KEY_BYTES
    if size <= RESPONSE_BYTES_MAX:
        size += sum([len(entry.key) + len(entry.value or b"") for entry in entries])
    return max(size, _RESPONSE_BYTES_MIN)
