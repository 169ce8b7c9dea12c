"""
Envoy's addresses, and those on which proxies and gateways listen.

These restrict who can connect. So a listener whose address is invalid stays closed, and never gets the default address.

Source: Consul's documentation of Envoy's proxy and gateway options.
"""

from __future__ import annotations

import re
from functools import partial

from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.proxies.errors import BadSetting, parsed
from txconsul.connect.proxy_listeners import loopback_host
from txconsul.language.ip_addresses import parse_ip
from txconsul.records.catalog.services import Upstream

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
    return parse_ip(host) is not None


def lookup_family(discovery_type: str, dual_stack: bool, otherwise: str = "V4_ONLY") -> str:
    """
    Envoy's C{DnsLookupFamily} for a cluster with host names. C{LOGICAL_DNS} tries the addresses of a name in turn.
    C{STRICT_DNS} would send a share of the traffic to each, so it uses IPv4 only for names without IPv6.

    @param otherwise: without a dual stack.
    """
    if not dual_stack:
        return otherwise
    return "ALL" if discovery_type == "LOGICAL_DNS" else "AUTO"


def upstream_address(upstream: Upstream, dual_stack: bool) -> Message:
    """
    Envoy's C{Address} of an upstream's listener.

    @raise BadSetting: the path or mode of its socket is invalid.
    """
    path = upstream.local_bind_socket_path
    if not path:
        return address(upstream.local_bind_address or loopback_host(dual_stack), upstream.local_bind_port)
    mode = parsed(partial(int, base=8), upstream.local_bind_socket_mode or "0")
    if not 0 <= mode <= _SOCKET_MODE_MAX:
        raise BadSetting(f"there is no socket mode {upstream.local_bind_socket_mode}")
    if len(parsed(str.encode, path)) > _SOCKET_PATH_BYTES_MAX:
        raise BadSetting("the path of the socket is too long")
    return {"pipe": {"path": path, "mode": mode}}
