"""
The addresses at which the servers of peered clusters call each other: their own, or those of mesh gateways.

Source: Consul's documentation of cluster peering through mesh gateways.
"""

from __future__ import annotations

from typing import NamedTuple

from txconsul.connect.gateway_instances import host_and_port
from txconsul.errors import InvalidRequest
from txconsul.language.host_port import join_address
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import SERVERS_SERVICE
from txconsul.records.config_entry.base import as_kind
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.health import CRITICAL
from txconsul.records.peering import Peering
from txconsul.state.db.watches import Key, config_entry, instances_of_kind, service
from txconsul.state.store import Store

MESH_GATEWAY = "mesh-gateway"
#: The watch keys of L{dial_addresses}, apart from the peering, and of L{advertised_addresses}.
DIAL_KEYS: tuple[Key, ...] = (config_entry(MeshConfigEntry.KIND, "mesh"), instances_of_kind(MESH_GATEWAY))
ADVERTISED_KEYS: tuple[Key, ...] = (*DIAL_KEYS, service(SERVERS_SERVICE))


class DialAddresses(NamedTuple):
    """
    Where a peer can be called, as C{host:port}.

    @ivar gateways: this cluster's mesh gateways, the healthy ones first; none unless it peers through them.
    @ivar direct: the peer's servers or mesh gateways.
    """

    gateways: tuple[str, ...] = ()
    direct: tuple[str, ...] = ()


def dial_addresses(store: Store, peering: Peering) -> DialAddresses:
    """The addresses for calls to a peer."""
    gateways = store.catalog.instances_of_kind(MESH_GATEWAY) if peers_through_gateways(store) else []
    addresses = [_gateway_address(gateway, wan=False) for gateway in sorted(gateways, key=_is_critical)]
    return DialAddresses(tuple(dict.fromkeys(addresses)), peering.addresses)


def advertised_addresses(store: Store) -> tuple[str, ...]:
    """
    The addresses at which peers call this cluster. Unhealthy gateways are included: a peer that has lost its stream
    learns of no new address, and they may be the first to work again.

    @raise InvalidRequest: there are none.
    """
    if peers_through_gateways(store):
        gateways = store.catalog.instances_of_kind(MESH_GATEWAY)
        addresses = [_gateway_address(gateway, wan=True) for gateway in gateways]
        problem = "servers are configured to PeerThroughMeshGateways, but no mesh gateway instances are registered"
    else:
        addresses = _server_addresses(store)
        problem = "a grpc bind port must be specified in the configuration for all servers"
    if not addresses:
        raise InvalidRequest(problem)
    return tuple(dict.fromkeys(addresses))


def peers_through_gateways(store: Store) -> bool:
    """Whether the C{mesh} entry says that servers call and are called through mesh gateways."""
    mesh = as_kind(store.config_entries.get(MeshConfigEntry.KIND, "mesh"), MeshConfigEntry)
    return mesh is not None and mesh.peering is not None and mesh.peering.peer_through_mesh_gateways


def _server_addresses(store: Store) -> list[str]:
    addresses = []
    for node in store.catalog.service_nodes(SERVERS_SERVICE)[1]:
        meta = node.service_meta or {}
        port = meta.get("grpc_tls_port") or meta.get("grpc_port")
        if port:
            addresses.append(join_address((node.tagged_addresses or {}).get("wan") or node.address, port))
    return addresses


def _gateway_address(gateway: CheckServiceNode, *, wan: bool) -> str:
    return join_address(*host_and_port(gateway, use_wan=wan))


def _is_critical(gateway: CheckServiceNode) -> bool:
    return any(check.status == CRITICAL for check in gateway.checks or ())
