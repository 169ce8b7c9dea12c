"""
The cache: its entries, the requests that wait for them, and the fetches.

Rule 1: there is one fetch at a time for an entry, for any number of waiting requests.
Rule 2: no I/O here. Requests, responses and the time are arguments; outputs are queued until L{Cache.take_output}
returns them. Rule 3: an entry survives when its source cannot be reached, but not when the source refuses. So a client
that has lost its permission does not get the response from the cache.

Source: Consul's page on agent caching (its two types, and the meaning of C{Age}).
Departures: C{stale-if-error} works as on that page (Consul 1.21 returns the error); a refusal removes an entry (Consul
keeps its value); if an index decreases, after a restore, all waiting requests get the response.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Hashable
from heapq import heappop, heappush
from random import Random

from msgspec import Struct

from txconsul.basics.caching.entry import (
    WATCH_INDEX_MIN,
    CachedResponse,
    CachedType,
    CacheEntry,
    CacheOptions,
    FetchLimits,
    WaitingRequest,
    backoff,
)
from txconsul.basics.sized_cache import Budget, SizedCache

#: The most entries beside those of proxies. Beyond that, the least recently used one is removed. Each may have an open
#: blocking query at a server.
ENTRIES_MAX = 16384

#: A response without changes that arrives sooner than this was not from a blocking query.
QUICK_SECONDS = 1.0
#: L{Cache.retry_now} spreads its fetches over so many seconds, so that thousands do not start in one turn.
RETRY_NOW_SECONDS = 1.0


class Fetch(Struct, frozen=True):
    """
    Send an entry's request, and report the result to L{Cache.on_fetched} or L{Cache.on_fetch_failed}.

    @ivar number: to be passed with the result.
    @ivar min_index: wait for a higher index; 0 for no wait.
    @ivar is_short: wait only for some seconds, since the response may already differ at that index.
    """

    entry: CacheEntry
    number: int
    min_index: int
    is_short: bool = False


class Deliver(Struct, frozen=True):
    """Respond to these waiting requests."""

    waiters: tuple[WaitingRequest, ...]
    response: CachedResponse


class DeliverError(Struct, frozen=True):
    """Fail these waiting requests."""

    waiters: tuple[WaitingRequest, ...]
    error: Exception


class Changed(Struct, frozen=True):
    """Notify these watchers, once, that a response has changed."""

    watchers: tuple[Callable[[], object], ...]


class CancelFetch(Struct, frozen=True):
    """The response to this fetch is no longer needed."""

    number: int


class Cache:
    """
    The cached responses of an agent.

    @ivar limits: may be replaced at any time.
    @ivar counts: event counters: C{("hit", kind)}, C{("miss_new", kind)}, C{("miss_block", kind)}, C{("fetch_success",
        kind)}, C{("fetch_error", kind)}, of those C{("fetch_refused", kind)}, and C{("evict_expired", "")}.
    @param is_pinned: whether an entry must not be evicted.
    @param on_evicted: called after an eviction, which another cache may cause. There may be new outputs then.
    @param on_proxy_use: called with an entry of a proxy when requests have come or gone, and when it is removed.
    """

    def __init__(
        self,
        limits: FetchLimits,
        rng: Random,
        budget: Budget,
        is_pinned: Callable[[CacheEntry], bool],
        on_evicted: Callable[[], object] = lambda: None,
        entries_max: int = ENTRIES_MAX,
        on_proxy_use: Callable[[CacheEntry], object] = lambda entry: None,
    ) -> None:
        self.limits = limits
        self.counts: Counter[tuple[str, str]] = Counter()
        self._rng = rng
        self._entries_max = entries_max
        self._is_pinned = is_pinned
        self._on_evicted = on_evicted
        self._on_proxy_use = on_proxy_use
        self._entries: SizedCache[Hashable, CacheEntry] = SizedCache(
            "agent_cache", budget, is_reserved=False, is_in_use=self._is_in_use, on_evicted=self._evict
        )
        #: By retention time: the entries in the order of their last use, which is that of their expiration.
        self._by_retention: dict[float, OrderedDict[CacheEntry, None]] = {}
        #: A heap of the fetches to start: time, a number for a unique order, and the entry.
        #: Outdated timers stay until they are due.
        self._timers: list[tuple[float, int, CacheEntry]] = []
        self._numbers = 0
        self._output: list[object] = []

    def __len__(self) -> int:
        return len(self._entries)

    # ---- requests ----

    def ask(
        self,
        key: Hashable,
        kind: CachedType,
        request: object,
        options: CacheOptions,
        now: float,
        size: int = 0,
        is_for_proxy: bool = False,
    ) -> CachedResponse | WaitingRequest:
        """
        Return the cached response for a key, if it is good enough; otherwise a waiter, which a later L{Deliver} or
        L{DeliverError} contains.

        @param request: for the source, if there is no entry yet.
        @param size: the bytes of such an entry, to which those of its value are added.
        """
        entry = self._entries.get(key)
        is_new = entry is None
        if entry is None:
            entry = CacheEntry(key, kind, request, self.limits, now)
            self._by_retention.setdefault(kind.retention_seconds, OrderedDict())[entry] = None
        else:
            self._mark_used(entry, now)
        entry.is_for_proxy |= is_for_proxy
        is_held = not (options.waits_for_rate or entry.fetch) and entry.index and entry.ready_at(self.limits, now) > now
        if (is_satisfied := entry.satisfies(options, now)) or is_held:
            if not is_satisfied:
                self._schedule_fetch(entry, now, now)
            self.counts["hit", kind.name] += 1
            self._entries.hits += 1
            if options.min_index >= WATCH_INDEX_MIN:
                entry.watched_at = now
            if is_for_proxy:
                self._on_proxy_use(entry)
            return entry.response(True, now)
        self.counts["miss_block" if kind.blocks and options.min_index else "miss_new", kind.name] += 1
        waiter = WaitingRequest(entry, options)
        entry.waiters[waiter] = None
        if is_for_proxy:
            self._on_proxy_use(entry)
        if is_new:
            if self._entries.count_unpinned() >= self._entries_max:
                self._entries.evict_oldest()
            self._entries.put(key, entry, size)
        self._schedule_fetch(entry, now, now)
        return waiter

    def entry(self, key: Hashable) -> CacheEntry | None:
        """The entry with a key, if there is one."""
        return self._entries.get(key)

    def remove(self, entry: CacheEntry, error: Exception) -> None:
        """Remove an entry whose value must not be used any more, and fail its requests."""
        if self._entries.get(entry.key) is entry:
            self._remove_entry(entry, error)

    def on_timeout(self, waiter: WaitingRequest, now: float) -> CachedResponse | None:
        """A waiting request timed out: return the present response, if there is one."""
        response = waiter.entry.response(False, now) if waiter.entry.index else None
        if waiter.options.min_index >= WATCH_INDEX_MIN:
            waiter.entry.watched_at = now
        self.remove_waiter(waiter)
        return response

    def remove_waiter(self, waiter: WaitingRequest) -> None:
        """Remove a waiting request that was cancelled."""
        waiter.entry.waiters.pop(waiter, None)
        self._keeps(waiter.entry)

    def waiting(self) -> list[WaitingRequest]:
        """All waiting requests."""
        return [waiter for entry in self._entries.values() for waiter in entry.waiters]

    def watch(self, key: Hashable, watcher: Callable[[], object]) -> bool:
        """
        Add C{watcher} to an entry. A L{Changed} contains it when the response has changed, or when the entry must be
        requested again because it was not used for long.

        @return: whether the entry exists, has a value and is kept up to date.
        """
        entry = self._entries.get(key)
        if entry is None or not entry.index or not entry.kind.refreshes:
            return False
        entry.watchers[watcher] = None
        return True

    def unwatch(self, key: Hashable, watcher: Callable[[], object]) -> None:
        """Remove a watcher."""
        entry = self._entries.get(key)
        if entry is not None:
            entry.watchers.pop(watcher, None)

    def refetch(self, entry: CacheEntry, now: float) -> None:
        """Replace the running fetch by one that does not wait, because the response may have changed at its index."""
        if self._entries.get(entry.key) is entry:
            self._cancel_fetch(entry)
            entry.is_current, entry.is_settling, entry.held_until = False, True, 0.0
            self._schedule_fetch(entry, now, now)

    def doubt(self, entry: CacheEntry, since: float, now: float) -> None:
        """Let a response age until a new fetch succeeds, because its source has not responded to another request."""
        if entry.lost_at is None:
            entry.lost_at = since
            self.refetch(entry, now)

    def retry_now(self, now: float) -> None:
        """End the pauses of the entries whose last fetch has failed."""
        for entry in self._entries.values():
            if entry.failures and entry.fetch_at is not None:
                entry.failures = 1
                self._schedule_fetch(entry, now + self._rng.random() * RETRY_NOW_SECONDS, now)

    def clear(self, error: Exception, now: float) -> None:
        """Remove all entries. Waiting requests get the present response, or else the error."""
        for entry in self._entries.values():
            if entry.index:
                self._deliver(entry, list(entry.waiters), now)
            self._remove_entry(entry, error)

    # ---- responses ----

    def on_fetched(
        self, entry: CacheEntry, number: int, index: int, value: object, size: int, now: float, is_changed: bool = False
    ) -> None:
        """
        Store the response to a fetch, and deliver it to the requests that wait for it.

        @param index: that of the value; 0 if the source has none. Such a source, and one that did not wait although
            requested, is retried with pauses like a failing one, so that there is no busy loop.
        @param size: the approximate size of the value in bytes.
        @param is_changed: the value is new, even if its index is not.
        """
        if entry.fetch != number:
            return
        entry.fetch = 0
        kind = entry.kind
        self.counts["fetch_success", kind.name] += 1
        before, entry.index = entry.index, index or 1
        entry.peak_index = max(entry.peak_index, before)
        is_amended = is_changed and entry.index == before
        waited = entry.index != before or is_amended or not entry.is_current or now - entry.started_at >= QUICK_SECONDS
        entry.is_current, entry.awaits_stored, entry.is_stored = True, False, False
        entry.is_settling |= is_amended
        entry.failures = 0 if index and waited else entry.failures + 1
        entry.value = value
        entry.fetched_at = now
        ends_proxy_outage = entry.is_for_proxy and entry.lost_at is not None  # a proxy keeps its error until a response
        entry.lost_at = None
        if entry.index != before or is_amended:
            self._notify_watchers(entry)
        if kind.blocks and entry.index >= before and not is_amended and not ends_proxy_outage:
            ready_waiters = [waiter for waiter in entry.waiters if waiter.options.min_index < entry.index]
        else:
            ready_waiters = list(entry.waiters)
        self._deliver(entry, ready_waiters, now)
        self._set_size(entry, size)
        if self._keeps(entry) and (kind.refreshes or entry.waiters):
            self._schedule_fetch(entry, now + min(backoff(entry.failures, self._rng), kind.pause_seconds_max), now)

    def hold(self, entry: CacheEntry, until: float) -> None:
        """Let no request start a fetch before C{until}, if the entry has a value that is refreshed anyway."""
        if entry.index and entry.kind.refreshes:
            entry.held_until = until

    def on_stored(self, entry: CacheEntry, stored: CachedResponse | None, size: int, now: float) -> None:
        """
        Use a stored response until the source responds, because the source has not responded in time.

        @param stored: None if no stored response was found.
        """
        if not entry.awaits_stored:
            return
        entry.awaits_stored = False
        if stored is not None:
            entry.index, entry.value = stored.index or 1, stored.value
            entry.is_stored, entry.is_current = True, False
            entry.fetched_at = entry.lost_at = now - stored.age
            ready_waiters = [
                waiter
                for waiter in entry.waiters
                if entry.satisfies(waiter.options, now)
                or (not entry.kind.refreshes and waiter.options.stale_if_error > stored.age)
            ]
            self._deliver(entry, ready_waiters, now)
            self._set_size(entry, size)
        if self._keeps(entry) and entry.waiters:
            self._schedule_fetch(entry, now, now)

    def on_growth(self, entry: CacheEntry, value: object, size: int) -> None:
        """Add to the size of an entry, because an encoded form of its value was cached with it."""
        if entry.value is value and self._entries.get(entry.key) is entry:
            self._set_size(entry, entry.size + size)

    def on_fetch_failed(self, entry: CacheEntry, number: int, error: Exception, refused: bool, now: float) -> None:
        """
        Handle a failed fetch: fail the waiting requests or give them a stale value, and retry if the type refreshes.

        @param refused: whether the source responded with a refusal.
        """
        if entry.fetch != number:
            return
        entry.fetch = 0
        kind = entry.kind
        self.counts["fetch_error", kind.name] += 1
        if refused:
            self.counts["fetch_refused", kind.name] += 1
            self._remove_entry(entry, error)
            return
        entry.failures += 1
        entry.is_current = False  # a restore or changed permissions may be missed now
        if kind.refreshes:
            entry.lost_at = now if entry.lost_at is None else entry.lost_at
        else:
            age = entry.age(now)
            accept_stale = [waiter for waiter in entry.waiters if entry.index and waiter.options.stale_if_error > age]
            self._deliver(entry, accept_stale, now, hit=True)
        if not entry.awaits_stored:
            self._deliver_error(entry, error)
        if self._keeps(entry) and kind.refreshes:
            self._schedule_fetch(entry, now + min(backoff(entry.failures, self._rng), kind.pause_seconds_max), now)

    # ---- time ----

    def wake(self, now: float) -> None:
        """Do what is due at C{now}: repeat fetches, and remove unused entries."""
        while self._timers and self._timers[0][0] <= now:
            when, _, entry = heappop(self._timers)
            if entry.fetch_at == when:
                self._start_fetch(entry, now)
        for retention_seconds, queue in self._by_retention.items():
            while queue:
                entry = next(iter(queue))
                if entry.used_at + retention_seconds > now:
                    break
                if not self._renew_if_used(entry, now):
                    self.counts["evict_expired", ""] += 1
                    self._remove_entry(entry, None)

    def next_deadline(self) -> float | None:
        """When L{wake} has work next."""
        deadlines = [next(iter(queue)).used_at + seconds for seconds, queue in self._by_retention.items() if queue]
        while self._timers and self._timers[0][2].fetch_at != self._timers[0][0]:
            heappop(self._timers)
        if self._timers:
            deadlines.append(self._timers[0][0])
        return min(deadlines, default=None)

    def take_output(self) -> list[object]:
        """Return the outputs since the last call, to be carried out in this order."""
        output, self._output = self._output, []
        return output

    # ---- entries ----

    def _mark_used(self, entry: CacheEntry, now: float) -> None:
        entry.used_at = now
        self._entries.touch(entry.key)
        self._by_retention[entry.kind.retention_seconds].move_to_end(entry)

    def _renew_if_used(self, entry: CacheEntry, now: float) -> bool:
        """
        Renew an entry at the end of its retention if it has waiters or watchers, and return whether it was renewed.
        Watchers may use the response without requesting it, so they are notified to request it again.
        """
        if not (entry.waiters or entry.watchers):
            return False
        self._notify_watchers(entry)
        self._mark_used(entry, now)
        return True

    def _set_size(self, entry: CacheEntry, size: int) -> None:
        added, entry.size = size - entry.size, size
        self._entries.grow(entry.key, added)

    def _keeps(self, entry: CacheEntry) -> bool:
        """Whether an entry stays, after its requests have got their responses."""
        if entry.is_for_proxy:
            self._on_proxy_use(entry)
        self._entries.release(entry.key)
        return self._entries.get(entry.key) is entry

    def _is_in_use(self, entry: CacheEntry) -> bool:
        """Waiting requests are limited by the number of connections."""
        return bool(entry.waiters) or self._is_pinned(entry)

    def _evict(self, entry: CacheEntry) -> None:
        self._remove_entry(entry, None)
        self._on_evicted()

    def _remove_entry(self, entry: CacheEntry, error: Exception | None) -> None:
        self._entries.pop(entry.key)
        if entry.is_for_proxy:
            entry.is_for_proxy = False
            self._on_proxy_use(entry)
        del self._by_retention[entry.kind.retention_seconds][entry]
        entry.awaits_stored = False
        entry.value = None  # a timer or a cancelled fetch may still refer to the entry
        self._cancel_fetch(entry)
        entry.fetch_at = None
        self._notify_watchers(entry)
        if entry.on_removed is not None:
            self._output.append(Changed((entry.on_removed,)))
            entry.on_removed = None
        if error is not None:
            self._deliver_error(entry, error)

    # ---- outputs ----

    def _schedule_fetch(self, entry: CacheEntry, when: float, now: float) -> None:
        """Fetch at C{when}, or later if the rate limit requires it."""
        if entry.fetch:
            return
        when = max(when, entry.ready_at(self.limits, now))
        if when <= now:
            self._start_fetch(entry, now)
        elif entry.fetch_at is None or when < entry.fetch_at:
            entry.fetch_at = when
            self._numbers += 1
            heappush(self._timers, (when, self._numbers, entry))

    def _start_fetch(self, entry: CacheEntry, now: float) -> None:
        entry.take_token(self.limits, now)
        entry.started_at = now
        entry.fetch_at = None
        self._numbers += 1
        entry.fetch = self._numbers
        if entry.kind.blocks and entry.is_current:
            self._output.append(Fetch(entry, entry.fetch, entry.index, entry.is_settling))
            entry.is_settling = False
        else:
            self._output.append(Fetch(entry, entry.fetch, 0))

    def _cancel_fetch(self, entry: CacheEntry) -> None:
        if entry.fetch:
            self._output.append(CancelFetch(entry.fetch))
            entry.fetch = 0

    def _deliver(self, entry: CacheEntry, waiters: list[WaitingRequest], now: float, hit: bool = False) -> None:
        if waiters:
            for waiter in waiters:
                del entry.waiters[waiter]
                if waiter.options.min_index >= WATCH_INDEX_MIN:
                    entry.watched_at = now
            self._output.append(Deliver(tuple(waiters), entry.response(hit, now)))

    def _deliver_error(self, entry: CacheEntry, error: Exception) -> None:
        if entry.waiters:
            self._output.append(DeliverError(tuple(entry.waiters), error))
            entry.waiters.clear()

    def _notify_watchers(self, entry: CacheEntry) -> None:
        if entry.watchers:
            self._output.append(Changed(tuple(entry.watchers)))
            entry.watchers.clear()
