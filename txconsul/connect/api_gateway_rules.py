"""
The meaning of an C{http-route}: its hosts at a listener, the order of its matches, and its rules as routes of a router.

Source: Consul's documentation of the C{http-route} configuration entry.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.records.config_entry.api_gateway_routes import (
    HTTPFilters,
    HTTPHeaderFilter,
    HTTPMatch,
    HTTPPathMatch,
    HTTPQueryMatch,
    HTTPRouteConfigEntry,
    RetryFilter,
    TimeoutFilter,
    URLRewrite,
)
from txconsul.records.config_entry.headers import HTTPHeaderModifiers
from txconsul.records.config_entry.router import (
    ServiceRouteDestination,
    ServiceRouteHTTPMatch,
    ServiceRouteHTTPMatchHeader,
    ServiceRouteHTTPMatchQueryParam,
    ServiceRouteMatch,
)
from txconsul.records.copying import FieldsOf, copier

#: The match of a rule without matches.
ANY_REQUEST = HTTPMatch(path=HTTPPathMatch(match="prefix", value="/"))


def common_hosts(listener_host: str, route_hosts: Sequence[str] | None) -> list[str]:
    """
    The hosts that a route serves at a listener, in lower case. As in Consul, a wildcard includes its own domain.

    >>> common_hosts("*.example", ["A.example", "badexample", "example"]), common_hosts("", None)
    (['a.example', 'example'], ['*'])
    """
    allowed = listener_host.lower() or "*"
    hosts = [*dict.fromkeys(host.lower() for host in route_hosts or ())]
    if not hosts:
        return [allowed]
    if allowed.startswith("*"):
        return [host for host in hosts if f".{host}".endswith(allowed[1:])]
    return [host for host in hosts if host == allowed]


def precedence(match: HTTPMatch) -> tuple[int, ...]:
    """
    The key by which matches are sorted. The first three criteria are Consul's. The others keep a general match from
    hiding a more specific one.
    """
    path = match.path
    return -len(path.value), -len(match.headers or ()), -len(match.query or ()), path.match != "exact", not match.method


def router_match(match: HTTPMatch) -> ServiceRouteMatch:
    """Convert the match conditions of an API gateway's HTTP route to those of a C{service-router} entry."""
    path = match.path
    http = ServiceRouteHTTPMatch(
        path_exact=_value(path, "exact"),
        path_prefix=_value(path, "prefix"),
        path_regex=_value(path, "regex"),
        methods=(match.method,) if match.method else None,
        header=tuple(
            ServiceRouteHTTPMatchHeader(
                name=header.name,
                exact=_value(header, "exact"),
                prefix=_value(header, "prefix"),
                suffix=_value(header, "suffix"),
                regex=_value(header, "regex"),
                invert=header.invert,
            )
            for header in match.headers or ()
        ),
        query_param=tuple(
            ServiceRouteHTTPMatchQueryParam(name=query.name, exact=_value(query, "exact"), regex=_value(query, "regex"))
            for query in match.query or ()
        ),
    )
    return ServiceRouteMatch(http=http)


def _value(condition: HTTPQueryMatch | HTTPPathMatch, kind: str) -> str:
    return condition.value if condition.match == kind else ""


_destination = copier(ServiceRouteDestination, FieldsOf(TimeoutFilter), FieldsOf(RetryFilter), given="prefix_rewrite")


def router_destination(rule: HTTPFilters, service: HTTPFilters) -> ServiceRouteDestination:
    """The rewrite, timeouts and retries for a service of a rule. A filter of the service replaces that of the rule."""
    timeouts = service.timeout_filter or rule.timeout_filter or TimeoutFilter()
    retries = service.retry_filter or rule.retry_filter or RetryFilter()
    rewrite = service.url_rewrite or rule.url_rewrite or URLRewrite()
    return _destination(timeouts, retries, prefix_rewrite=rewrite.path)


def retried_services(route: HTTPRouteConfigEntry) -> set[str]:
    """Return the names of the services to which a C{RetryFilter} applies."""
    return {
        service.name
        for rule in route.rules or ()
        for service in rule.services or ()
        if service.filters.retry_filter or rule.filters.retry_filter
    }


def header_modifiers(filters: Sequence[HTTPHeaderFilter] | None) -> list[HTTPHeaderModifiers]:
    """Header filters, as a C{service-router} has them."""
    return [HTTPHeaderModifiers(add=one.add, set=one.set, remove=one.remove) for one in filters or ()]
