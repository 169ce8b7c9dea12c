"""
The budget of all caches and the agent cache, set up from the configuration and the declarations of methods.

Source: Consul's page on agent caching.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.cache.agent_cache import AgentCache
from txconsul.agent.stored.responses import StoredResponses
from txconsul.agent.tokens.default_token import WatchableCaller
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.caching.entry import FetchLimits
from txconsul.basics.sized_cache import SERVER_BYTES_PER_INSTANCE, Budget
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.interfaces import IMetricSink
from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Gauge
from txconsul.system.scheduling.alarm import Alarm

#: How agents cache the responses of methods, by their names.
CACHED = {name: method.cached_as for name, method in METHODS.items() if method.cached_as is not None}


def fetch_limits(configuration: AgentConfiguration) -> FetchLimits:
    """The configured rate limit for fetching one cache entry."""
    cache = configuration.cache
    return FetchLimits(cache.entry_fetch_rate, cache.entry_fetch_max_burst)


def agent_cache(
    configuration: AgentConfiguration,
    door: WatchableCaller,
    clock: IReactorTime,
    rng: Random,
    budget: Budget,
    is_proxy_token: Callable[[str], bool],
    has_expired: Callable[[str], bool],
    stored: StoredResponses | None = None,
) -> AgentCache:
    """Create the cache of an agent from its configuration."""
    return AgentCache(
        door,
        CACHED,
        clock,
        rng,
        fetch_limits(configuration),
        configuration.default_query_time,
        configuration.max_query_time,
        budget,
        is_proxy_token,
        has_expired,
        stored,
        denies_unchecked=configuration.acl.down_policy == "deny",
    )


def publish_cache_metrics(cache: AgentCache, metrics: IMetricSink) -> None:
    """Publish the cache's counters under Consul's names."""
    counts = cache.counts
    kinds = [*dict.fromkeys(kind.name for kind in CACHED.values())]

    def total(event: str) -> int:
        return sum([counts.get((event, kind), 0) for kind in kinds])

    for kind in kinds:
        for event in ("hit", "miss_new", "miss_block", "fetch_success", "fetch_error"):
            metrics.counted(f"cache.{kind}.{event}", partial(counts.get, (event, kind), 0))
    metrics.counted("cache.fetch_success", partial(total, "fetch_success"), result_not_modified="false")
    metrics.counted("cache.fetch_error", lambda: total("fetch_error") - total("fetch_refused"), fatal="false")
    metrics.counted("cache.fetch_error", partial(total, "fetch_refused"), fatal="true")
    metrics.counted("cache.evict_expired", partial(counts.__getitem__, ("evict_expired", "")))
    metrics.gauges(lambda: [Gauge("cache.entries_count", len(cache))])


class CacheBudget(Service):
    """
    Applies C{cache.max_bytes} to the caches of an agent, and publishes their metrics.

    @ivar count_instances: returns the number of service instances in a server's catalog.
    """

    jobs = NoJob("it works in memory, and cannot fail")

    def __init__(self, configuration: AgentConfiguration, clock: IReactorTime, metrics: IMetricSink) -> None:
        self.budget = Budget(configuration.cache.max_bytes)
        self._metrics = metrics
        self.count_instances: Callable[[], int] = int
        self._alarm = Alarm(clock, self.budget.trim)
        self.change(configuration)

    def change(self, configuration: AgentConfiguration) -> None:
        """Apply the limit of a configuration."""
        per_instance = SERVER_BYTES_PER_INSTANCE if configuration.cache.grows_with_catalog else 0
        self.budget.extra_bytes = (lambda: per_instance * self.count_instances()) if per_instance else int
        self.budget.change(configuration.cache.max_bytes)

    def startService(self) -> None:
        super().startService()
        self.budget.trim_later = lambda: self._alarm.start(0.0) if self.running else None

    def stopService(self) -> None:
        super().stopService()
        self._alarm.cancel()

    def measure(self) -> None:
        """Publish the metrics of all caches that exist by now."""
        self._metrics.gauges(self._gauges)
        for name in self._names():
            self._metrics.counted("cache.hits", partial(self._total, name, "hits"), cache=name)
            self._metrics.counted("cache.evictions", partial(self._total, name, "evictions"), cache=name)

    def _names(self) -> list[str]:
        return sorted({cache.name for cache in self.budget.caches})

    def _total(self, name: str, attribute: str) -> int:
        return sum([getattr(cache, attribute) for cache in self.budget.caches if cache.name == name])

    def _gauges(self) -> list[Gauge]:
        sizes = [Gauge("cache.bytes", self._total(name, "size"), (("cache", name),)) for name in self._names()]
        return [Gauge("cache.max_bytes", self.budget.limit), *sizes]
