"""
The configuration of an API gateway: listeners for clients outside the mesh, with the routes that the leader has bound.

Source: Consul's documentation of API gateways and their certificates; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.connect.api_gateway_rules import retried_services
from txconsul.connect.api_gateways import port_conflict, route_services
from txconsul.connect.envoy_validation import certificate_problem
from txconsul.connect.proxies.envoy_protobuf import SECRET, Message, declare
from txconsul.connect.proxies.errors import BadSetting
from txconsul.connect.proxies.unsupported_listeners import OUTBOUND
from txconsul.features.envoy.resources.builders.addresses import address
from txconsul.features.envoy.resources.builders.filters import gateway_connection_manager
from txconsul.features.envoy.resources.builders.listeners import TLS_INSPECTOR, add_listener
from txconsul.features.envoy.resources.builders.routes import UpstreamRouting
from txconsul.features.envoy.resources.builders.secrets import add_leaf, add_roots
from txconsul.features.envoy.resources.builders.upstreams import (
    ResolvedUpstream,
    add_upstream_clusters,
    settings_by_cluster,
    upstream_filter,
    with_shared_settings,
)
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot
from txconsul.features.envoy.resources.kinds.api_gateway_routes import add_http_routes
from txconsul.features.envoy.resources.kinds.api_gateway_tls import (
    GATEWAY_LEAF,
    Certificate,
    GatewayPort,
    secret_name,
    transport_sockets,
    without_unusable_routes,
)
from txconsul.features.envoy.resources.kinds.bind_addresses import gateway_addresses
from txconsul.features.envoy.resources.output import Output
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry
from txconsul.records.config_entry.certificates import InlineCertificateConfigEntry
from txconsul.records.config_entry.gateway_status import ResourceReference
from txconsul.records.mesh.certificate_requests import IssuedCert

declare("""
enum ServerHeaderTransformation: OVERWRITE APPEND_IF_ABSENT PASS_THROUGH
HttpConnectionManager: 10 server_name, 34 server_header_transformation ServerHeaderTransformation
""")


class APIGateway(ConfigSnapshot, frozen=True):
    """
    The state of an API gateway. It opens each port with a route at each of its addresses.

    @ivar certificates: those of the listeners, if they exist.
    @ivar upstreams: the services of the routes by name, if their discovery chains are known.
    @ivar gateway_leaf: the certificate for its clients, with their host names; None if no port uses it.
    @ivar needs_authorization: whether its entry enables C{ExtAuthz}, which only Consul Enterprise can have stored.
    """

    leaf: IssuedCert
    ports: Sequence[GatewayPort]
    certificates: Mapping[ResourceReference, Certificate]
    upstreams: Mapping[str, ResolvedUpstream]
    gateway_leaf: IssuedCert | None = None
    needs_authorization: bool = False

    def build(self, out: Output) -> Steps[None]:
        add_leaf(out, self.leaf)
        if self.gateway_leaf is not None:
            add_leaf(out, self.gateway_leaf, GATEWAY_LEAF)
        add_roots(out, self.proxy.roots)
        retried: set[str] = set()
        for route in (route for port in self.ports for route in port.routes):
            if isinstance(route, HTTPRouteConfigEntry):
                yield
                retried.update(retried_services(route))
        shared_settings = yield from settings_by_cluster(self.upstreams.values())
        for name, upstream in self.upstreams.items():
            yield
            upstream = with_shared_settings(upstream, shared_settings)
            yield from out.part_in_steps(add_upstream_clusters, f"service {name}", upstream, name in retried)
        problems = {}
        for reference, certificate in self.certificates.items():
            yield
            problems[reference] = out.part(_add_certificate, secret_name(reference), reference, certificate)
        hosts = [*dict.fromkeys(host for host, _ in gateway_addresses(out, self.proxy).values())]
        for port in self.ports:
            yield
            name = f"port {port.listeners[0].port}"
            port = without_unusable_routes(out, port)
            if self.needs_authorization:
                out.closed(name, "ExtAuthz is a feature of Consul Enterprise")
            elif reason := _closed_reason(port, problems):
                out.closed(name, reason)
            elif port.routes:
                used = (self.upstreams.get(service) for route in port.routes for service in route_services(route))
                services = {upstream.routing.name: upstream.routing for upstream in used if upstream is not None}
                certificates = {reference: self.certificates[reference] for reference in port.references}
                gateway, header = self.proxy.service.service, self.proxy.settings.gateway.server_header
                yield from out.part_in_steps(_add_port, name, gateway, port, certificates, services, hosts, header)


def _closed_reason(port: GatewayPort, certificate_problems: Mapping[ResourceReference, str | None]) -> str:
    for listener in port.listeners:
        if any(policy is not None and policy.jwt is not None for policy in (listener.default, listener.override)):
            return "JWT is a feature of Consul Enterprise"
        for reference in listener.tls.certificates or ():
            if (problem := certificate_problems.get(reference)) != "":
                return f"the {reference.kind} {reference.name} {problem or 'is not available'}"
    conflict = port_conflict(port.listeners, len(port.routes))
    return "" if conflict is None else conflict.message


def _add_certificate(out: Output, reference: ResourceReference, certificate: Certificate) -> str:
    """
    Add its secret. Envoy watches the directories of files, and reads them again when one is moved there.

    @return: why it cannot be used; empty if it can.
    """
    if problem := certificate_problem(certificate):
        return f"is invalid: {problem}"
    source = "inline_string" if isinstance(certificate, InlineCertificateConfigEntry) else "filename"
    pair = {"certificate_chain": {source: certificate.certificate}, "private_key": {source: certificate.private_key}}
    out.add(SECRET, {"name": secret_name(reference), "tls_certificate": pair})
    return ""


def _add_port(
    out: Output,
    gateway: str,
    port: GatewayPort,
    certificates: dict[ResourceReference, Certificate],
    services: dict[str, UpstreamRouting],
    hosts: list[str],
    server_header: str | None,
) -> Steps[None]:
    first = port.listeners[0]
    try:
        sockets = transport_sockets(out, port, certificates)
    except BadSetting as error:
        out.closed(f"port {first.port}", str(error))
        return
    stat_prefix = f"ingress_upstream_{port.references[0].name if certificates else first.port}"
    listeners: dict[str, list[Message]] = {}
    if first.protocol == "tcp":
        for name, routing in services.items():
            last_filter = upstream_filter(out, replace(routing, stat_prefix=stat_prefix) if certificates else routing)
            listeners[name] = [_chain(names, socket, last_filter) for names, socket in sockets.items()]
    else:
        prefix, overrides = f"{gateway}-{first.name}", _http_options(port, server_header)
        filters = {}
        for is_encrypted, (name, routes) in _route_groups(port, sockets).items():
            yield from add_http_routes(
                out, name, prefix, first.port, first.hostname, routes, services, hides_server=server_header is None
            )
            filters[is_encrypted] = gateway_connection_manager(
                out, stat_prefix, first.protocol, name, merges_slashes=True, overrides=overrides
            )
        listeners[first.protocol] = [
            _chain(names, socket, filters[bool(socket)]) for names, socket in sockets.items() if bool(socket) in filters
        ]
    inspector = [TLS_INSPECTOR] if certificates or len(sockets) > 1 else []
    for prefix, chains in listeners.items():
        for host in hosts if chains else ():
            add_listener(out, prefix, address(host, first.port), chains, OUTBOUND, listener_filters=inspector)


def _chain(server_names: Sequence[str], socket: Message | None, last_filter: Message) -> Message:
    match = {"server_names": [*server_names]} if server_names else None
    return {"filter_chain_match": match, "filters": [last_filter], "transport_socket": socket}


def _route_groups(
    port: GatewayPort, sockets: Mapping[tuple[str, ...], Message | None]
) -> dict[bool, tuple[str, list[HTTPRouteConfigEntry]]]:
    """
    The name of a route configuration and its routes, by whether they are for connections with TLS. A route with its own
    certificate is never served in plain text.
    """
    name = str(port.listeners[0].port)
    routes = [route for route in port.routes if isinstance(route, HTTPRouteConfigEntry)]
    if sockets[()] is not None:
        return {True: (name, routes)}
    plain = [route for route in routes if port.own_certificate(route) is None]
    groups = {False: (name, plain)} if plain else {}
    return groups | ({True: (f"{name}_tls", routes)} if len(sockets) > 1 else {})


def _http_options(port: GatewayPort, server_header: str | None) -> Message:
    """Fields of Envoy's C{HttpConnectionManager}."""
    fields: Message = {
        "server_name": server_header or None,
        "server_header_transformation": "PASS_THROUGH" if server_header is None else None,
    }
    if sizes := [listener.max_request_headers_kb for listener in port.listeners if listener.max_request_headers_kb]:
        fields["max_request_headers_kb"] = min(sizes)
    return fields
