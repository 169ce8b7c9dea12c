"""
One cached response, and when its source may be requested again.

Source: Consul's page on agent caching; C{cache} in its agent configuration reference.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable
from random import Random
from typing import Any

from msgspec import Struct

from txconsul.basics.backoff import Backoff

#: The default retention after the last use, in seconds: an agent without contact to the servers for a weekend still
#: responds.
RETENTION_SECONDS = 72 * 3600.0
#: The number of consecutive failures after which retries become slower.
FAILURES_FREE = 3
#: The pauses after further failures.
RETRY = Backoff(2.0, 60.0, jitter=1.0)

#: The longest wait with an index from before a restore. Without any wait, clients would poll in a busy loop while the
#: leader still has the old state.
LOST_INDEX_SECONDS = 1.0
#: A request with at least this index is taken for one of a watch. Clients also send 1 for a single read.
WATCH_INDEX_MIN = 2


def limit_wait(seconds: float, min_index: int, index: int, peak_index: int) -> float:
    """Shorten the wait of a request if the index has reached C{min_index} before, and has gone back since."""
    return min(seconds, LOST_INDEX_SECONDS) if index < min_index <= peak_index else seconds


class CachedType(Struct, frozen=True):
    """
    How the responses of one method are cached.

    @ivar name: for metrics.
    @ivar refreshes: whether entries are refreshed in the background while they are used; otherwise they are fetched
        when a request finds them missing or too old.
    @ivar blocks: whether the source supports blocking queries.
    @ivar by_token: whether responses depend on the token.
    @ivar retention_seconds: the retention after the last use.
    @ivar pause_seconds_max: the longest pause after failures, if a change must arrive within a known time.
    """

    name: str
    refreshes: bool = True
    blocks: bool = True
    by_token: bool = True
    retention_seconds: float = RETENTION_SECONDS
    pause_seconds_max: float = math.inf


class CacheOptions(Struct, frozen=True):
    """
    The requirements of a request. The index only counts for types that refresh, the ages only for the others.

    @ivar min_index: the response must be newer than this.
    @ivar max_age: the maximum age in seconds; None for any.
    @ivar revalidate: whether it must be fetched now.
    @ivar stale_if_error: the accepted age in seconds if the fetch fails; 0 for none.
    @ivar waits_for_rate: otherwise any cached response will do while the rate limit holds back the fetch.
    """

    min_index: int = 0
    max_age: float | None = None
    revalidate: bool = False
    stale_if_error: float = 0.0
    waits_for_rate: bool = True


class CachedResponse(Struct, frozen=True):
    """
    A cached response.

    @ivar hit: whether it was in the cache.
    @ivar age: seconds; for types that refresh, the time since the contact to the source was lost, or 0; for others, the
        time since the fetch.
    """

    index: int
    value: Any
    hit: bool
    age: float


class WaitingRequest(Struct, eq=False):
    """
    A request that waits for an entry.

    @ivar client: the driver's data for responding to it.
    """

    entry: CacheEntry
    options: CacheOptions
    client: Any = None


class FetchLimits(Struct, frozen=True):
    """The rate limit for one entry's source: a token bucket with C{burst} tokens and C{rate} per second."""

    rate: float = math.inf
    burst: int = 2


class CacheEntry:
    """
    One cached response, with the state of its fetches and the requests that wait for it.

    @ivar request: for the source.
    @ivar index: that of the value; 0 while there is none.
    @ivar peak_index: the highest index that earlier values had.
    @ivar is_current: False if the response may have changed without a new index, so the next fetch must not wait.
    @ivar is_settling: permissions have just changed, and may change again before the next fetch reaches its server.
    @ivar size: the approximate size of the value in bytes.
    @ivar is_for_proxy: whether a proxy has requested it.
    @ivar awaits_stored: it has no value yet, but may get a stored one. So a failed fetch fails no request.
    @ivar is_stored: the value is from the disk, and no server has confirmed it.
    @ivar fetch: the number of the running fetch, or 0.
    @ivar fetch_at: when the next fetch is due; None if there is none, or one is running.
    @ivar started_at: when the last fetch started.
    @ivar held_until: no fetch starts before this time.
    @ivar lost_at: when the background fetch started to fail.
    @ivar failures: consecutive ones.
    @ivar watched_at: when a watch last got its response.
    @ivar watchers: notified once when the response changes.
    @ivar on_removed: notified when the entry is removed.
    """

    __slots__ = (
        "__weakref__",
        "_tokens",
        "_tokens_at",
        "awaits_stored",
        "failures",
        "fetch",
        "fetch_at",
        "fetched_at",
        "held_until",
        "index",
        "is_current",
        "is_for_proxy",
        "is_settling",
        "is_stored",
        "key",
        "kind",
        "lost_at",
        "on_removed",
        "peak_index",
        "request",
        "size",
        "started_at",
        "used_at",
        "value",
        "waiters",
        "watched_at",
        "watchers",
    )

    def __init__(self, key: Hashable, kind: CachedType, request: Any, limits: FetchLimits, now: float) -> None:
        self.key = key
        self.kind = kind
        self.request = request
        self.index = self.peak_index = 0
        self.is_current = True
        self.is_settling = False
        self.value: object = None
        self.size = 0
        self.is_for_proxy = False
        self.awaits_stored = False
        self.is_stored = False
        self.fetch = 0
        self.fetch_at: float | None = None
        self.fetched_at = now
        self.started_at = now
        self.held_until = 0.0
        self.lost_at: float | None = None
        self.failures = 0
        self.used_at = now
        self.watched_at = -math.inf
        self.waiters: dict[WaitingRequest, None] = {}
        self.watchers: dict[Callable[[], object], None] = {}
        self.on_removed: Callable[[], object] | None = None
        self._tokens = float(limits.burst)
        self._tokens_at = now

    def satisfies(self, options: CacheOptions, now: float) -> bool:
        """Whether the cached value is new enough for a request's options."""
        if not self.index:
            return False
        kind = self.kind
        if kind.blocks and 0 < options.min_index >= self.index:
            return False
        if kind.refreshes:
            return True
        if options.max_age is not None and now - self.fetched_at > options.max_age:
            return False
        return not options.revalidate

    def age(self, now: float) -> float:
        if not self.kind.refreshes:
            return now - self.fetched_at
        return 0.0 if self.lost_at is None else now - self.lost_at

    def response(self, hit: bool, now: float) -> CachedResponse:
        """The cached value with its index and age."""
        return CachedResponse(self.index, self.value, hit or self.is_stored, self.age(now))

    def ready_at(self, limits: FetchLimits, now: float) -> float:
        """When the rate limit allows a fetch."""
        self._refill_tokens(limits, now)
        return max(self.held_until, now if self._tokens >= 1.0 else now + (1.0 - self._tokens) / limits.rate)

    def take_token(self, limits: FetchLimits, now: float) -> None:
        """Count the start of a fetch against the entry's rate limit."""
        self._refill_tokens(limits, now)
        self._tokens = max(self._tokens - 1.0, 0.0)

    def _refill_tokens(self, limits: FetchLimits, now: float) -> None:
        if limits.rate == math.inf:
            self._tokens = float(max(limits.burst, 1))
        else:
            self._tokens = min(self._tokens + (now - self._tokens_at) * limits.rate, float(limits.burst))
        self._tokens_at = now


def backoff(failures: int, rng: Random) -> float:
    """Return the pause after consecutive failures, in seconds. There is none after the first failures."""
    return RETRY.pause(failures - FAILURES_FREE, rng) if failures > FAILURES_FREE else 0.0
