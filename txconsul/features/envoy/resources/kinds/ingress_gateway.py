"""
The configuration of an ingress gateway: clients outside the mesh reach services by port and host name.

Source: Consul's documentation of C{ingress-gateway} entries; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.basics.steps import Steps
from txconsul.connect.envoy_validation import header_problem, modifiers_problem
from txconsul.connect.proxies.envoy_protobuf import Message, prebuilt
from txconsul.connect.proxies.errors import BadSetting
from txconsul.connect.proxies.unsupported_listeners import OUTBOUND
from txconsul.features.envoy.resources.builders.addresses import address
from txconsul.features.envoy.resources.builders.filters import gateway_connection_manager
from txconsul.features.envoy.resources.builders.host_names import assign_domains
from txconsul.features.envoy.resources.builders.listeners import TLS_INSPECTOR, add_listener
from txconsul.features.envoy.resources.builders.path_normalization import confined
from txconsul.features.envoy.resources.builders.routes import (
    UpstreamRouting,
    add_route_configuration,
    header_fields,
    routes_to,
)
from txconsul.features.envoy.resources.builders.secrets import add_leaf, add_roots
from txconsul.features.envoy.resources.builders.upstreams import (
    ResolvedUpstream,
    add_upstream_clusters,
    settings_by_cluster,
    upstream_filter,
    with_shared_settings,
)
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot
from txconsul.features.envoy.resources.kinds.bind_addresses import gateway_addresses
from txconsul.features.envoy.resources.kinds.ingress_tls import (
    INGRESS_LEAF,
    server_names,
    service_sds,
    transport_socket,
)
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.config_entry.ingress_gateway import GatewayTLSConfig, IngressListener, IngressService
from txconsul.records.mesh.certificate_requests import IssuedCert


class IngressPort(Record, frozen=True):
    """
    A port of an ingress gateway.

    @ivar services: its services, with their settings in the gateway's entry.
    @ivar tls: with what it inherits from the gateway.
    """

    listener: IngressListener
    services: Sequence[tuple[IngressService, ResolvedUpstream]]
    tls: GatewayTLSConfig = GatewayTLSConfig()


class IngressGateway(ConfigSnapshot, frozen=True):
    """
    The state of an ingress gateway. It opens each port at each of its addresses.

    @ivar ingress_leaf: the certificate for its clients, with their host names; None if no port uses it.
    """

    leaf: IssuedCert
    ports: Sequence[IngressPort]
    ingress_leaf: IssuedCert | None = None

    def build(self, out: Output) -> Steps[None]:
        add_leaf(out, self.leaf)
        if self.ingress_leaf is not None:
            add_leaf(out, self.ingress_leaf, INGRESS_LEAF)
        add_roots(out, self.proxy.roots)
        hosts = [*dict.fromkeys(host for host, _ in gateway_addresses(out, self.proxy).values())]
        shared = yield from settings_by_cluster(upstream for port in self.ports for _, upstream in port.services)
        limits_by_service = {
            service.name: (port.listener.port, upstream.settings)
            for port in self.ports
            for service, upstream in port.services
            if upstream.settings.has_limits
        }
        for port in self.ports:
            name = f"port {port.listener.port}"
            for service, upstream in port.services:
                yield
                last_port, settings = limits_by_service.get(service.name, (0, upstream.settings))
                if settings != upstream.settings:
                    out.missing(
                        f"service {service.name} at {name} gets the limits and the passive health check of port "
                        f"{last_port}, since its ports share their connections"
                    )
                upstream = with_shared_settings(upstream, shared)
                yield from out.part_in_steps(add_upstream_clusters, f"service {service.name} at {name}", upstream)
            services = [(service, upstream.routing) for service, upstream in port.services]
            yield from out.part_in_steps(_add_port, name, port.listener, port.tls, services, hosts)


def _add_port(
    out: Output,
    listener: IngressListener,
    tls: GatewayTLSConfig,
    services: list[tuple[IngressService, UpstreamRouting]],
    hosts: list[str],
) -> Steps[None]:
    port, protocol = listener.port, listener.protocol
    try:
        socket = transport_socket(protocol, tls, tls.sds)
        own_sockets = {
            service.name: transport_socket(protocol, tls, sds)
            for service, _ in services
            if (sds := service_sds(tls, service)) is not None
        }
    except BadSetting as error:
        out.closed(f"port {port}", str(error))
        return
    if socket is None and not own_sockets and listener.tls not in (None, GatewayTLSConfig()):
        out.missing(f"port {port}: TLS has no effect without Enabled or SDS")
    if protocol == "tcp":
        listeners = {
            routing.name: [{"filters": [upstream_filter(out, routing)], "transport_socket": socket}]
            for _, routing in services
        }
    else:
        listeners = {protocol: (yield from _http_chains(out, listener, services, socket, own_sockets))}
    inspector = [TLS_INSPECTOR] if own_sockets else []
    for prefix, chains in listeners.items():
        for host in hosts if chains else ():
            add_listener(out, prefix, address(host, port), chains, OUTBOUND, listener_filters=inspector)


def _http_chains(
    out: Output,
    listener: IngressListener,
    services: list[tuple[IngressService, UpstreamRouting]],
    socket: Message | None,
    own_sockets: dict[str, Message | None],
) -> Steps[list[Message]]:
    """
    A service with its own certificate has its own filter chain and routes, so that only its server names lead to it.
    The other services share the filter chain for all other connections.

    @param socket: the port's TLS; C{own_sockets}: that of services, by name.
    """
    port = listener.port

    def chain(name: str, members: list[tuple[IngressService, UpstreamRouting]], tls: Message | None) -> Steps[Message]:
        yield from out.part_in_steps(_add_routes, f"routes {name}", name, port, members)
        last_filter = gateway_connection_manager(out, f"ingress_upstream_{name}", listener.protocol, name)
        return {"filters": [last_filter], "transport_socket": tls}

    shared = [(service, routing) for service, routing in services if service.name not in own_sockets]
    default = (yield from chain(str(port), shared, socket)) if shared or not own_sockets else None
    chains = []
    taken: set[str] = set()  # Envoy refuses the listener if a server name occurs twice
    for service, routing in services:
        if service.name in own_sockets:
            service_chain = yield from chain(f"{port}_{service.name}", [(service, routing)], own_sockets[service.name])
            names = [name for name in server_names(service.hosts) if name not in taken]
            taken.update(names)
            if names:
                chains.append({**service_chain, "filter_chain_match": {"server_names": names}})
            if default is None and "*" in (service.hosts or ()):
                default = service_chain
            elif not names:
                out.problem(f"service {service.name} at port {port} is left out: it has no server name of its own")
    return chains if default is None else [*chains, default]


def _add_routes(
    out: Output, name: str, port: int, services: list[tuple[IngressService, UpstreamRouting]]
) -> Steps[None]:
    """Add a virtual host for each service."""
    hosts = [[host.lower() for host in service.hosts or (f"{service.name}.ingress.*",)] for service, _ in services]
    all_domains, ignores_port = assign_domains(hosts, port)
    virtual_hosts = []
    for (service, routing), domains in zip(services, all_domains, strict=True):
        yield
        if problem := header_problem(service.name):
            out.problem(f"service {service.name!r} is left out: its name {problem}")
        elif domains and (
            virtual_host := out.part(_virtual_host, f"service {service.name}", service, routing, domains)
        ):
            virtual_hosts.append(virtual_host)
    add_route_configuration(out, name, virtual_hosts, ignores_port=ignores_port)


def _virtual_host(out: Output, service: IngressService, routing: UpstreamRouting, domains: list[str]) -> Message:
    if problem := modifiers_problem(service):
        out.problem(f"service {service.name}: a header is not changed: {problem}")
    headers = header_fields(service.request_headers, service.response_headers)
    routes = [*map(confined, routes_to(out, routing))]
    return prebuilt("VirtualHost", {"name": service.name, "domains": domains, "routes": routes, **headers})
