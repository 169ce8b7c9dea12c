"""
What servers need to know about a registered mesh gateway.

Source: Consul's documentation of mesh gateways, and of WAN federation through them.
"""

from __future__ import annotations

from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import NodeService


def exposes_servers(gateway: NodeService | None) -> bool:
    """Whether a mesh gateway carries the traffic between the servers of datacenters."""
    return gateway is not None and (gateway.meta or {}).get("consul-wan-federation") == "1"


def gateway_address(gateway: CheckServiceNode, *, wan: bool) -> tuple[str, int]:
    """The host and the port of a gateway. @param wan: for another datacenter."""
    service, node = gateway.service, gateway.node
    assert service is not None
    assert node is not None
    host, port = service.address, service.port
    if wan and (tagged := (service.tagged_addresses or {}).get("wan")):
        host, port = tagged.address, tagged.port or port
    return host or (wan and (node.tagged_addresses or {}).get("wan")) or node.address, port
