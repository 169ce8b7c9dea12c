"""
The data of an API gateway: its entry, the routes that the leader has bound to it, their services, and certificates.

Whether a listener has TLS follows from the gateway's own entry. The bound entry omits certificates that do not exist.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import asdict

from txconsul.basics.steps import Steps
from txconsul.connect.api_gateways import Route, listeners_by_port
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import (
    config_entry,
    host_certificate,
    leaf_certificate,
    without_reserved_hosts,
)
from txconsul.features.envoy.proxies.upstreams import resolve_upstream
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.kinds.api_gateway import APIGateway
from txconsul.features.envoy.resources.kinds.api_gateway_tls import (
    GATEWAY_LEAF,
    Certificate,
    GatewayPort,
    gateway_leaf_names,
)
from txconsul.records.catalog.services import Upstream
from txconsul.records.config_entry.api_gateway import (
    APIGatewayConfigEntry,
    APIGatewayListener,
    BoundAPIGatewayConfigEntry,
)
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry, TCPRouteConfigEntry
from txconsul.records.config_entry.certificates import FileSystemCertificateConfigEntry, InlineCertificateConfigEntry
from txconsul.records.config_entry.gateway_status import ResourceReference
from txconsul.records.config_entry.service_defaults import UpstreamLimits

#: By kind.
_CERTIFICATES: dict[str, type[Certificate]] = {
    "file-system-certificate": FileSystemCertificateConfigEntry,
    "inline-certificate": InlineCertificateConfigEntry,
}
_NO_LIMITS = UpstreamLimits()


def collect(queries: Queries, proxy: Proxy) -> Steps[APIGateway | None]:
    """Collect the data for an API gateway's configuration; None without the gateway's certificate for the mesh."""
    name = proxy.service.service
    leaf = leaf_certificate(queries, name, required=True)
    entry = config_entry(queries, APIGatewayConfigEntry, name, is_list=True) or APIGatewayConfigEntry()
    bound = config_entry(queries, BoundAPIGatewayConfigEntry, name, is_list=True) or BoundAPIGatewayConfigEntry()
    references = {listener.name: listener.routes or () for listener in bound.listeners or ()}
    domains = [domain for domain in (queries.sources.domain, queries.sources.alt_domain) if domain]
    lookup_names = [f"*.api-gateway.{end}" for domain in domains for end in (domain, f"{queries.datacenter}.{domain}")]
    ports = []
    for listeners in listeners_by_port(entry).values():
        kind: type[Route] = TCPRouteConfigEntry if listeners[0].protocol == "tcp" else HTTPRouteConfigEntry
        route_names = [
            one.name for listener in listeners for one in references.get(listener.name, ()) if one.kind == kind.KIND
        ]
        routes = []
        for route_name in dict.fromkeys(route_names):
            yield
            route = config_entry(queries, kind, route_name, is_list=True)
            if route is not None and route.name:
                routes.append(route)
        ports.append(GatewayPort(listeners=listeners, routes=_by_age(routes), tls=entry.tls, lookup_names=lookup_names))
    limits: dict[str, list[UpstreamLimits]] = {}
    for route in _by_age(route for port in ports for route in port.routes):
        for destination in route.destinations:
            limits.setdefault(destination.name, []).append(destination.limits or _NO_LIMITS)
    upstreams = {}
    for service, own in limits.items():
        yield
        upstream = Upstream(destination_name=service, config=_upstream_config(own, entry.defaults or _NO_LIMITS))
        if resolved := resolve_upstream(queries, upstream, proxy.roots.trust_domain):
            upstreams[service] = resolved
    certificates = yield from _certificates(queries, entry.listeners or ())
    proxy, dns_names = without_reserved_hosts(queries, proxy, gateway_leaf_names(ports))
    gateway_leaf = host_certificate(queries, name, dns_names, GATEWAY_LEAF, leaf)
    if leaf is None:
        return None
    return APIGateway(
        proxy=proxy,
        leaf=leaf,
        ports=ports,
        certificates=certificates,
        upstreams=upstreams,
        gateway_leaf=gateway_leaf,
        needs_authorization=bool(entry.ext_authz and entry.ext_authz.enabled),
    )


def _by_age(routes: Iterable[Route]) -> list[Route]:
    return sorted(routes, key=lambda route: (route.create_index, route.name))


def _upstream_config(own: Sequence[UpstreamLimits], defaults: UpstreamLimits) -> dict[str, object]:
    """
    Return a service's limits as an upstream's configuration. All its routes share its connections, so the lowest limit
    applies, and the first passive health check.

    @param own: the limits that each of the service's routes sets.
    """
    limits = {
        name: min(filter(None, (getattr(one, name) or getattr(defaults, name) for one in own)), default=None)
        for name in ("max_connections", "max_pending_requests", "max_concurrent_requests")
    }
    check = next((one.passive_health_check for one in (*own, defaults) if one.passive_health_check), None)
    return {"limits": limits, "passive_health_check": None if check is None else asdict(check)}


def _certificates(
    queries: Queries, listeners: Iterable[APIGatewayListener]
) -> Steps[dict[ResourceReference, Certificate]]:
    certificates = {}
    for listener in listeners:
        for reference in listener.tls.certificates or ():
            yield
            certificate = config_entry(queries, _CERTIFICATES[reference.kind], reference.name)
            if certificate is not None and certificate.name:
                certificates[reference] = certificate
    return certificates
