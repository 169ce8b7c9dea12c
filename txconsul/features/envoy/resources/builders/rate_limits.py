"""
Rate limits at a sidecar's listener for the mesh: one token bucket for each route with a limit, and one for the rest.

Envoy counts refused requests in C{instance.http_local_rate_limit.rate_limited}. A route's metric begins with
C{route_0} for the first route, and so on, in place of C{instance}.

Source: Consul's documentation of service defaults; Envoy's documentation of the local rate limit filter.
"""

from __future__ import annotations

from txconsul.connect.envoy_validation import limited_path_problem
from txconsul.connect.proxies.envoy_protobuf import Message, declare, duration, typed
from txconsul.connect.rbac.restricted_paths import restricted_path
from txconsul.features.envoy.resources.builders.filters import envoy_filter
from txconsul.features.envoy.resources.builders.routes import ANY_PATH, path_match
from txconsul.features.envoy.resources.output import Output
from txconsul.language.duration import SECOND
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.rate_limits import (
    InstanceLevelRateLimits,
    InstanceLevelRouteRateLimits,
    rate_problem,
)

declare("""
LocalRateLimit = envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit: 1 stat_prefix,
    3 token_bucket TokenBucket, 4 filter_enabled RuntimeFractionalPercent, 5 filter_enforced RuntimeFractionalPercent
TokenBucket: 1 max_tokens uint32, 2 tokens_per_fill UInt32Value, 3 fill_interval Duration
RuntimeFractionalPercent: 1 default_value FractionalPercent
FractionalPercent: 1 numerator uint32
Route: 13 typed_per_filter_config map Any
""")

_FILTER = "http.local_ratelimit"
_STAT_PREFIX = "instance"
_ALL_REQUESTS = {"default_value": {"numerator": 100}}


def rate_limit_filters(out: Output, limits: InstanceLevelRateLimits, protocol: str) -> list[Message]:
    """The HTTP filter, if there are limits. It must follow the intentions, so that denied requests do not count."""
    if not limits.is_set:
        return []
    if protocol not in HTTP_LIKE:
        out.missing(f"RateLimits have no effect with the protocol {protocol}")
        return []
    if problem := rate_problem(limits):
        out.problem(f"RateLimits.InstanceLevel is left out: {problem}")
    bucket = _bucket(limits) if limits.requests_per_second and not problem else {}
    return [envoy_filter(_FILTER, "LocalRateLimit", stat_prefix=_STAT_PREFIX, **bucket)]


def limited_routes(out: Output, limits: InstanceLevelRateLimits, action: Message) -> list[Message]:
    """Envoy's C{Route}s with this action: those with limits of their own, and one for all other paths."""
    routes: list[Message] = []
    for at, route in enumerate(limits.routes or ()):
        if problem := route.problem() or limited_path_problem(route):
            out.problem(f"RateLimits.InstanceLevel.Routes[{at}] is left out: {problem}")
            continue
        limit = typed("LocalRateLimit", stat_prefix=f"route_{at}", **_bucket(route))
        by_filter = {f"envoy.filters.{_FILTER}": limit}
        match = restricted_path(route) or path_match(route)  # a RouteMatch has safe_regex, like a StringMatcher
        routes.append({"match": match, "route": action, "typed_per_filter_config": by_filter})
    return [*routes, {"match": ANY_PATH, "route": action}]


def _bucket(limit: InstanceLevelRateLimits | InstanceLevelRouteRateLimits) -> Message:
    rate = limit.requests_per_second
    bucket = {"max_tokens": limit.requests_max_burst or rate, "tokens_per_fill": rate}
    return {
        "token_bucket": {**bucket, "fill_interval": duration(SECOND)},
        "filter_enabled": _ALL_REQUESTS,
        "filter_enforced": _ALL_REQUESTS,
    }
