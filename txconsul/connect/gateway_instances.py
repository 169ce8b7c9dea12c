"""What servers and proxies both read from the registration of a gateway."""

from __future__ import annotations

from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import NodeService


def host_and_port(instance: CheckServiceNode, *, use_wan: bool) -> tuple[str, int]:
    """The address of an instance, or else that of its node, and the port there."""
    node, service = instance.node, instance.service
    assert node is not None
    assert service is not None
    if not use_wan:
        return service.address or node.address, service.port
    node_host = (node.tagged_addresses or {}).get("wan") or node.address
    tagged = (service.tagged_addresses or {}).get("wan")
    if tagged is None or not (tagged.address or tagged.port):
        return service.address or node_host, service.port
    return tagged.address or node_host, tagged.port or service.port


def exposes_servers(gateway: NodeService | None) -> bool:
    """Whether a mesh gateway carries the traffic between the servers of datacenters."""
    return gateway is not None and (gateway.meta or {}).get("consul-wan-federation") == "1"
