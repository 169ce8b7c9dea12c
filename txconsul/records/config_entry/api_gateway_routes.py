"""
C{http-route} and C{tcp-route} entries: the routes of API gateways.

Source: Consul's documentation of the C{http-route} and C{tcp-route} configuration entries.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, ClassVar

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.base import DURATION_INPUT, NEWER, UINT, Duration, Record, Uint
from txconsul.records.config_entry.api_gateway import APIGatewayExtAuthz
from txconsul.records.config_entry.base import ConfigEntry, refuse_if
from txconsul.records.config_entry.domain_names import is_domain_name
from txconsul.records.config_entry.envoy.limits import lower_limits
from txconsul.records.config_entry.gateway_status import ResourceReference, Status
from txconsul.records.config_entry.ingress_gateway import GatewayServiceTLSConfig, GatewayTLSSDSConfig
from txconsul.records.config_entry.service_defaults import UpstreamLimits

_METHODS = frozenset({"", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"})


class HTTPQueryMatch(Record, frozen=True):
    """Matches a query parameter: C{exact}, C{regex} or C{present}."""

    match: str = ""
    name: str = ""
    value: str = ""


class HTTPHeaderMatch(HTTPQueryMatch, frozen=True):
    """
    Matches a header: C{exact}, C{prefix}, C{suffix}, C{regex} or C{present}.

    @ivar invert: negates the condition. Only that of C{present} then matches a request without the header.
    """

    invert: Annotated[bool, NEWER] = False


class HTTPPathMatch(Record, frozen=True):
    """Matches the path: C{exact}, C{prefix} or C{regex}."""

    match: str = ""
    value: str = ""


class HTTPMatch(Record, frozen=True):
    """
    Matches a request: all conditions must be true.

    @ivar method: empty for any.
    """

    headers: tuple[HTTPHeaderMatch, ...] | None = None
    method: str = ""
    path: HTTPPathMatch = HTTPPathMatch()
    query: tuple[HTTPQueryMatch, ...] | None = None


class HTTPHeaderFilter(Record, frozen=True):
    """Headers to add, set or remove."""

    add: dict[str, str] | None = None
    remove: tuple[str, ...] | None = None
    set: dict[str, str] | None = None


class URLRewrite(Record, frozen=True):
    """Replaces the matched part of the path."""

    path: str = ""


class RetryFilter(Record, frozen=True):
    """When a request is retried."""

    num_retries: Uint = 0
    retry_on: tuple[str, ...] | None = None
    retry_on_connect_failure: bool = False
    retry_on_status_codes: Annotated[tuple[int, ...] | None, UINT] = None


class TimeoutFilter(Record, frozen=True):
    """Timeouts of a request, in ns."""

    idle_timeout: Annotated[Duration, DURATION_INPUT] = 0
    request_timeout: Annotated[Duration, DURATION_INPUT] = 0


class JWTFilter(Record, frozen=True):
    """Of the Enterprise edition."""


class HTTPFilters(Record, frozen=True):
    """Filters for requests. C{ext_authz}, C{ext_proc} and C{jwt} are of the Enterprise edition."""

    ext_authz: Annotated[APIGatewayExtAuthz | None, NEWER] = None
    ext_proc: Annotated[tuple[dict[str, Any], ...] | None, NEWER] = None
    headers: tuple[HTTPHeaderFilter, ...] | None = None
    jwt: JWTFilter | None = None
    retry_filter: RetryFilter | None = None
    timeout_filter: TimeoutFilter | None = None
    url_rewrite: URLRewrite | None = None

    @property
    def external_filter(self) -> str:
        """The name of a filter by which an external service could refuse requests; empty if there is none."""
        return "ExtAuthz" if self.ext_authz and self.ext_authz.enabled else "ExtProc" if self.ext_proc else ""


class HTTPResponseFilters(Record, frozen=True):
    """Filters for responses."""

    headers: tuple[HTTPHeaderFilter, ...] | None = None


class HTTPService(Record, frozen=True):
    """
    A destination for requests.

    @ivar tls: the gateway's certificate for the hosts of the route.
    @ivar weight: its share, relative to the other services of the rule; 0 for no requests. An omitted one is 1.
    """

    filters: HTTPFilters = HTTPFilters()
    limits: Annotated[UpstreamLimits | None, NEWER] = None
    name: str = ""
    response_filters: HTTPResponseFilters = HTTPResponseFilters()
    tls: Annotated[GatewayServiceTLSConfig | None, NEWER] = None
    weight: int = 1


class HTTPRouteRule(Record, frozen=True):
    """Conditions, filters and destinations. Without matches, it applies to all requests."""

    filters: HTTPFilters = HTTPFilters()
    matches: tuple[HTTPMatch, ...] | None = None
    response_filters: HTTPResponseFilters = HTTPResponseFilters()
    services: tuple[HTTPService, ...] | None = None

    @property
    def all_filters(self) -> list[HTTPFilters]:
        """Its filters for requests, and those of its services."""
        return [self.filters, *(service.filters for service in self.services or ())]


class HTTPRouteConfigEntry(ConfigEntry, frozen=True):
    """
    @ivar hostnames: the hosts; empty for any.
    @ivar parents: the gateways, or their listeners, that use this route.
    @ivar status: set by the leader.
    """

    KIND: ClassVar[str] = "http-route"

    hostnames: tuple[str, ...] | None = None
    kind: str = KIND
    name: str = ""
    parents: tuple[ResourceReference, ...] | None = None
    rules: tuple[HTTPRouteRule, ...] | None = None
    status: Status = Status()

    @property
    def destinations(self) -> list[HTTPService]:
        """The services of all rules."""
        return [service for rule in self.rules or () for service in rule.services or ()]

    def normalize(self) -> HTTPRouteConfigEntry:
        """
        Set defaults: parents are gateways, a path is a prefix, by default C{/}, and each rule has a positive weight.
        Convert methods to upper case.
        """
        rules = self.rules and tuple([_normalize_rule(rule) for rule in self.rules])
        return lower_limits(replace(self, kind=self.KIND, parents=_normalize_parents(self.parents), rules=rules))

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid."""
        for host in self.hostnames or ():
            if not is_domain_name(host):
                raise InvalidRequest(f"host {quote(host)} must be a valid DNS hostname")
            if "*" in host:
                raise InvalidRequest(f"host {quote(host)} must not be a wildcard")
        _check_parents(self.parents or ())
        super().validate()
        for place, rule in enumerate(self.rules or ()):
            for number, match in enumerate(rule.matches or ()):
                problem = _match_problem(match)
                if problem:
                    raise InvalidRequest(f"Rule[{place}], Match[{number}], {problem}")
            for filters in rule.all_filters:
                if filters.external_filter:
                    raise InvalidRequest(f"Rule[{place}], {filters.external_filter} is a Consul Enterprise feature")
        _check_services(self.destinations)
        if own_certificates(self.destinations) and not self.hostnames:
            raise InvalidRequest("Hostnames is required if a service has TLS.SDS")


