"""
Rate limits in config entries: C{RateLimits} of C{service-defaults} for the instances of a service, and the entries
C{rate-limit} and C{control-plane-request-limit} for servers.

Source: Consul's documentation of these entries; the types of Consul's Go client.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import isfinite
from typing import Annotated, ClassVar

import msgspec
from msgspec.structs import replace

from txconsul.records.base import LOWER_JSON, OMIT_JSON, OMIT_WIRE, Record
from txconsul.records.config_entry.base import ConfigEntry, check_meta, refuse, refuse_if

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
    """Return why a limit's rate or burst is invalid, or an empty text."""
    rate, burst = limit.requests_per_second, limit.requests_max_burst
    for name, number in (("RequestsPerSecond", rate), ("RequestsMaxBurst", burst)):
        if not 0 <= number <= _REQUESTS_MAX:
            return f"{name} must be between 0 and {_REQUESTS_MAX}"
    if burst and not rate:
        return "RequestsMaxBurst needs RequestsPerSecond"
    return "RequestsMaxBurst must not be less than RequestsPerSecond" if 0 < burst < rate else ""


# ---- the limits of servers ----

EXCLUDED_MAX = 500
#: Each request is counted for all entries of C{control-plane-request-limit}.
ADDRESS_ENTRIES_MAX = 8
#: Categories without requests that servers count.
_UNCOUNTED = frozenset({"AutoConfig", "DNS", "Resource", "ServerDiscovery", "Tenancy"})


def _rate_problems(path: str, rates: dict[str, float | None]) -> Iterator[str]:
    for name, rate in rates.items():
        if rate is not None and not (isfinite(rate) and rate >= 0):
            yield f"{path}{name} must be a number that is not negative; omit it for no limit"


class GlobalRateLimitConfig(Record, frozen=True):
    """
    Requests a second at each server. None is no limit, and 0 refuses all.

    @ivar priority: whether these limits apply, instead of C{limits.request_limits}.
    @ivar token_read_rate: of each token, like C{token_write_rate}. Consul does not have these two.
    """

    exclude_endpoints: Annotated[tuple[str, ...] | None, LOWER_JSON] = None
    priority: Annotated[bool, LOWER_JSON] = False
    read_rate: Annotated[float | None, LOWER_JSON] = None
    token_read_rate: Annotated[float | None, LOWER_JSON, OMIT_JSON, OMIT_WIRE] = None
    token_write_rate: Annotated[float | None, LOWER_JSON, OMIT_JSON, OMIT_WIRE] = None
    write_rate: Annotated[float | None, LOWER_JSON] = None

    @property
    def rates(self) -> dict[str, float | None]:
        """The four rates, by their names."""
        return {
            "ReadRate": self.read_rate,
            "WriteRate": self.write_rate,
            "TokenReadRate": self.token_read_rate,
            "TokenWriteRate": self.token_write_rate,
        }


class GlobalRateLimitConfigEntry(ConfigEntry, frozen=True):
    """The limits of all servers. Its name is C{global}."""

    KIND: ClassVar[str] = "rate-limit"
    READ: ClassVar[str] = "operator"
    WRITE: ClassVar[str] = "operator"
    IS_NEWER: ClassVar[bool] = True

    config: GlobalRateLimitConfig | None = None
    kind: str = ""
    name: str = ""

    def validate(self) -> None:
        config = self.config or GlobalRateLimitConfig()
        excluded = config.exclude_endpoints or ()
        refuse_if(
            (self.name != "global", 'the Name of a rate-limit entry must be "global"'),
            (self.config is None, "Config is required"),
            (len(excluded) > EXCLUDED_MAX, f"Config.ExcludeEndpoints has more than {EXCLUDED_MAX} names"),
            (not all(excluded), "Config.ExcludeEndpoints has an empty name"),
        )
        refuse([*_rate_problems("Config.", config.rates), *check_meta(self.meta)])


class ReadWriteRatesConfig(Record, frozen=True):
    """Requests a second from one address. 0 is no limit, since Consul's tools send it for a rate that is omitted."""

    read_rate: float = 0.0
    write_rate: float = 0.0


_Rates = Annotated[ReadWriteRatesConfig | None, OMIT_JSON]


class RateLimitIPConfigEntry(ConfigEntry, frozen=True):
    """The limits of each source address: for all its requests, and for those of a category."""

    KIND: ClassVar[str] = "control-plane-request-limit"
    READ: ClassVar[str] = "operator"
    WRITE: ClassVar[str] = "operator"
    IS_NEWER: ClassVar[bool] = True

    acl: _Rates = None
    auto_config: _Rates = None
    catalog: _Rates = None
    config_entry: _Rates = None
    connect_ca: _Rates = None
    coordinate: _Rates = None
    dns: _Rates = None
    data_plane: _Rates = None
    discovery_chain: _Rates = None
    federation_state: _Rates = None
    health: _Rates = None
    intention: _Rates = None
    internal: _Rates = None
    kv: _Rates = None
    kind: str = ""
    mode: str = ""
    name: str = ""
    peer_stream: _Rates = None
    peering: _Rates = None
    prepared_query: _Rates = None
    read_rate: float = 0.0
    resource: _Rates = None
    server_discovery: _Rates = None
    session: _Rates = None
    subscribe: _Rates = None
    tenancy: _Rates = None
    txn: _Rates = None
    write_rate: float = 0.0

    @property
    def rates(self) -> dict[str, ReadWriteRatesConfig]:
        """The rates by the name of their category; those for all requests have the empty name."""
        values = {field.encode_name: getattr(self, field.name) for field in msgspec.structs.fields(self)}
        total = ReadWriteRatesConfig(read_rate=self.read_rate, write_rate=self.write_rate)
        return {"": total} | {name: value for name, value in values.items() if type(value) is ReadWriteRatesConfig}

    def fields_without_effect(self) -> list[str]:
        """Those of categories that are not counted; all rates, if none is above 0."""
        limited = [category for category, rates in self.rates.items() if rates.read_rate or rates.write_rate]
        if not limited and self.mode != "disabled":
            return ["ReadRate and WriteRate (0 is no limit)"]
        return [category for category in limited if category in _UNCOUNTED]

    def normalize(self) -> RateLimitIPConfigEntry:
        return replace(self, kind=self.KIND, mode=self.mode or "permissive")

    def validate(self) -> None:
        refuse_if(
            (not self.name, "Name is required"),
            (
                self.mode not in ("permissive", "enforcing", "disabled"),
                'Mode must be "permissive", "enforcing" or "disabled"',
            ),
        )
        problems = check_meta(self.meta)
        for category, rates in self.rates.items():
            named: dict[str, float | None] = {"ReadRate": rates.read_rate, "WriteRate": rates.write_rate}
            problems += _rate_problems(category and f"{category}.", named)
        refuse(problems)


LIMIT_KINDS = (GlobalRateLimitConfigEntry.KIND, RateLimitIPConfigEntry.KIND)
