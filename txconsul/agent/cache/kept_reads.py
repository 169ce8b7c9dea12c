"""
Serves the reads of keys with C{?kept}. The agent cache follows their changes, and L{KeptKeys} stores them.

A read that does not block is still sent to a server, as with C{?stale}. Otherwise it could not show a silent network,
or a new time of expiry, which does not change a key's index. But the client always gets the cache's response, since
only that is on the disk.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.cache.stored_entries import is_refusal
from txconsul.agent.stored.kept_keys import is_transient, without_transient
from txconsul.agent.stored.response_owners import ResponseKey
from txconsul.agent.stored.responses import StoredResponses
from txconsul.agent.stored.unconfirmed import TRY_SECONDS
from txconsul.basics.caching.core import Cache
from txconsul.basics.caching.entry import CachedType, CacheEntry
from txconsul.door.door_context import Ask
from txconsul.door.read_responses import CacheStatus, ReadResponse
from txconsul.errors import TooManyRequests, TxconsulError, Unavailable, is_acl_not_found
from txconsul.language.duration import SECOND
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.query import Context

#: Reads from the agent cache, given a method, its kind, a request and a context.
type _Read = Callable[[str, CachedType, KeyRequest, Context], Any]


class KeysNotKept(Unavailable):
    """No server responds to a read with C{?kept}, and the cached response is not a stored one."""

    is_fault = False
    text = "no server responds, and these keys are not kept for an outage"


class KeptReads:
    """The part of the agent cache that serves keys."""

    def __init__(
        self,
        core: Cache,
        drain: Callable[[], object],
        read: _Read,
        ask: Ask,
        stored: StoredResponses,
        clock: IReactorTime,
    ) -> None:
        """
        Prepare to serve reads.

        @param drain: carries out the core's outputs.
        @param ask: calls a method without the cache.
        """
        self._core = core
        self._drain = drain
        self._read = read
        self._ask = ask
        self._stored = stored
        self._keys = stored.keys
        self._clock = clock

    async def read(self, key: ResponseKey, kind: CachedType, request: KeyRequest, context: Context) -> ReadResponse:
        """
        Return the current keys. In an outage, return the stored ones, with an age of at least a second.

        @raise KeysNotKept: there is an outage, and the response is not stored, or is a single transient key.
        """
        kind = replace(kind, retention_seconds=self._keys.max_age)
        entry, current = self._core.entry(key), None
        if entry is not None and entry.index and entry.lost_at is None and not request.options.min_query_index:
            current = await self._confirm(entry, key, request, context)
        response: ReadResponse = await maybeDeferred(self._read, key[0], kind, request, context)
        entry, is_kept = self._core.entry(key), self._keys.has(key)
        if entry is None or entry.lost_at is None:
            if current is not None:
                response = replace(response, last_contact=current.last_contact, known_leader=current.known_leader)
            return replace(response, cached=CacheStatus(False, 0.0, is_kept))
        if not is_kept or is_transient(response.value):
            raise KeysNotKept()
        age = max(entry.age(self._clock.seconds()), 1.0)
        return replace(without_transient(response), cached=CacheStatus(True, age, is_kept))

    async def _confirm(
        self, entry: CacheEntry, key: ResponseKey, request: KeyRequest, context: Context
    ) -> ReadResponse | None:
        """Bring an entry up to date, and return a server's response. If there is none, mark the entry as old."""
        began, is_kept = self._clock.seconds(), self._keys.has(key)
        updating = Deferred.fromCoroutine(self._update(entry, request, context, is_kept=is_kept))
        try:
            return await (updating.addTimeout(TRY_SECONDS, self._clock) if is_kept else updating)
        except (TxconsulError, DeferredTimeout) as error:
            if is_refusal(error, entry):
                await self._stored.delete(key, request, is_token_unknown=is_acl_not_found(error))
                self._core.remove(entry, error)
                self._drain()
                raise
            if not is_kept:
                raise
            if not isinstance(error, TooManyRequests):  # the servers are there, and the entry follows them
                self._core.doubt(entry, began, self._clock.seconds())
                self._drain()
            return None

    async def _update(self, entry: CacheEntry, request: KeyRequest, context: Context, *, is_kept: bool) -> ReadResponse:
        """Read from a server. If the keys have changed, wait until the entry has got and stored that change."""
        method = entry.request[0]
        current: ReadResponse = await maybeDeferred(self._ask, method, request, context)
        cached = entry.value  # None if the entry was removed meanwhile
        if isinstance(cached, ReadResponse) and _is_outdated(cached, current, compares_keys=is_kept):
            options = replace(request.options, min_query_index=entry.index, max_query_time=int(TRY_SECONDS * SECOND))
            if entry.is_current:  # its blocking query may wait at a silent server, and ends only for a new index
                self._core.refetch(entry, self._clock.seconds())
            await maybeDeferred(self._read, method, entry.kind, replace(request, options=options), context)
        return current


def _is_outdated(cached: ReadResponse, current: ReadResponse, *, compares_keys: bool) -> bool:
    """
    Return whether a server's response shows a change that the cached one lacks.

    @param compares_keys: false if the responses may be too long for that.
    """
    if current.index != cached.index:  # without any key, it is the index of the whole store
        return current.index > cached.index and bool(current.value or cached.value)
    if current.hidden != cached.hidden:
        return True
    return compares_keys and _lasting(current) != _lasting(cached)


def _lasting(response: ReadResponse) -> object:
    value = without_transient(response).value
    return [*value] if isinstance(value, tuple) else value or None
