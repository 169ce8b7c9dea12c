"""
The catalog: nodes, registrations, and the records of the responses.

Source: Consul's documentation of the catalog; Consul's types Node, RegisterRequest, DeregisterRequest, ServiceNode and
CheckServiceNode.
"""

from __future__ import annotations

from operator import attrgetter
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
from txconsul.records.copying import FieldsOf, copier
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


def instance_key(instance: CheckServiceNode) -> tuple[str, str]:
    """The name of an instance's node, and its service's ID."""
    assert instance.node is not None
    assert instance.service is not None
    return instance.node.node, instance.service.id


class RegisterRequest(Record, frozen=True):
    """
    Register a node and optionally a service and checks. In a snapshot, each record has only one of them.

    @ivar skip_node_update: do not change an existing node.
    @ivar create_index: in a snapshot, the node's.
    @ivar updates_locality: another locality alone is a change. Consul's servers ignore it, so only the leader sets
        this, when all servers know it.
    @ivar compares_all_fields: the same for a socket path, and also for localities.
    """

    address: str = ""
    check: HealthCheck | None = None
    checks: tuple[HealthCheck, ...] | None = None
    compares_all_fields: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False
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
    """
    Deregister a service, a check or, if neither is given, a node with all its services and checks.

    @ivar with_node: the leader has split this off the removal of a large node. It has no effect on the state.
    """

    check_id: str = ""
    node: str = ""
    peer_name: str = ""
    service_id: str = ""
    with_node: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False


_service_node = copier(
    ServiceNode,
    FieldsOf(Node, "node_", without="create_index modify_index locality partition peer_name"),
    FieldsOf(NodeService, "service_", without="service locally_registered_as_sidecar"),
    given="service_name service_tags service_weights service_meta",
)
_NO_WEIGHTS = Weights()

#: Returns the node that a registration describes.
node_of = copier(
    Node,
    FieldsOf(
        RegisterRequest,
        "node_",
        without="check checks compares_all_fields service skip_node_update token updates_locality",
    ),
)
#: Returns the registration of a node.
registration_of = copier(RegisterRequest, FieldsOf(Node, "node_", without="partition"), given="service check")
#: Returns the values of a node that a registration with its name can change.
node_values = attrgetter(*sorted({*Node.__struct_fields__} - {"node", "partition", "create_index", "modify_index"}))


def with_node(row: tuple[Node, NodeService]) -> ServiceNode:
    """Return an instance with its node, as one record."""
    node, service = row
    return _service_node(
        node,
        service,
        service_name=service.service,
        service_tags=service.tags or (),
        service_weights=service.weights or _NO_WEIGHTS,
        service_meta=service.meta or {},
    )
