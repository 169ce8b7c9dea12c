"""Translates the options of a request into those of the agent cache."""

from __future__ import annotations

from math import inf

from txconsul.basics.caching.entry import CachedType, CacheOptions
from txconsul.language.duration import SECOND
from txconsul.records.query import QueryOptions

#: Seconds after which a response that is not refreshed in the background is fetched again, unless the request names an
#: age.
DEFAULT_MAX_AGE_SECONDS = 5.0


def has_default_age(kind: CachedType, options: QueryOptions) -> bool:
    """Return whether L{DEFAULT_MAX_AGE_SECONDS} applies to a request."""
    return not (kind.refreshes or options.max_age > 0 or options.must_revalidate)


def cache_options(kind: CachedType, options: QueryOptions, waits_for_rate: bool) -> CacheOptions:
    """Return which cached responses a request accepts."""
    if has_default_age(kind, options):
        return CacheOptions(options.min_query_index, DEFAULT_MAX_AGE_SECONDS, False, inf, waits_for_rate)
    return CacheOptions(
        options.min_query_index,
        options.max_age / SECOND if options.max_age > 0 else None,
        options.must_revalidate,
        options.stale_if_error / SECOND,
        waits_for_rate,
    )
