"""
Envoy's addresses, and those on which proxies and gateways listen.

These restrict who can connect. So a listener whose address is invalid stays closed, and never gets the default address.

Source: Consul's documentation of Envoy's proxy and gateway options.
"""

from __future__ import annotations

import re
from ipaddress import ip_address
from typing import TYPE_CHECKING

from txconsul.records.catalog.services import Upstream
from txconsul.xds.envoy_protobuf import Message
from txconsul.xds.output import Output
from txconsul.xds.proxy_config import HostPort, Invalid
from txconsul.xds.unsupported_listeners import DEFAULTS_UNKNOWN

if TYPE_CHECKING:
    from txconsul.xds.config_snapshot import Proxy

THIS_HOST = "127.0.0.1"
_IPV4 = re.compile(r"\.".join(["(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"] * 4))
_SOCKET_MODE_MAX = 0o777
#: The longest path of a Unix socket on Linux.
_SOCKET_PATH_BYTES_MAX = 107


def address(host: str, port: int) -> Message:
    """Envoy's C{Address}."""
    return {"socket_address": {"address": host, "port_value": port}}


def is_ip(host: str) -> bool:
    """Whether this is an IP address, not a host name."""
    if ":" not in host:
        return _IPV4.fullmatch(host) is not None  # much faster than ip_address
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def default_host(proxy: Proxy) -> str:
    """The address on which a proxy listens."""
    return proxy.settings.bind_address or proxy.service.address or "0.0.0.0"


def gateway_addresses(out: Output, proxy: Proxy) -> dict[str, HostPort]:
    """The addresses on which a gateway listens, by name, without duplicates. Invalid ones are logged."""
    if proxy.lacks_defaults:  # they may have the gateway's addresses
        out.closed(proxy.service.service, DEFAULTS_UNKNOWN)
        return {}
    service, settings = proxy.service, proxy.settings.gateway
    addresses: dict[str, HostPort] = {}
    if settings.binds_default:
        addresses["default"] = default_host(proxy), service.port
    if settings.binds_tagged_addresses:
        addresses |= {name: (tagged.address, tagged.port) for name, tagged in (service.tagged_addresses or {}).items()}
    for name, host_port in settings.bind_addresses.items():
        if isinstance(host_port, Invalid):
            addresses.pop(name, None)
            out.closed(name, host_port.why)
        else:
            addresses[name] = host_port
    first_names = {addresses[name]: name for name in sorted(addresses, reverse=True)}
    return {name: addresses[name] for name in sorted(first_names.values())}


def upstream_address(upstream: Upstream) -> Message:
    """
    Envoy's C{Address} of an upstream's listener.

    @raise ValueError: the path or mode of its socket is invalid.
    """
    path = upstream.local_bind_socket_path
    if not path:
        return address(upstream.local_bind_address or THIS_HOST, upstream.local_bind_port)
    mode = int(upstream.local_bind_socket_mode or "0", 8)
    if not 0 <= mode <= _SOCKET_MODE_MAX:
        raise ValueError(f"there is no socket mode {upstream.local_bind_socket_mode}")
    if len(path.encode()) > _SOCKET_PATH_BYTES_MAX:
        raise ValueError("the path of the socket is too long")
    return {"pipe": {"path": path, "mode": mode}}
