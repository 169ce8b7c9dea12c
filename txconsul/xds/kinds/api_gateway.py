"""
The configuration of an API gateway: listeners for clients outside the mesh, with the routes that the leader has bound.

Source: Consul's documentation of API gateways and their certificates; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from txconsul.connect.api_gateways import Route, port_conflict, route_services
from txconsul.connect.envoy_validation import certificate_problem
from txconsul.records.base import Record
from txconsul.records.config_entry.api_gateway import APIGatewayListener
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry
from txconsul.records.config_entry.certificates import FileSystemCertificateConfigEntry, InlineCertificateConfigEntry
from txconsul.records.config_entry.gateway_status import ResourceReference
from txconsul.records.config_entry.mesh import MeshDirectionalTLSConfig
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.steps import Steps
from txconsul.xds.builders.addresses import address
from txconsul.xds.builders.filters import gateway_connection_manager
from txconsul.xds.builders.gateway_tls import gateway_tls
from txconsul.xds.builders.listeners import TLS_INSPECTOR, add_listener
from txconsul.xds.builders.routes import UpstreamRouting
from txconsul.xds.builders.secrets import LEAF, add_leaf, add_roots, secret_config
from txconsul.xds.builders.upstreams import ResolvedUpstream, add_upstream_clusters, upstream_filter
from txconsul.xds.config_snapshot import ConfigSnapshot
from txconsul.xds.envoy_protobuf import SECRET, Message
from txconsul.xds.kinds.api_gateway_routes import add_http_routes
from txconsul.xds.kinds.bind_addresses import gateway_addresses
from txconsul.xds.output import Output
from txconsul.xds.unsupported_listeners import OUTBOUND

Certificate = InlineCertificateConfigEntry | FileSystemCertificateConfigEntry


class GatewayPort(Record, frozen=True):
    """
    A port of an API gateway.

    @ivar listeners: those with this port, which have the same protocol and host name.
    @ivar routes: of all these listeners.
    """

    listeners: Sequence[APIGatewayListener]
    routes: Sequence[Route]


class APIGateway(ConfigSnapshot, frozen=True):
    """
    The state of an API gateway. It opens each port with a route at each of its addresses.

    @ivar certificates: those of the listeners, if they exist.
    @ivar upstreams: the services of the routes by name, if their discovery chains are known.
    """

    leaf: IssuedCert
    ports: Sequence[GatewayPort]
    certificates: Mapping[ResourceReference, Certificate]
    upstreams: Mapping[str, ResolvedUpstream]

    def build(self, out: Output) -> Steps[None]:
        add_leaf(out, self.leaf)
        add_roots(out, self.proxy.roots)
        for name, upstream in self.upstreams.items():
            yield
            yield from out.part_in_steps(add_upstream_clusters, f"service {name}", upstream)
        problems = {}
        for reference, certificate in self.certificates.items():
            yield
            problems[reference] = out.part(_add_certificate, _secret_name(reference), reference, certificate)
        hosts = [*dict.fromkeys(host for host, _ in gateway_addresses(out, self.proxy).values())]
        for port in self.ports:
            yield
            name = f"port {port.listeners[0].port}"
            if reason := _closed_reason(port, problems):
                out.closed(name, reason)
            elif port.routes:
                used = (self.upstreams.get(service) for route in port.routes for service in route_services(route))
                services = {upstream.routing.name: upstream.routing for upstream in used if upstream is not None}
                yield from out.part_in_steps(_add_port, name, self.proxy.service.service, port, services, hosts)


def _closed_reason(port: GatewayPort, certificate_problems: Mapping[ResourceReference, str | None]) -> str:
    for listener in port.listeners:
        if any(policy is not None and policy.jwt is not None for policy in (listener.default, listener.override)):
            return "JWT is a feature of Consul Enterprise"
        for reference in listener.tls.certificates or ():
            if (problem := certificate_problems.get(reference)) != "":
                return f"the {reference.kind} {reference.name} {problem or 'is not available'}"
    conflict = port_conflict(port.listeners, len(port.routes))
    return "" if conflict is None else conflict.message


def _secret_name(certificate: ResourceReference) -> str:
    return f"{certificate.kind}:{certificate.name}"


def _add_certificate(out: Output, reference: ResourceReference, certificate: Certificate) -> str:
    """
    Add its secret. Envoy watches the directories of files, and reads them again when one is moved there.

    @return: why it cannot be used; empty if it can.
    """
    if problem := certificate_problem(certificate):
        return f"is invalid: {problem}"
    source = "inline_string" if isinstance(certificate, InlineCertificateConfigEntry) else "filename"
    pair = {"certificate_chain": {source: certificate.certificate}, "private_key": {source: certificate.private_key}}
    out.add(SECRET, {"name": _secret_name(reference), "tls_certificate": pair})
    return ""


def _add_port(
    out: Output, gateway: str, port: GatewayPort, services: dict[str, UpstreamRouting], hosts: list[str]
) -> Steps[None]:
    first = port.listeners[0]
    certificates = [*dict.fromkeys(one for listener in port.listeners for one in listener.tls.certificates or ())]
    stat_prefix = f"ingress_upstream_{certificates[0].name if certificates else first.port}"
    if first.protocol == "http":
        routes = [route for route in port.routes if isinstance(route, HTTPRouteConfigEntry)]
        yield from add_http_routes(out, f"{gateway}-{first.name}", first.port, first.hostname, routes, services)
        filters = {"http": gateway_connection_manager(out, stat_prefix, "http", str(first.port), merges_slashes=True)}
    else:
        filters = {
            name: upstream_filter(out, replace(routing, stat_prefix=stat_prefix) if certificates else routing)
            for name, routing in services.items()
        }
    inspector = [TLS_INSPECTOR] if certificates else []
    for prefix, last_filter in filters.items():
        chain = {"filters": [last_filter], "transport_socket": _tls(first, certificates)}
        for host in hosts:
            add_listener(out, prefix, address(host, first.port), [chain], OUTBOUND, listener_filters=inspector)


def _tls(listener: APIGatewayListener, certificates: list[ResourceReference]) -> Message | None:
    """As in Consul, a listener with TLS settings but no certificates uses the gateway's certificate of the mesh."""
    tls = listener.tls
    if not tls.is_enabled:
        return None
    secrets = [secret_config(name) for name in [*map(_secret_name, certificates)] or [LEAF]]
    limits = MeshDirectionalTLSConfig(
        tls_min_version=tls.min_version, tls_max_version=tls.max_version, cipher_suites=tls.cipher_suites or None
    )
    return gateway_tls(listener.protocol, secrets, limits)
