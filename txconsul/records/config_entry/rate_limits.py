"""
C{RateLimits} of C{service-defaults} entries: how many requests each instance of a service accepts.

Source: Consul's documentation of service defaults.
"""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.records.base import Record

#: Envoy counts requests in 32 bits.
_REQUESTS_MAX = 2**32 - 1
#: Envoy compares each request with all routes.
_ROUTES_MAX = 100


class InstanceLevelRouteRateLimits(Record, frozen=True):
    """The rate limit of an instance for some paths."""

    path_exact: str = ""
    path_prefix: str = ""
    path_regex: str = ""
    requests_max_burst: int = 0
    requests_per_second: int = 0

    def problem(self) -> str:
        """The first problem; empty if there is none."""
        if sum(map(bool, (self.path_exact, self.path_prefix, self.path_regex))) != 1:
            return "exactly one of PathExact, PathPrefix and PathRegex is required"
        if not (self.path_exact or self.path_prefix or "/").startswith("/"):
            return f"{'PathExact' if self.path_exact else 'PathPrefix'} must start with '/'"
        return rate_problem(self) if self.requests_per_second else "RequestsPerSecond is required"


class InstanceLevelRateLimits(Record, frozen=True):
    """
    The rate limit of an instance; none if C{requests_per_second} is 0.

    @ivar routes: the first one that matches a request applies instead.
    """

    requests_max_burst: int = 0
    requests_per_second: int = 0
    routes: tuple[InstanceLevelRouteRateLimits, ...] | None = None

    @property
    def is_set(self) -> bool:
        """Whether any request is limited."""
        return bool(self.requests_per_second or self.routes)


class RateLimits(Record, frozen=True):
    """The rate limits of a service."""

    instance_level: InstanceLevelRateLimits = InstanceLevelRateLimits()

    def problems(self, protocol: str) -> Iterator[str]:
        """Yield the problems. C{protocol} is that of the entry; if it is empty, only the proxies know it."""
        limits = self.instance_level
        routes = limits.routes or ()
        if limits.is_set and protocol == "tcp":
            yield "RateLimits need the protocol http, http2 or grpc; for tcp, set MaxInboundConnections"
        if problem := rate_problem(limits):
            yield f"RateLimits.InstanceLevel: {problem}"
        if len(routes) > _ROUTES_MAX:
            yield f"RateLimits.InstanceLevel: more than {_ROUTES_MAX} Routes"
        for at, route in enumerate(routes[:_ROUTES_MAX]):
            if problem := route.problem():
                yield f"RateLimits.InstanceLevel.Routes[{at}]: {problem}"


def rate_problem(limit: InstanceLevelRateLimits | InstanceLevelRouteRateLimits) -> str:
    """The problem with a rate and its burst; empty if there is none."""
    rate, burst = limit.requests_per_second, limit.requests_max_burst
    for name, number in (("RequestsPerSecond", rate), ("RequestsMaxBurst", burst)):
        if not 0 <= number <= _REQUESTS_MAX:
            return f"{name} must be between 0 and {_REQUESTS_MAX}"
    if burst and not rate:
        return "RequestsMaxBurst needs RequestsPerSecond"
    return "RequestsMaxBurst must not be less than RequestsPerSecond" if 0 < burst < rate else ""
