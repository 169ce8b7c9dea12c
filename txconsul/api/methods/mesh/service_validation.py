"""
Rules for registrations of services, proxies and gateways.

Source: Consul's documentation of proxy service registration, of gateways and of sidecar services.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from txconsul.connect.proxy_listeners import port_conflicts
from txconsul.errors import InvalidRequest, several
from txconsul.language.go.quote import quote
from txconsul.language.host_port import PORT_MAX, join_address
from txconsul.language.ip_addresses import parse_ip, unmapped
from txconsul.records.catalog.services import ExposePath, NodeService, Upstream

#: The kinds of gateways. The last two have their ports in config entries, and need none in the registration.
GATEWAYS = ("mesh-gateway", "terminating-gateway", "ingress-gateway", "api-gateway")
_PORTLESS = GATEWAYS[2:]

_EXPOSED_PROTOCOLS = frozenset({"", "http", "http2"})
_UPSTREAM_TYPES = frozenset({"", "service", "prepared_query"})
_WILDCARD = "*"
#: The longest directory for Envoy's socket: its name has 32 characters, and some systems allow 104 for the path.
_SOCKET_DIRECTORY = "envoy_hcp_metrics_bind_socket_dir"
_SOCKET_DIRECTORY_CHARACTERS_MAX = 70

#: Characters that are not valid in a DNS label. A backslash is allowed, as in Consul.
_INVALID_IN_DNS = re.compile(r"[^A-Za-z0-9\\-]")
_LABEL_LENGTH_MAX = 63
#: Tags whose addresses must have one IP version. Consul does not check C{wan_ipv6}.
_VERSION_OF_TAG = {"lan_ipv4": 4, "wan_ipv4": 4, "lan_ipv6": 6}


def check_service(service: NodeService) -> None:
    """@raise InvalidRequest: the registration breaks rules; the message has all of them."""
    problem = service_problem(service)
    if problem:
        raise InvalidRequest(problem)


def port_problem(service: NodeService, dual_stack: bool = False) -> str:
    """
    The first conflict among the ports of a sidecar; empty for none. Only the HTTP API refuses it, because an agent
    must still start with such a stored registration, and send it to the servers.
    """
    return str(next(port_conflicts(service, dual_stack=dual_stack), "")) if service.kind else ""


def dns_name_warning(name: str) -> str:
    """Why DNS cannot find a service with this name, which is valid otherwise; empty if it can."""
    start = "Service name will not be discoverable via DNS due to"
    if _INVALID_IN_DNS.search(name):
        return f"{start} invalid characters. Valid characters include all alpha-numerics and dashes."
    if len(name) > _LABEL_LENGTH_MAX:
        return f"{start} it being too long. Valid lengths are between 1 and {_LABEL_LENGTH_MAX} bytes."
    return ""


def check_tagged_addresses(service: NodeService) -> None:
    """@raise InvalidRequest: the tag says IPv4 or IPv6, and the address is not of that version."""
    for tag, version in _VERSION_OF_TAG.items():
        tagged = (service.tagged_addresses or {}).get(tag)
        if tagged is not None and _version_of(tagged.address) != version:
            raise InvalidRequest(f'Service tagged address "{tag}" must be a valid ipv{version} address')


def _version_of(string: str) -> int:
    """The IP version of an address, 4 or 6; 0 if it is no IP address. An IPv4-mapped IPv6 address is 4."""
    address = parse_ip(string)
    return 0 if address is None else unmapped(address).version


def service_problem(service: NodeService, complete: bool = True) -> str:
    """
    All rules that a registration breaks, as one message; empty for none.

    @param complete: the registration must be complete: no agent will add the port of a sidecar.
    """
    if not service.kind and service.connect == _PLAIN.connect and service.locality is None and not service.ports:
        return ""  # true of most services
    problems = [*_problems_of_complete_service(service)] if complete else []
    problems += _problems_of_service(service)
    return several(problems) if problems else ""


_PLAIN = NodeService()


def _problems_of_complete_service(service: NodeService) -> Iterator[str]:
    locality = service.locality
    if locality is not None and locality.zone and not locality.region:
        yield "zone cannot be set without region"
    if service.kind == "connect-proxy" and not (service.port or service.socket_path):
        yield "Port or SocketPath must be set for a connect-proxy"


def _problems_of_service(service: NodeService) -> Iterator[str]:
    if service.ports:
        yield from _problems_of_ports(service)
    if service.kind == "connect-proxy":
        yield from _problems_of_proxy(service)
    if service.kind in GATEWAYS:
        yield from _problems_of_gateway(service)
    sidecar = service.connect.sidecar_service
    if sidecar is not None:
        if sidecar.id:
            yield "A SidecarService cannot specify an ID as this is managed by the agent"
        if sidecar.connect is not None and sidecar.connect.sidecar_service is not None:
            yield "A SidecarService cannot have a nested SidecarService"
    if service.connect.native and not (service.port or service.socket_path):
        yield "Port or SocketPath must be set for a Connect native service."


def _problems_of_ports(service: NodeService) -> Iterator[str]:
    """
    The errors in the named ports of a service. Several names may have one number, for protocols that share a port.
    """
    if service.kind or service.connect != _PLAIN.connect:
        yield "Ports cannot be set for a proxy, a gateway or a service in the mesh. Use Port"
    names: set[str] = set()
    for port in service.ports:
        # names are found by DNS, which ignores case
        name = port.name.strip().lower()
        if not name:
            yield "Ports.Name cannot be empty"
        elif name in names:
            yield f"Ports.Name {quote(port.name)} is not unique"
        names.add(name)
        if not 0 < port.port <= PORT_MAX:
            yield f"Ports.Port must be between 1 and {PORT_MAX}, not {port.port}"
    defaults = [port.port for port in service.ports if port.default]
    if len(defaults) != 1:
        yield f"Exactly one of the Ports must be the Default, not {len(defaults)}"
    elif service.port not in (0, defaults[0]):  # responses have both
        yield "Port and Ports cannot both be set"


def _problems_of_proxy(service: NodeService) -> Iterator[str]:
    proxy = service.proxy
    if not proxy.destination_service_name.strip():
        yield "Proxy.DestinationServiceName must be non-empty for Connect proxy services"
    if proxy.destination_service_name == _WILDCARD:
        yield "Proxy.DestinationServiceName must not be a wildcard for Connect proxy services"
    if service.connect.native:
        yield "A Proxy cannot also be Connect Native, only typical services"
    directory = (proxy.config or {}).get(_SOCKET_DIRECTORY)
    if isinstance(directory, str) and len(directory) > _SOCKET_DIRECTORY_CHARACTERS_MAX:
        excess = f"length {len(directory)} exceeds max {_SOCKET_DIRECTORY_CHARACTERS_MAX}"
        yield f"Proxy.Config: {_SOCKET_DIRECTORY} {excess}"
    yield from _problems_of_upstreams(proxy.upstreams or ())
    yield from _problems_of_paths(proxy.expose.paths or ())


def _problems_of_upstreams(upstreams: Iterable[Upstream]) -> Iterator[str]:
    keys: set[str] = set()
    addresses: set[str] = set()
    for upstream in upstreams:
        problem = _problem_of_partition(upstream) or _problem_of_upstream(upstream)
        if problem:
            yield problem
            continue
        key = _upstream_key(upstream)
        if key in keys:
            yield f"upstreams cannot contain duplicates of {key}"
            continue
        keys.add(key)
        address = _bind_address(upstream)
        # upstreams from config entries have no listener
        if address in addresses and not upstream.centrally_configured:
            yield (
                "upstreams cannot contain duplicates by local bind address and port or unix path;"
                f" {quote(address)} is specified twice"
            )
            continue
        addresses.add(address)


def _problem_of_partition(upstream: Upstream) -> str:
    elsewhere = upstream.destination_partition not in ("", "default")
    if upstream.destination_peer:
        return "upstreams must target peers in the same partition as the service" if elsewhere else ""
    return "upstreams cannot target another datacenter in non default partition" * (
        elsewhere and bool(upstream.datacenter)
    )


def _problem_of_upstream(upstream: Upstream) -> str:
    if upstream.destination_type not in _UPSTREAM_TYPES:
        return f"unknown upstream destination type: {quote(upstream.destination_type)}"
    if not upstream.destination_name:
        return "upstream destination name cannot be empty"
    central = upstream.centrally_configured
    if upstream.destination_name == _WILDCARD and not central:
        return "upstream destination name cannot be a wildcard"
    if upstream.destination_peer and upstream.datacenter:
        return "upstream cannot specify both destination peer and datacenter"
    if not upstream.local_bind_port and not upstream.local_bind_socket_path and not central:
        return "upstream local bind port or local socket path must be defined and nonzero"
    if upstream.local_bind_port and upstream.local_bind_socket_path and not central:
        return "only one of upstream local bind port or local socket path can be defined and nonzero"
    return ""


def _upstream_key(upstream: Upstream) -> str:
    """What identifies an upstream, for errors."""
    parts = {
        "type": upstream.destination_type,
        "name": upstream.destination_name,
        "partition": upstream.destination_partition,
        "namespace": upstream.destination_namespace,
        "peer": upstream.destination_peer,
        "datacenter": upstream.datacenter,
    }
    return "[" + ", ".join(f"{name}={quote(value)}" for name, value in parts.items()) + "]"


def _bind_address(upstream: Upstream) -> str:
    """The address on which a proxy listens for an upstream's clients."""
    if not upstream.local_bind_port and not upstream.local_bind_address and upstream.local_bind_socket_path:
        return upstream.local_bind_socket_path
    host = upstream.local_bind_address or "127.0.0.1"
    return join_address(host, upstream.local_bind_port)


