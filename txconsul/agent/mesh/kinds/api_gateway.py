"""
The data of an API gateway: its entry, the routes that the leader has bound to it, their services, and certificates.

Whether a listener has TLS follows from the gateway's own entry. The bound entry omits certificates that do not exist.
"""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.agent.mesh.queries import Queries
from txconsul.agent.mesh.service_queries import config_entry, leaf_certificate
from txconsul.agent.mesh.upstreams import resolve_upstream
from txconsul.connect.api_gateways import Route, listeners_by_port, route_services
from txconsul.records.catalog.services import Upstream
from txconsul.records.config_entry.api_gateway import (
    APIGatewayConfigEntry,
    APIGatewayListener,
    BoundAPIGatewayConfigEntry,
)
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry, TCPRouteConfigEntry
from txconsul.records.config_entry.certificates import FileSystemCertificateConfigEntry, InlineCertificateConfigEntry
from txconsul.records.config_entry.gateway_status import ResourceReference
from txconsul.steps import Steps
from txconsul.xds.config_snapshot import Proxy
from txconsul.xds.kinds.api_gateway import APIGateway, Certificate, GatewayPort

#: By protocol of the listener, and by kind.
_ROUTES: dict[str, type[Route]] = {"http": HTTPRouteConfigEntry, "tcp": TCPRouteConfigEntry}
_CERTIFICATES: dict[str, type[Certificate]] = {
    "file-system-certificate": FileSystemCertificateConfigEntry,
    "inline-certificate": InlineCertificateConfigEntry,
}


def collect(queries: Queries, proxy: Proxy) -> Steps[APIGateway | None]:
    """Return the snapshot; None without the gateway's certificate of the mesh."""
    name = proxy.service.service
    leaf = leaf_certificate(queries, name, required=True)
    entry = config_entry(queries, APIGatewayConfigEntry, name) or APIGatewayConfigEntry()
    bound = config_entry(queries, BoundAPIGatewayConfigEntry, name) or BoundAPIGatewayConfigEntry()
    references = {listener.name: listener.routes or () for listener in bound.listeners or ()}
    ports = []
    for listeners in listeners_by_port(entry).values():
        kind = _ROUTES[listeners[0].protocol]
        names = [
            one.name for listener in listeners for one in references.get(listener.name, ()) if one.kind == kind.KIND
        ]
        routes = []
        for route_name in dict.fromkeys(names):
            yield
            route = config_entry(queries, kind, route_name)
            if route is not None and route.name:
                routes.append(route)
        ports.append(GatewayPort(listeners=listeners, routes=routes))
    upstreams = {}
    for service in dict.fromkeys(one for port in ports for route in port.routes for one in route_services(route)):
        yield
        if upstream := resolve_upstream(queries, Upstream(destination_name=service), proxy.roots.trust_domain):
            upstreams[service] = upstream
    certificates = yield from _certificates(queries, entry.listeners or ())
    if leaf is None:
        return None
    return APIGateway(proxy=proxy, leaf=leaf, ports=ports, certificates=certificates, upstreams=upstreams)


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
