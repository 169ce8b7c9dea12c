"""
The agent cache: one shared entry for each distinct request, however many clients send it.

The core, L{txconsul.basics.caching.core}, makes the decisions. This module passes requests to it, and says which
entries must stay. L{CacheFetches} sends each I{fetch}, the call through the door that fills or refreshes an entry, and
L{WaitingClients} responds to those that wait. A client agent also I{stores} the responses that its programs and DNS
need in its data directory, so that it can restart while no server responds.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import partial
from itertools import count
from random import Random
from typing import Any, cast

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.agent.cache.cache_options import cache_options
from txconsul.agent.cache.expected_watches import ExpectedWatches
from txconsul.agent.cache.fetches import CacheFetches, call_denying_unchecked
from txconsul.agent.cache.kept_reads import KeptReads
from txconsul.agent.cache.proxy_data import ProxyData
from txconsul.agent.cache.sorted_queries import read_for_client
from txconsul.agent.cache.stored_entries import EntryStorage, Loaded
from txconsul.agent.cache.waiting_clients import NoCachedResponse, WaitingClients, response_for_client
from txconsul.agent.stored.kept_keys import KEY_METHODS
from txconsul.agent.stored.response_owners import ResponseKey
from txconsul.agent.stored.responses import StoredResponses
from txconsul.agent.tokens.default_token import WatchableCaller
from txconsul.agent.tokens.proxy_tokens import PROXY_SOURCE
from txconsul.api.dns.catalog_lookups import DNS_SOURCE
from txconsul.api.methods.mesh import ca, intentions
from txconsul.basics.caching.core import ENTRIES_MAX, Cache, CancelFetch, Changed, Deliver, DeliverError, Fetch
from txconsul.basics.caching.entry import (
    CachedResponse,
    CachedType,
    CacheEntry,
    FetchLimits,
    WaitingRequest,
)
from txconsul.basics.sized_cache import Budget
from txconsul.door.forwarding.to_server import CACHE_SOURCE
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import (
    StoredDataDropped,
)
from txconsul.interfaces import ICaller
from txconsul.records.catalog.prepared_queries import PreparedQueryExecuteRequest
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.codec.gomsgpack import encode
from txconsul.records.config_entry.requests import ConfigEntryQuery
from txconsul.records.mesh.discovery_chain import DiscoveryChainRequest
from txconsul.records.mesh.subscriptions import ENTRY_KINDS
from txconsul.records.query import Context, QueryOptions, ReadRequest
from txconsul.system.scheduling.core_driver import Driver
from txconsul.system.scheduling.time_slices import TimeSlicer

#: Bytes of an entry without its response: with its request, and the blocking query that refreshes it.
ENTRY_BYTES = 10_000
#: If the caches exceed their budget by more, no entry stays for the next request of a watch.
WATCHED_BYTES_MAX = 256 << 20


@implementer(ICaller)
class AgentCache:
    """
    Serves reads that allow it (C{options.use_cache}) from the cache, and passes on everything else.

    An entry's C{request} is the tuple (method, request, context) for its fetches, and its C{index} is 0 until it has a
    response. Draining the driver carries out the core's outputs.

    @ivar on_unavailable: called with the datacenter of each failed fetch, unless a server has refused the request.
    """

    _log = Logger("txconsul.cache")

    def __init__(
        self,
        door: WatchableCaller,
        kinds: Mapping[str, CachedType],
        clock: IReactorTime,
        rng: Random,
        limits: FetchLimits,
        default_query_time: float,
        max_query_time: float,
        budget: Budget,
        is_proxy_token: Callable[[str], bool],
        has_expired: Callable[[str], bool],
        stored: StoredResponses | None = None,
        denies_unchecked: bool = False,
    ) -> None:
        """
        Create the cache's core, and the driver that carries out its outputs.

        @param kinds: how responses are cached, by method.
        @param limits: how often one entry may be fetched.
        @param default_query_time: seconds that a blocking query waits by default.
        @param max_query_time: seconds that a blocking query waits at most.
        @param budget: the memory limit that all caches of the agent share.
        @param is_proxy_token: returns whether a registered proxy uses a token. Proxies' reads with it are not evicted.
        @param has_expired: returns whether a token is known to have expired.
        @param stored: the responses that outlast a restart; None if the agent stores none.
        @param denies_unchecked: whether a token that the servers cannot check loses its cached responses.
        """
        self._door = door
        self._ask = partial(call_denying_unchecked, door) if denies_unchecked else door.call
        self._kinds = kinds
        self._clock = clock
        self._budget = budget
        self._is_proxy_token = is_proxy_token
        self._has_expired = has_expired
        self._numbers = count()  # for unique keys, while the caches are switched off
        self._watches = ExpectedWatches(clock, budget)  # delays evictions between a client's blocking queries
        self._slices = TimeSlicer(clock)
        self._proxies = ProxyData(budget, is_proxy_token)  # pins the data of proxies in all caches
        self._core = Cache(
            limits,
            rng,
            budget,
            is_pinned=self._is_pinned,
            on_evicted=lambda: self._driver.schedule_drain(),
            on_proxy_use=self._proxies.review,
        )
        self._stored = None
        if stored is not None:
            self._stored = EntryStorage(stored, self._ask, self._is_roots, self._on_loaded)
            stored.on_dropped = self._on_stored_dropped
        self._closed = False
        self.on_unavailable: Callable[[str], object] = lambda datacenter: None
        self._clients = WaitingClients(self._core, clock, default_query_time, max_query_time)
        self._fetches = CacheFetches(
            self._core,
            lambda: self._driver.drain(),
            self._ask,
            self._stored,
            clock,
            budget,
            lambda datacenter: self.on_unavailable(datacenter),
        )
        self._driver = Driver(
            self._core,
            clock,
            {
                Fetch: self._fetches.start,
                Deliver: self._clients.deliver,
                DeliverError: self._clients.deliver_error,
                Changed: self._notify_watchers,
                CancelFetch: self._fetches.cancel,
            },
            failed=self._on_internal_error,
        )
        self._kept_reads = None
        if stored is not None and stored.keys.is_enabled:
            self._kept_reads = KeptReads(self._core, self._driver.drain, self._read, self._ask, stored, clock)

    @property
    def counts(self) -> Mapping[tuple[str, str], int]:
        """Counts of hits, misses and fetches; see L{Cache}."""
        return self._core.counts

    def __len__(self) -> int:
        """The number of cached responses."""
        return len(self._core)

    def limit(self, limits: FetchLimits) -> None:
        """Set how often a response may be fetched."""
        self._core.limits = limits

    def retry_now(self) -> None:
        """Repeat the failed fetches, since the servers are back."""
        self._core.retry_now(self._clock.seconds())
        self._driver.schedule_drain()

    # ---- ICaller ----

    def call(self, method: str, request: Any, context: Context) -> Any:
        """
        Serve a call from the cache if its method and options allow that. Otherwise pass it to the door.

        A prepared query can sort its result by the distance from the client's address, C{source.ip}. For such a
        request, L{read_for_client} uses one entry for all clients, and adds one per address only if the query sorts so.

        @return: a L{ReadResponse} with its C{cached} status, or a Deferred of one, if the cache serves the call.
        """
        kind = self._kinds.get(method)
        if kind is None or not request.options.use_cache or self._closed:
            return self._door.call(method, request, context)
        if method in KEY_METHODS:
            if self._kept_reads is None:
                return self._door.call(method, request, context)
            key = self._key(method, request, context.token)
            return Deferred.fromCoroutine(self._kept_reads.read(key, kind, request, context))
        if type(request) is not PreparedQueryExecuteRequest or not request.source.ip:
            return self._read(method, kind, request, context)
        return read_for_client(partial(self._read, method), kind, request, context, lambda: self._closed)

    def _read(
        self, method: str, kind: CachedType, request: Any, context: Context, fallback_after: float | None = None
    ) -> Any:
        """
        Return the cached response for a request, or a Deferred that waits for a first or a newer response.

        @param fallback_after: the seconds to wait, if the caller has another response to fall back on. Such an entry is
            not stored on disk.
        """
        options = request.options
        key: tuple[str, bytes, str] | tuple[str, bytes, str, int] = self._key(method, request, context.token)
        is_for_proxy, is_for_dns = context.source == PROXY_SOURCE, context.source == DNS_SOURCE
        # A budget of 0 switches the caches off, except for the data of proxies, kept keys and the CA's roots.
        if not (self._budget.bytes_max or is_for_proxy or method in KEY_METHODS or self._is_roots(method, request)):
            key = (*key[:3], next(self._numbers))  # a unique key, so that no other request shares the entry
        elif fallback_after is None and (is_for_dns or context.source == intentions.AUTHORIZE_SOURCE):
            self._keep(key[:3], request, is_for_dns)  # have the responses stored on disk
        elif not is_for_proxy and _is_for_native(request):
            self._keep_for_natives(key[:3])  # the same for a mesh-native service
        cached = self._core.ask(
            key,
            kind,
            (method, request, Context(token=context.token, source=CACHE_SOURCE)),  # becomes entry.request
            cache_options(kind, options, waits_for_rate=not is_for_dns),  # DNS does not wait for the fetch rate limit
            self._clock.seconds(),
            ENTRY_BYTES + 4 * (len(key[1]) + len(context.token)),  # the estimated size of a new entry
            is_for_proxy,
        )
        if type(cached) is CachedResponse:
            if not kind.refreshes:  # not refreshed in the background, so the core may have scheduled a fetch now
                self._driver.schedule_drain()
            return response_for_client(cached)
        assert isinstance(cached, WaitingRequest)
        if cached.entry.on_removed is None:  # only a new entry lacks this callback
            self._on_new_entry(cached.entry)
        waiting = self._clients.add(cached, options, fallback_after)
        self._driver.drain()
        return waiting

    def keep_for(self, service_id: str, token: str, method: str, request: ReadRequest) -> None:
        """Store the latest response to a read on disk, for as long as the local service C{service_id} is registered."""
        if self._stored is not None and method in self._kinds:
            key = self._key(method, request, token)
            if self._stored.responses.add_owner(service_id, key):  # true if newly needed, and not yet on disk
                self._refetch_for_storing(key)

    def keep_for_caller(self, caller_id: str, token: str, method: str, request: ReadRequest) -> None:
        """Like L{keep_for}, for a limited number of reads of a program that need not be registered."""
        key = self._key(method, request, token)
        if self._stored is not None and self._stored.responses.add_limited(caller_id, key):
            self._refetch_for_storing(key)

    def stop_keeping(self, service_id: str, method: str, request: ReadRequest) -> None:
        """Undo L{keep_for}, for all tokens of the service."""
        if self._stored is not None and method in self._kinds:
            self._stored.responses.remove_owner(service_id, method, self._key(method, request, "")[1])

    def release(self, token: str, method: str, request: ReadRequest) -> None:
        """
        Remove the entry of a read that a proxy no longer needs, so that it is no longer refreshed. The entry stays if
        DNS or a waiting request needs it, if all tokens share it, or while no server responds (C{lost_at} is set).
        """
        if method not in self._kinds:
            return
        key = self._key(method, request, token)
        if self._stored is not None and self._stored.responses.is_for_dns(key):
            return
        entry = self._core.entry(key)
        if entry is not None and entry.kind.by_token and not entry.waiters and entry.lost_at is None:
            self._core.remove(entry, NoCachedResponse())
            self._driver.drain()

    def release_token(self, token: str) -> None:
        """Allow the eviction of what proxies have read with a token, since no registered one uses it any more."""
        self._slices.run(self._proxies.release(token))

    def watch(
        self, calls: Iterable[tuple[str, Any]], callback: Callable[[], object], token: str = ""
    ) -> Callable[[], None] | None:
        """
        Call C{callback} once, as soon as the response to any of the given reads may have changed. For a cached
        response, that is when another one replaces it, when it is dropped, or when it must be requested again to stay
        in the cache. The door watches the other reads.

        @param calls: the reads, each as a method's name and its request record.
        @param callback: called in the turn of the change. It must not raise.
        @param token: the token with which the reads were made.
        @return: a function that cancels the watch, or None if a read cannot be watched (e.g. it is not cached yet).
        """
        keys: list[Hashable] = []
        uncached: list[tuple[str, object]] = []
        for method, request in calls:
            if method in self._kinds and request.options.use_cache:
                keys.append(self._key(method, request, token))
            else:
                uncached.append((method, request))
        if not keys:
            return self._door.watch(uncached, callback, token)
        watcher = _Watcher(self._core, keys, callback)
        watchable = all(self._core.watch(key, watcher) for key in keys)
        if watchable and uncached:
            watcher.stop_uncached = self._door.watch(uncached, watcher, token)
            watchable = watcher.stop_uncached is not None
        if watchable:
            return watcher.stop
        watcher.stop()
        return None

    def watch_token(self, token: str, callback: Callable[[], object]) -> Callable[[], None]:
        """See L{WatchableCaller}."""
        return self._door.watch_token(token, callback)

    def close(self) -> None:
        """Drop all entries, because the agent stops. Waiting requests get the cached response, or else an error."""
        self._closed = True
        self._core.clear(NoCachedResponse(), self._clock.seconds())
        self._driver.drain()
        self._driver.stop()
        self._watches.stop()

    def _on_internal_error(self, failure: Failure) -> None:
        """Disable the cache after a bug in it, and fail the waiting requests. The door gets all later ones."""
        self._log.failure("the cache failed, and is not used any more", failure)
        self._closed = True
        self._clients.fail_all()

    def _is_pinned(self, entry: CacheEntry) -> bool:
        """
        Return whether an entry must not be evicted. A proxy's data and the CA's roots are needed while no server
        responds. A response from a subscription (C{streamed}) stays while there is room and its client is expected to
        repeat a blocking query, which would otherwise need all instances from a server again. Kept keys are stored
        only while their entry follows them.
        """
        if entry.is_for_proxy and self._is_proxy_token(entry.request[2].token):
            return True
        if isinstance(entry.value, ReadResponse) and entry.value.streamed and not entry.is_for_proxy:
            has_room = len(self._core) < ENTRIES_MAX and self._budget.size <= self._budget.limit + WATCHED_BYTES_MAX
            return has_room and self._watches.delay_eviction(entry.watched_at)
        if entry.request[0] in KEY_METHODS:
            return self._stored is not None and self._stored.responses.keys.has(cast("ResponseKey", entry.key))
        return bool(entry.index) and self._is_roots(*entry.request[:2])

    def _is_roots(self, method: str, request: Any) -> bool:
        """Return whether a request asks for the CA's root certificates, and names nothing but a datacenter."""
        if method != ca.roots.name:
            return False
        # Such an entry is never evicted. With other fields, such as a filter, clients could create any number of them.
        return self._key(method, request, "") == self._key(method, type(request)(datacenter=request.datacenter), "")

    def _on_new_entry(self, entry: CacheEntry) -> None:
        """Watch the token of a new entry for changed permissions, and load the entry's response if it is on disk."""
        token = entry.request[2].token
        unwatch = self._door.watch_token(token, partial(self._on_token_changed, entry)) if entry.kind.by_token else None
        entry.on_removed = partial(self._on_removed, entry, unwatch)
        if self._stored is not None:
            self._stored.on_added(entry)

    def _on_removed(self, entry: CacheEntry, unwatch: Callable[[], None] | None) -> None:
        """Stop watching a removed entry's token. Unless the cache is closed, mark its response on disk as outdated."""
        if unwatch is not None:
            unwatch()
        if self._stored is not None:
            self._stored.on_removed(entry, self._closed)

    # ---- stored responses ----

    def _keep(self, key: ResponseKey, request: Any, is_for_dns: bool) -> None:
        """Mark a request of DNS or of C{/v1/agent/connect/authorize}, so that its responses are stored on disk."""
        if self._stored is not None:
            responses = self._stored.responses
            is_new_need = responses.add_dns_request(key) if is_for_dns else responses.add_authorization(key, request)
            if is_new_need:
                self._refetch_for_storing(key)

    def _keep_for_natives(self, key: ResponseKey) -> None:
        """Mark a mesh-native service's request, so that its responses are stored."""
        if self._stored is not None and self._stored.responses.add_upstream(key):
            self._refetch_for_storing(key)

    def _refetch_for_storing(self, key: Hashable) -> None:
        """Fetch an entry again if it already has a server's response, since only a fetch writes a response to disk."""
        entry = self._core.entry(key)
        if entry is not None and entry.index and not entry.is_stored:  # is_stored: its response was loaded from disk
            self._refetch(entry)

    def _on_loaded(self, entry: CacheEntry, loaded: Loaded) -> None:
        """Give the core an entry's response from disk, or None if there is none, to serve until a server responds."""
        stored, size = None, 0
        if loaded is not None:
            response, size = self._fetches.with_view(entry, loaded[0])
            stored = CachedResponse(response.index, response, hit=True, age=loaded[1])
        self._core.on_stored(entry, stored, size, self._clock.seconds())
        self._driver.drain()

    def _on_stored_dropped(self, key: ResponseKey) -> None:
        """Remove an entry that was loaded from disk, because its stored response must no longer be used."""
        entry = self._core.entry(key)
        if entry is not None and entry.is_stored:
            self._core.remove(entry, StoredDataDropped())
            self._driver.drain()

    # ---- keys, tokens and watchers ----

    def _key(self, method: str, request: ReadRequest, token: str) -> tuple[str, bytes, str]:
        """
        Return the cache key of a request: its method, its encoded fields, and its token if the response depends on
        that. Query options other than the filter are left out, and tags are sorted.
        """
        normalized = msgspec.structs.replace(request, options=QueryOptions(filter=request.options.filter))
        tags = getattr(request, "service_tags", None)
        if tags:
            normalized = msgspec.structs.replace(normalized, service_tags=tuple(sorted(tags)))
        return method, encode(normalized), token if self._kinds[method].by_token else ""

    def _on_token_changed(self, entry: CacheEntry) -> None:
        """Fetch an entry again because its token's permissions have changed, or remove it if the token expired."""
        token = entry.request[2].token
        if self._has_expired(token) or (self._stored is not None and self._stored.responses.has_expired(token)):
            self._core.remove(entry, ACLNotFound())
        self._refetch(entry)  # does nothing for a removed entry

    def _refetch(self, entry: CacheEntry) -> None:
        self._core.refetch(entry, self._clock.seconds())
        self._driver.drain()

    def _notify_watchers(self, changed: Changed) -> None:
        for watcher in changed.watchers:
            watcher()


class _Watcher:
    """Calls C{callback} once, when the first of the cache entries with the given C{keys} changes."""

    def __init__(self, core: Cache, keys: list[Hashable], callback: Callable[[], object]) -> None:
        self._core = core
        self._keys = keys
        self._callback: Callable[[], object] | None = callback
        self.stop_uncached: Callable[[], None] | None = None  # cancels the door's watch of any uncached reads

    def __call__(self) -> None:
        """Stop watching and call the callback, unless that has happened already."""
        callback = self._callback
        if callback is not None:
            self.stop()
            callback()

    def stop(self) -> None:
        """Stop watching the cache entries and the uncached reads, without calling the callback."""
        self._callback = None
        for key in self._keys:
            self._core.unwatch(key, self)
        if self.stop_uncached is not None:
            self.stop_uncached()


def _is_for_native(request: object) -> bool:
    """Return whether a mesh-native service needs a read: of an upstream's instances or routes, or of its settings."""
    match request:
        case ServiceSpecificRequest():
            return request.connect
        case ConfigEntryQuery():
            return request.kind in ENTRY_KINDS and bool(request.name)
    return type(request) is DiscoveryChainRequest
