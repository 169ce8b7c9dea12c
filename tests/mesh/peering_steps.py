"""Export services to a peer, call them, and count the connections of gateways."""

from typing import Any

from tests.mesh.harness import Cluster, Service


def export(cluster: Cluster, peer: Cluster, *names: str) -> None:
    services = [{"Name": name, "Consumers": [{"Peer": peer.datacenter}]} for name in names]
    cluster.write(Kind="exported-services", Name="default", Services=services)


def intend(cluster: Cluster, destination: str, peer: Cluster, action: str, source: str = "web") -> None:
    sources = [{"Name": source, "Peer": peer.datacenter, "Action": action}]
    cluster.write(Kind="service-intentions", Name=destination, Sources=sources)


def upstream(name: str, peer: Cluster, mode: str = "remote") -> dict[str, Any]:
    return {"DestinationName": name, "DestinationPeer": peer.datacenter, "MeshGateway": {"Mode": mode}}


def connections(gateway: Service, prefix: str) -> int:
    """How many connections a gateway has passed through in the filter chains with this prefix."""
    assert gateway.envoy is not None
    return sum(gateway.envoy.stats(rf"^tcp\.{prefix}\..*downstream_cx_total").values())


def open_connections(gateway: Service) -> int:
    """The open connections of a gateway to the servers of its own cluster or of a peer."""
    assert gateway.envoy is not None
    return sum(gateway.envoy.stats(r"^cluster\.server\.\w+\.peering\..*upstream_cx_active").values())
