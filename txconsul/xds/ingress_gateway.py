"""
The configuration of an ingress gateway: clients outside the mesh reach services by port and host name.

Source: Consul's documentation of C{ingress-gateway} entries; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from txconsul.connect.envoy_validation import header_problem
from txconsul.xds.bind_addresses import gateway_addresses
from txconsul.xds.config_snapshot import ConfigSnapshot, IngressPort
from txconsul.xds.endpoints import address
from txconsul.xds.envoy_protobuf import encode_message
from txconsul.xds.listeners import http_proxy_filter, listener, upstream_listener
from txconsul.xds.omitted import Omitted, Resource, omit_on_error
from txconsul.xds.routes import header_fields, routes_to, upstream_routes
from txconsul.xds.unsupported_listeners import OUTBOUND, ingress_closed_reason


def listeners(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """The listeners of all ports at each of the gateway's addresses, by name. The ports are those of its entry."""
    hosts: dict[str, None] = {}
    for name, host_port in gateway_addresses(inputs.service).items():
        if isinstance(host_port, Omitted):
            yield name, host_port
        else:
            hosts[host_port[0]] = None
    for entrance in inputs.entrances:
        why = ingress_closed_reason(entrance)
        if why:
            yield f"port {entrance.listener.port}", Omitted(why)
        else:
            for host in hosts:
                yield from _listeners_at(host, entrance)


def _listeners_at(host: str, entrance: IngressPort) -> Iterator[Resource]:
    port, protocol = entrance.listener.port, entrance.listener.protocol
    name = f"{protocol}:{host}:{port}"
    if not host:  # an upstream would take this for the default address
        yield name, Omitted("the address is empty")
    elif protocol == "tcp":
        for _, routing in entrance.services:
            yield upstream_listener(replace(routing, upstream=replace(routing.upstream, local_bind_address=host)))
    else:
        proxy_filter = http_proxy_filter(str(port), f"ingress_upstream_{port}", protocol)
        yield name, listener(name, address(host, port), [{"filters": [proxy_filter]}], OUTBOUND)


def routes(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """The routes of each HTTP port, by its number."""
    for entrance in inputs.entrances:
        if entrance.listener.protocol != "tcp":
            yield str(entrance.listener.port), _route_configuration(entrance)
        else:
            for _, routing in entrance.services:
                yield from upstream_routes(routing)


@omit_on_error
def _route_configuration(entrance: IngressPort) -> bytes:
    return encode_message("RouteConfiguration", name=str(entrance.listener.port), virtual_hosts=[*_hosts(entrance)])


def _hosts(entrance: IngressPort) -> Iterator[dict[str, object]]:
    """
    Envoy's C{VirtualHost}s. Clients may include the port in the host name.

    Envoy refuses all routes if a domain occurs twice, in any letter case. It is assigned to the first service.
    """
    taken: set[str] = set()
    for service, routing in entrance.services:
        names = [name.lower() for name in service.hosts or (f"{service.name}.ingress.*",)]
        all_names = [*names, *(f"{name}:{entrance.listener.port}" for name in names if name != "*")]
        domains = [name for name in dict.fromkeys(all_names) if name not in taken]
        taken.update(domains)
        if domains and not header_problem(service.name):
            changed = header_fields(service.request_headers, service.response_headers)
            yield {"name": service.name, "domains": domains, "routes": routes_to(routing), **changed}