class TCPService(Record, frozen=True):
    """The destination of connections. C{tls} replaces the listener's certificate."""

    limits: Annotated[UpstreamLimits | None, NEWER] = None
    name: str = ""
    tls: Annotated[GatewayServiceTLSConfig | None, NEWER] = None


class TCPRouteConfigEntry(ConfigEntry, frozen=True):
    """
    @ivar parents: the gateways, or their listeners, that use this route.
    @ivar services: at most one.
    @ivar status: set by the leader.
    """

    KIND: ClassVar[str] = "tcp-route"

    kind: str = KIND
    name: str = ""
    parents: tuple[ResourceReference, ...] | None = None
    services: tuple[TCPService, ...] | None = None
    status: Status = Status()

    @property
    def destinations(self) -> Sequence[TCPService]:
        """Its services."""
        return self.services or ()

    def normalize(self) -> TCPRouteConfigEntry:
        """Return the entry as it is stored: parents without a kind are gateways."""
        return replace(self, kind=self.KIND, parents=_normalize_parents(self.parents))

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid."""
        if len(self.services or ()) > 1:
            raise InvalidRequest("tcp-route currently only supports one service")
        _check_parents(self.parents or ())
        super().validate()
        _check_services(self.destinations)


def own_certificates(services: Sequence[HTTPService | TCPService]) -> list[GatewayTLSSDSConfig]:
    """The sources of the certificates that the services of a route have."""
    return [service.tls.sds for service in services if service.tls and service.tls.sds]


def _check_services(services: Sequence[HTTPService | TCPService]) -> None:
    for service in services:
        if service.limits and (problem := service.limits.problem()):
            raise InvalidRequest(f"Limits of service {quote(service.name)}: {problem}")
    sources = own_certificates(services)
    resources, clusters = {sds.cert_resource for sds in sources}, {sds.cluster_name for sds in sources} - {""}
    refuse_if(
        ("" in resources, "TLS.SDS.CertResource is required if a service has TLS.SDS"),
        (len(resources) > 1 or len(clusters) > 1, "the services have conflicting TLS.SDS for the route's Hostnames"),
    )


def _normalize_parents(parents: tuple[ResourceReference, ...] | None) -> tuple[ResourceReference, ...] | None:
    return parents and tuple([parent if parent.kind else replace(parent, kind="api-gateway") for parent in parents])


def _normalize_rule(rule: HTTPRouteRule) -> HTTPRouteRule:
    matches = rule.matches and tuple([_normalize_match(match) for match in rule.matches])
    return replace(rule, matches=matches, services=rule.services and with_weights(rule.services))


def with_weights(services: Sequence[HTTPService]) -> tuple[HTTPService, ...]:
    """
    The services of a rule with the weights that apply. A 0 stays only beside a positive weight, because Go's clients
    also send it for an omitted one.
    """
    lowest = 0 if any(service.weight > 0 for service in services) else 1
    return tuple([service if service.weight >= lowest else replace(service, weight=1) for service in services])


def _normalize_match(match: HTTPMatch) -> HTTPMatch:
    path = match.path if match.path.match else HTTPPathMatch(match="prefix", value=match.path.value or "/")
    return replace(match, method=match.method.upper(), path=path)


def _check_parents(parents: Sequence[ResourceReference]) -> None:
    seen = set()
    for parent in parents:
        if parent.kind != "api-gateway":
            raise InvalidRequest(f"unsupported parent kind: {quote(parent.kind)}, must be 'api-gateway'")
        if parent in seen:
            raise InvalidRequest("route parents must be unique")
        seen.add(parent)


def _match_problem(match: HTTPMatch) -> str:
    if match.method not in _METHODS:
        return f"Method contains an invalid method {quote(match.method)}"
    for place, query in enumerate(match.query or ()):
        if not query.name:
            return f"Query[{place}], missing required Name field"
        if query.match not in ("exact", "present", "regex"):
            return f"Query[{place}], match type should be one of present, exact, or regex"
    for place, header in enumerate(match.headers or ()):
        if not header.name:
            return f"Headers[{place}], missing required Name field"
        if header.match not in ("exact", "prefix", "present", "regex", "suffix"):
            return f"Headers[{place}], match type should be one of present, exact, prefix, suffix, or regex"
    path = match.path
    if path.match not in ("exact", "prefix", "regex"):
        return "Path, match type should be one of exact, prefix, or regex"
    if path.match != "regex" and not path.value.startswith("/"):
        return f"Path, {path.match} type match doesn't start with '/': {quote(path.value)}"
    return ""
