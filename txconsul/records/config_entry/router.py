"""
C{service-router} entries: route requests for a service by their properties.

Source: Consul's documentation of service routers; Consul's type ServiceRouterConfigEntry.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.base import DURATION_TEXT, OMIT_JSON, Duration, Record, Uint
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.envoy.limits import lower_limits
from txconsul.records.config_entry.headers import HTTPHeaderModifiers, check_methods, check_paths

_RETRIED = frozenset(
    (
        *("5xx", "gateway-error", "reset", "connect-failure", "envoy-ratelimited", "retriable-4xx", "refused-stream"),
        *("cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable"),
    )
)


class ServiceRouteHTTPMatchHeader(Record, frozen=True):
    """Matches a header; at most one of the conditions is given. C{invert} negates it."""

    exact: Annotated[str, OMIT_JSON] = ""
    invert: Annotated[bool, OMIT_JSON] = False
    name: str = ""
    prefix: Annotated[str, OMIT_JSON] = ""
    present: Annotated[bool, OMIT_JSON] = False
    regex: Annotated[str, OMIT_JSON] = ""
    suffix: Annotated[str, OMIT_JSON] = ""


class ServiceRouteHTTPMatchQueryParam(Record, frozen=True):
    """Matches a query parameter; at most one of the conditions is given."""

    exact: Annotated[str, OMIT_JSON] = ""
    name: str = ""
    present: Annotated[bool, OMIT_JSON] = False
    regex: Annotated[str, OMIT_JSON] = ""


class ServiceRouteHTTPMatch(Record, frozen=True):
    """Matches an HTTP request: all conditions must be true. At most one of the paths is given."""

    case_insensitive: Annotated[bool, OMIT_JSON] = False
    header: Annotated[tuple[ServiceRouteHTTPMatchHeader, ...] | None, OMIT_JSON] = None
    methods: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    path_exact: Annotated[str, OMIT_JSON] = ""
    path_prefix: Annotated[str, OMIT_JSON] = ""
    path_regex: Annotated[str, OMIT_JSON] = ""
    query_param: Annotated[tuple[ServiceRouteHTTPMatchQueryParam, ...] | None, OMIT_JSON] = None


class ServiceRouteMatch(Record, frozen=True):
    """The condition of a route."""

    http: Annotated[ServiceRouteHTTPMatch | None, OMIT_JSON] = None


class ServiceRouteDestination(Record, frozen=True):
    """The destination of requests, how they are changed, and when they are retried."""

    idle_timeout: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    namespace: Annotated[str, OMIT_JSON] = ""
    num_retries: Annotated[Uint, OMIT_JSON] = 0
    partition: Annotated[str, OMIT_JSON] = ""
    prefix_rewrite: Annotated[str, OMIT_JSON] = ""
    request_headers: Annotated[HTTPHeaderModifiers | None, OMIT_JSON] = None
    request_timeout: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    response_headers: Annotated[HTTPHeaderModifiers | None, OMIT_JSON] = None
    retry_on: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    retry_on_connect_failure: Annotated[bool, OMIT_JSON] = False
    retry_on_status_codes: Annotated[tuple[int, ...] | None, OMIT_JSON] = None
    service: Annotated[str, OMIT_JSON] = ""
    service_subset: Annotated[str, OMIT_JSON] = ""


class ServiceRoute(Record, frozen=True):
    """A route: a condition and a destination."""

    destination: Annotated[ServiceRouteDestination | None, OMIT_JSON] = None
    match: Annotated[ServiceRouteMatch | None, OMIT_JSON] = None


class ServiceRouterConfigEntry(ConfigEntry, frozen=True):
    """The routes of an HTTP service. The first matching one counts; other requests go to the service itself."""

    KIND: ClassVar[str] = "service-router"
    READ: ClassVar[str] = "service"
    WRITE: ClassVar[str] = "service"

    kind: str = ""
    name: str = ""
    routes: tuple[ServiceRoute, ...] | None = None

    @property
    def related_services(self) -> tuple[str, ...]:
        """The service itself, and those of its routes."""
        named = [route.destination.service for route in self.routes or () if route.destination is not None]
        return tuple(dict.fromkeys([self.name, *filter(None, named)]))

    def normalize(self) -> ServiceRouterConfigEntry:
        """Return the entry as it is stored: HTTP methods in upper case."""
        routes = self.routes and tuple([_uppercase_methods(route) for route in self.routes])
        return lower_limits(replace(self, kind=self.KIND, routes=routes))

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid; only the first problem is reported."""
        if not self.name:
            raise InvalidRequest("Name is required")
        super().validate()
        for at, route in enumerate(self.routes or ()):
            http, destination = route.match and route.match.http, route.destination
            if http:
                _check_match(f"Route[{at}]", http)
            if destination is None:
                continue
            if destination.prefix_rewrite and not (http and (http.path_exact or http.path_prefix)):
                raise InvalidRequest(
                    f"Route[{at}] cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix"
                )
            for condition in destination.retry_on or ():
                if condition not in _RETRIED:
                    raise InvalidRequest(f"Route[{at}] contains an invalid retry condition: {quote(condition)}")


def _uppercase_methods(route: ServiceRoute) -> ServiceRoute:
    match = route.match
    if match is None or match.http is None or not match.http.methods:
        return route
    methods = tuple([method.upper() for method in match.http.methods])
    return replace(route, match=replace(match, http=replace(match.http, methods=methods)))


def _check_match(where: str, http: ServiceRouteHTTPMatch) -> None:
    check_paths(where, http.path_exact, http.path_prefix, http.path_regex)
    for at, header in enumerate(http.header or ()):
        if not header.name:
            raise InvalidRequest(f"{where} Header[{at}] missing required Name field")
        if sum(map(bool, (header.present, header.exact, header.regex, header.prefix, header.suffix))) != 1:
            raise InvalidRequest(
                f"{where} Header[{at}] should only contain one of Present, Exact, Prefix, Suffix, or Regex"
            )
    for at, parameter in enumerate(http.query_param or ()):
        if not parameter.name:
            raise InvalidRequest(f"{where} QueryParam[{at}] missing required Name field")
        if sum(map(bool, (parameter.present, parameter.exact, parameter.regex))) != 1:
            raise InvalidRequest(f"{where} QueryParam[{at}] should only contain one of Present, Exact, or Regex")
    check_methods(f"{where} ", http.methods)
