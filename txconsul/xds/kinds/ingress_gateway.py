"""
The configuration of an ingress gateway: clients outside the mesh reach services by port and host name.

Source: Consul's documentation of C{ingress-gateway} entries; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.connect.envoy_validation import header_problem, modifiers_problem
from txconsul.records.base import Record
from txconsul.records.config_entry.ingress_gateway import IngressListener, IngressService
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.xds.builders.addresses import address, gateway_addresses
from txconsul.xds.builders.filters import http_connection_manager
from txconsul.xds.builders.listeners import add_listener
from txconsul.xds.builders.routes import Routing, add_route_configuration, header_fields, routes_to
from txconsul.xds.builders.secrets import add_leaf, add_roots
from txconsul.xds.builders.upstreams import ResolvedUpstream, add_upstream_clusters, upstream_filter
from txconsul.xds.config_snapshot import ConfigSnapshot
from txconsul.xds.envoy_protobuf import Message, prebuilt
from txconsul.xds.output import Output, Steps
from txconsul.xds.unsupported_listeners import OUTBOUND


class IngressPort(Record, frozen=True):
    """
    A port of an ingress gateway.

    @ivar services: its services, with their settings in the gateway's entry.
    @ivar is_secure: whether clients must use TLS.
    """

    listener: IngressListener
    services: Sequence[tuple[IngressService, ResolvedUpstream]]
    is_secure: bool


class IngressGateway(ConfigSnapshot, frozen=True):
    """The state of an ingress gateway. It opens each port at each of its addresses."""

    leaf: IssuedCert
    ports: Sequence[IngressPort]

    def build(self, out: Output) -> Steps[None]:
        add_leaf(out, self.leaf)
        add_roots(out, self.proxy.roots)
        hosts = [*dict.fromkeys(host for host, _ in gateway_addresses(out, self.proxy).values())]
        for port in self.ports:
            name = f"port {port.listener.port}"
            for service, upstream in port.services:
                yield
                yield from out.part_in_steps(add_upstream_clusters, f"service {service.name} at {name}", upstream)
            if port.is_secure:
                out.closed(name, "TLS at ingress gateways is not supported")
            else:
                services = [(service, upstream.routing) for service, upstream in port.services]
                yield from out.part_in_steps(_add_port, name, port.listener, services, hosts)


def _add_port(
    out: Output, listener: IngressListener, services: list[tuple[IngressService, Routing]], hosts: list[str]
) -> Steps[None]:
    port, protocol = listener.port, listener.protocol
    if protocol == "tcp":
        filters = {routing.name: upstream_filter(out, routing) for _, routing in services}
    else:
        yield from out.part_in_steps(_add_routes, f"routes {port}", port, services)
        filters = {protocol: http_connection_manager(out, f"ingress_upstream_{port}", protocol, str(port))}
    for prefix, last_filter in filters.items():
        for host in hosts:
            add_listener(out, prefix, address(host, port), [{"filters": [last_filter]}], OUTBOUND)


def _add_routes(out: Output, port: int, services: list[tuple[IngressService, Routing]]) -> Steps[None]:
    """
    Clients may include the port in the host name.

    Envoy refuses all routes if a domain occurs twice, in any letter case. It is assigned to the first service.
    """
    taken: set[str] = set()
    virtual_hosts = []
    for service, routing in services:
        yield
        names = [name.lower() for name in service.hosts or (f"{service.name}.ingress.*",)]
        all_names = [*names, *(f"{name}:{port}" for name in names if name != "*")]
        domains = [name for name in dict.fromkeys(all_names) if name not in taken]
        taken.update(domains)
        if problem := header_problem(service.name):
            out.problem(f"service {service.name!r} is left out: its name {problem}")
        elif domains and (host := out.part(_virtual_host, f"service {service.name}", service, routing, domains)):
            virtual_hosts.append(host)
    add_route_configuration(out, str(port), virtual_hosts)


def _virtual_host(out: Output, service: IngressService, routing: Routing, domains: list[str]) -> Message:
    if problem := modifiers_problem(service):
        out.problem(f"service {service.name}: a header is not changed: {problem}")
    headers = header_fields(service.request_headers, service.response_headers)
    return prebuilt(
        "VirtualHost", {"name": service.name, "domains": domains, "routes": routes_to(out, routing), **headers}
    )
