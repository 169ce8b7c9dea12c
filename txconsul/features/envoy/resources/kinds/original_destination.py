"""
Connections that the firewall has redirected to Envoy: their original address, and filter chains that match it.

Source: Consul's documentation of transparent proxy and of permissive mTLS; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.connect.proxies.envoy_protobuf import Message, declare
from txconsul.features.envoy.resources.builders.addresses import is_ip
from txconsul.features.envoy.resources.builders.filters import envoy_filter, tcp_proxy
from txconsul.features.envoy.resources.output import Output
from txconsul.language.host_port import PORT_MAX
from txconsul.language.ip_addresses import canonical_address
from txconsul.records.catalog.services import ConnectProxyConfig

declare("""
OriginalDst = envoy.extensions.filters.listener.original_dst.v3.OriginalDst
FilterChainMatch: 3 prefix_ranges CidrRange*, 8 destination_port UInt32Value
CidrRange: 1 address_prefix, 2 prefix_len UInt32Value
""")

#: The mode of a transparent proxy.
TRANSPARENT = "transparent"
#: The listener filter that restores the address to which the client connected.
ORIGINAL_DESTINATION = envoy_filter("listener.original_dst", "OriginalDst")
#: The C{discovery} of a cluster that connects to that address.
TO_ORIGINAL_DESTINATION: Message = {"type": "ORIGINAL_DST", "lb_policy": "CLUSTER_PROVIDED"}


def canonical_ip(text: str) -> str:
    """An IP address in one spelling, since Envoy rejects a listener that has it twice. Empty for anything else."""
    return canonical_address(text) if "%" not in text and is_ip(text) else ""


def prefix_ranges(addresses: Iterable[str]) -> list[Message]:
    """Envoy's C{CidrRange}s for exactly these IP addresses."""
    return [{"address_prefix": address, "prefix_len": 128 if ":" in address else 32} for address in addresses]


def is_permissive(config: ConnectProxyConfig) -> bool:
    """Return whether a sidecar is set to accept connections without TLS."""
    return config.mutual_tls_mode == "permissive" and config.mode == TRANSPARENT


def permissive_chains(
    out: Output, config: ConnectProxyConfig, public_port: int, cluster: str, idle_timeout: int | None
) -> list[Message]:
    """
    With permissive mTLS, the filter chain of the public listener for connections to the service's own port. They pass
    without TLS and intentions. The listener needs L{ORIGINAL_DESTINATION} for it.
    """
    port = config.local_service_port
    if config.mutual_tls_mode != "permissive":
        return []
    if config.mode != TRANSPARENT:
        out.missing("MutualTLSMode permissive applies only to transparent proxies")
        return []
    if not 0 < port <= PORT_MAX or port == public_port:  # otherwise it would match the connections of the mesh
        out.missing("MutualTLSMode permissive needs a LocalServicePort that differs from the proxy's port")
        return []
    filters = [tcp_proxy(out, "permissive_public_listener", cluster, idle_timeout)]
    return [{"filter_chain_match": {"destination_port": port}, "filters": filters}]
