"""
The addresses on which proxies and gateways listen.

They restrict who can connect. So a listener whose address is invalid stays closed, and never gets the default address.

Source: Consul's documentation of Envoy's proxy and gateway options.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from txconsul.records.catalog.services import NodeService, Upstream
from txconsul.xds.endpoints import Address, address
from txconsul.xds.omitted import Omitted, omit_on_error
from txconsul.xds.proxy_config import read_block, read_boolean, read_integer, read_map, settings

T = TypeVar("T")

#: A host and a port.
HostPort = tuple[str, int]

_SOCKET_MODE_MAX = 0o777
#: The longest path of a Unix socket on Linux.
_SOCKET_PATH_BYTES_MAX = 107


def default_host(service: NodeService) -> str:
    """The address on which a proxy listens."""
    host = settings(service.proxy.config).get("bind_address")
    return (service.address or "0.0.0.0") if host in (None, "") else str(host)


def public_address(service: NodeService) -> HostPort | Omitted:
    """The address of a sidecar proxy for connections from the mesh."""
    try:
        port = read_integer(settings(service.proxy.config).get("bind_port") or 0)
    except ValueError as error:
        return Omitted(f"bind_port: {error}")
    return default_host(service), port or service.port


def gateway_addresses(service: NodeService) -> dict[str, HostPort | Omitted]:
    """The addresses of a gateway, by name, without duplicates."""
    config = settings(service.proxy.config)
    omitted: dict[str, Omitted] = {}

    def read(name: str, convert: Callable[[object], T], if_invalid: T | None) -> T | None:
        value = config.get(f"envoy_gateway_{name}", config.get(f"envoy_mesh_gateway_{name}"))
        try:
            return None if value in (None, "") else convert(value)
        except ValueError as error:
            omitted[f"envoy_gateway_{name}"] = Omitted(str(error))
            return if_invalid

    addresses: dict[str, HostPort] = {}
    if not read("no_default_bind", read_boolean, True):
        addresses["default"] = default_host(service), service.port
    if read("bind_tagged_addresses", read_boolean, False):
        addresses |= {name: (tagged.address, tagged.port) for name, tagged in (service.tagged_addresses or {}).items()}
    for name, value in (read("bind_addresses", read_map, None) or {}).items():
        host_port = _read_host_port(value)
        if isinstance(host_port, Omitted):
            addresses.pop(name, None)
            omitted[name] = host_port
        else:
            addresses[name] = host_port
    first_names = {addresses[name]: name for name in sorted(addresses, reverse=True)}
    return {name: addresses[name] for name in sorted(first_names.values())} | omitted


@omit_on_error
def _read_host_port(value: object) -> HostPort:
    fields = read_block(value)
    return str(fields.get("address", "")), read_integer(fields.get("port", 0))


def format_bind_address(upstream: Upstream) -> str:
    """The address of an upstream's listener, for its name."""
    return upstream.local_bind_socket_path or f"{upstream.local_bind_address or '127.0.0.1'}:{upstream.local_bind_port}"


def upstream_address(upstream: Upstream) -> Address:
    """
    Envoy's C{Address} of an upstream's listener.

    @raise ValueError: the path or mode of its socket is invalid.
    """
    path = upstream.local_bind_socket_path
    if not path:
        return address(upstream.local_bind_address or "127.0.0.1", upstream.local_bind_port)
    mode = int(upstream.local_bind_socket_mode or "0", 8)
    if not 0 <= mode <= _SOCKET_MODE_MAX:
        raise ValueError(f"there is no socket mode {upstream.local_bind_socket_mode}")
    if len(path.encode()) > _SOCKET_PATH_BYTES_MAX:
        raise ValueError("the path of the socket is too long")
    return {"pipe": {"path": path, "mode": mode}}