def _problems_of_paths(paths: Iterable[ExposePath]) -> Iterator[str]:
    ports: set[int] = set()
    for path in paths:
        if not path.path:
            yield "expose.paths: empty path exposed"
        if path.listener_port in ports:
            yield "expose.paths: duplicate listener ports exposed"
        ports.add(path.listener_port)
        if not 0 < path.listener_port <= PORT_MAX:
            yield f"expose.paths: invalid listener port: {path.listener_port}"
        protocol = path.protocol.lower()
        if protocol not in _EXPOSED_PROTOCOLS:
            yield f"protocol '{protocol}' not supported for path: {path.path}, must be in: [http http2]"


def _problems_of_gateway(service: NodeService) -> Iterator[str]:
    kind, proxy = service.kind, service.proxy
    if not service.port and kind not in _PORTLESS:
        yield f"Port must be non-zero for a {kind}"
    if service.connect.sidecar_service is not None:
        yield f"A {kind} cannot have a sidecar service defined"
    proxy_fields = {
        "DestinationServiceName": proxy.destination_service_name,
        "DestinationServiceID": proxy.destination_service_id,
        "LocalServiceAddress": proxy.local_service_address,
        "LocalServicePort": proxy.local_service_port,
        "LocalServiceSocketPath": proxy.local_service_socket_path,
        "Upstreams": proxy.upstreams,
    }
    for name, value in proxy_fields.items():
        if value:
            yield f"The Proxy.{name} configuration is invalid for a {kind}"
