"""
The agent's cache, set up from the configuration and from what each method's declaration says of caching.

Source: Consul's page on agent caching.
"""

from __future__ import annotations

from functools import partial
from random import Random

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.configuration.agent_configuration import Configuration
from txconsul.agent.requests.agent_cache import AgentCache
from txconsul.agent.requests.default_token import Door
from txconsul.caching.entry import FetchLimits
from txconsul.endpoints.methods import METHODS
from txconsul.interfaces import IMetricSink
from txconsul.metrics.metrics import Gauge

#: How agents cache the responses of methods, by their names.
CACHED = {name: method.cached_as for name, method in METHODS.items() if method.cached_as is not None}


def fetch_limits(configuration: Configuration) -> FetchLimits:
    """The configured rate limit for fetching one cache entry."""
    cache = configuration.cache
    return FetchLimits(cache.entry_fetch_rate, cache.entry_fetch_max_burst)


def agent_cache(configuration: Configuration, door: Door, clock: IReactorTime, rng: Random) -> AgentCache:
    """Create the cache of an agent from its configuration."""
    return AgentCache(
        door,
        CACHED,
        clock,
        rng,
        fetch_limits(configuration),
        configuration.default_query_time,
        configuration.max_query_time,
    )


def measure(cache: AgentCache, metrics: IMetricSink) -> None:
    """Publish the cache's counters under Consul's names."""
    counts = cache.counts
    kinds = [kind.name for kind in CACHED.values()]

    def total(event: str) -> int:
        return sum(counts[event, kind] for kind in kinds)

    for kind in kinds:
        for event in ("hit", "miss_new", "miss_block", "fetch_success", "fetch_error"):
            metrics.counted(f"cache.{kind}.{event}", partial(counts.__getitem__, (event, kind)))
    metrics.counted("cache.fetch_success", partial(total, "fetch_success"), result_not_modified="false")
    metrics.counted("cache.fetch_error", lambda: total("fetch_error") - total("fetch_refused"), fatal="false")
    metrics.counted("cache.fetch_error", partial(total, "fetch_refused"), fatal="true")
    metrics.counted("cache.evict_expired", partial(counts.__getitem__, ("evict_expired", "")))
    metrics.gauges(lambda: [Gauge("cache.entries_count", len(cache))])
