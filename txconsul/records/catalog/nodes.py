"""
The catalog: nodes, registrations, and the records of the responses.

Source: Consul's documentation of the catalog; Consul's types Node, RegisterRequest, DeregisterRequest, ServiceNode and
CheckServiceNode.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, OMIT_WIRE, Record, Uint
from txconsul.records.catalog.services import (
    ConnectProxyConfig,
    Locality,
    NodeService,
    ServiceAddress,
    ServiceConnect,
    ServicePort,
    Weights,
)
from txconsul.records.health import HealthCheck
from txconsul.records.query import WriteRequest


class Node(Record, frozen=True):
    """
    A machine, or anything else with an address.

    @ivar node: its name, which is case-insensitive.
    @ivar id: a UUID; empty for nodes without an agent.
    """

    address: str = ""
    create_index: Uint = 0
    datacenter: str = ""
    id: str = ""
    locality: Annotated[Locality | None, OMIT_JSON] = None
    meta: dict[str, str] | None = None
    modify_index: Uint = 0
    node: str = ""
    partition: Annotated[str, OMIT_JSON] = ""
    peer_name: Annotated[str, OMIT_JSON] = ""
    tagged_addresses: dict[str, str] | None = None


class ServiceNode(Record, frozen=True):
    """An instance of a service together with its node."""

    address: str = ""
    create_index: Uint = 0
    datacenter: str = ""
    id: str = ""
    modify_index: Uint = 0
    node: str = ""
    node_meta: dict[str, str] | None = None
    peer_name: Annotated[str, OMIT_JSON] = ""
    service_address: str = ""
    service_connect: ServiceConnect = ServiceConnect()
    service_enable_tag_override: bool = False
    service_id: str = ""
    service_kind: str = ""
    service_locality: Locality | None = None
    service_meta: dict[str, str] | None = None
    service_name: str = ""
    service_port: int = 0
    service_ports: Annotated[tuple[ServicePort, ...], OMIT_JSON, OMIT_WIRE] = ()
    service_proxy: ConnectProxyConfig = ConnectProxyConfig()
    service_socket_path: str = ""
    service_tagged_addresses: Annotated[dict[str, ServiceAddress] | None, OMIT_JSON] = None
    service_tags: tuple[str, ...] | None = None
    service_weights: Weights = Weights()
    tagged_addresses: dict[str, str] | None = None


class NodeServices(Record, frozen=True):
    """A node and its services, by id."""

    node: Node | None = None
    services: dict[str, NodeService] | None = None


class CheckServiceNode(Record, frozen=True):
    """An instance of a service, its node, and the checks of both."""

    checks: tuple[HealthCheck, ...] | None = None
    node: Node | None = None
    service: NodeService | None = None


class RegisterRequest(Record, frozen=True):
    """
    Register a node and optionally a service and checks. In a snapshot, each record has only one of them.

    @ivar skip_node_update: do not change an existing node.
    @ivar create_index: in a snapshot, the node's.
    @ivar updates_locality: another locality alone is a change. Consul's servers and older releases ignore it, so only
        the leader sets this, when all servers know it.
    """

    address: str = ""
    check: HealthCheck | None = None
    checks: tuple[HealthCheck, ...] | None = None
    create_index: Uint = 0
    datacenter: str = ""
    id: str = ""
    locality: Locality | None = None
    modify_index: Uint = 0
    node: str = ""
    node_meta: dict[str, str] | None = None
    peer_name: str = ""
    service: NodeService | None = None
    skip_node_update: bool = False
    tagged_addresses: dict[str, str] | None = None
    token: str = ""
    updates_locality: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False


class DeregisterRequest(WriteRequest, frozen=True):
    """Deregister a service, a check or, if neither is given, a node with all its services and checks."""

    check_id: str = ""
    node: str = ""
    peer_name: str = ""
    service_id: str = ""


def with_node(row: tuple[Node, NodeService]) -> ServiceNode:
    """An instance with its node, as one record."""
    node, service = row
    return ServiceNode(
        id=node.id,
        node=node.node,
        address=node.address,
        datacenter=node.datacenter,
        tagged_addresses=node.tagged_addresses,
        node_meta=node.meta,
        service_kind=service.kind,
        service_id=service.id,
        service_name=service.service,
        service_tags=service.tags or (),
        service_address=service.address,
        service_tagged_addresses=service.tagged_addresses,
        service_weights=service.weights or Weights(),
        service_meta=service.meta or {},
        service_port=service.port,
        service_ports=service.ports,
        service_socket_path=service.socket_path,
        service_enable_tag_override=service.enable_tag_override,
        service_proxy=service.proxy,
        service_connect=service.connect,
        service_locality=service.locality,
        peer_name=service.peer_name,
        create_index=service.create_index,
        modify_index=service.modify_index,
    )
