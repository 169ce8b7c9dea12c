"""
Records for the web UI: nodes with their services, summaries of services, and the topology of the mesh.

Source: Consul's internal UI endpoints; Consul's types NodeInfo, HealthSummary and CatalogSummary.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from txconsul.records.base import OMIT_JSON, OMIT_WIRE, Record
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.copying import FieldsOf, copier
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.query import QueryMeta


class NodeInfo(Record, frozen=True):
    """A node with its services and all their checks."""

    address: str = ""
    checks: tuple[HealthCheck, ...] | None = None
    id: str = ""
    meta: dict[str, str] | None = None
    node: str = ""
    partition: Annotated[str, OMIT_JSON] = ""
    peer_name: Annotated[str, OMIT_JSON] = ""
    services: tuple[NodeService, ...] | None = None
    tagged_addresses: dict[str, str] | None = None


node_info = copier(
    NodeInfo, FieldsOf(Node, without="create_index modify_index datacenter locality"), given="meta services checks"
)


class ServiceInfo(Record, frozen=True):
    """A service of a gateway: one of its instances or, without instances, only the relation to the gateway."""

    checks: tuple[HealthCheck, ...] | None = None
    gateway_service: GatewayService | None = None
    node: Node | None = None
    service: NodeService | None = None


class GatewayConfig(Record, frozen=True):
    """The number of a gateway's services, or the addresses of a service at gateways."""

    addresses: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    associated_service_count: Annotated[int, OMIT_JSON] = 0


class ServiceSummary(Record, frozen=True):
    """
    The summary of a service.

    @ivar instance_count: 0 for a service that only exists as a proxy's destination.
    @ivar nodes: names of its nodes.
    @ivar transparent_proxy: whether all its proxies are transparent.
    """

    checks_critical: int = 0
    checks_passing: int = 0
    checks_warning: int = 0
    connect_native: bool = False
    datacenter: str = ""
    external_sources: tuple[str, ...] | None = None
    gateway_config: GatewayConfig = GatewayConfig()
    instance_count: int = 0
    kind: Annotated[str, OMIT_JSON] = ""
    name: str = ""
    nodes: tuple[str, ...] | None = None
    peer_name: Annotated[str, OMIT_JSON] = ""
    tags: tuple[str, ...] | None = None
    transparent_proxy: bool = False


class ServiceListing(ServiceSummary, frozen=True):
    """A service in the list of all services."""

    connected_with_gateway: bool = False
    connected_with_proxy: bool = False


class IntentionDecision(Record, frozen=True):
    """
    Whether one service may connect to another, and why.

    @ivar default_allow: the decision if no intention matches.
    @ivar has_exact: whether there is an intention for exactly these two.
    """

    allowed: bool = False
    default_allow: bool = False
    external_source: str = ""
    has_exact: bool = False
    has_permissions: bool = False


class TopologySummary(ServiceSummary, frozen=True):
    """
    An upstream or downstream of a service.

    @ivar source: the reason for the relation: C{proxy-registration}, C{default-allow}, ...
    @ivar called_as: the names that a downstream calls, if routing leads any other name to the service. Not in Consul.
    """

    called_as: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    intention: IntentionDecision = IntentionDecision()
    source: str = ""


class InstanceDump(QueryMeta, frozen=True):
    """
    The instances of all services, and the services of gateways; Consul's IndexedNodesWithGateways.

    @ivar imported_nodes: instances imported from peers.
    """

    gateways: tuple[GatewayService, ...] | None = None
    imported_nodes: tuple[CheckServiceNode, ...] | None = None
    nodes: tuple[CheckServiceNode, ...] | None = None


class ServiceNeighbours(Record, frozen=True):
    """
    The instances of a service's upstreams and downstreams; Consul's ServiceTopology between servers.

    @ivar upstream_decisions: whether the connection is allowed, by the other service's name; C{upstream_sources}: the
        reason for the relation.
    @ivar metrics_protocol: the protocol for the service's metrics.
    @ivar called_as: as in L{TopologySummary}, by the downstream's name in lower case.
    """

    called_as: Annotated[dict[str, tuple[str, ...]] | None, OMIT_WIRE] = None
    downstream_decisions: dict[str, IntentionDecision] | None = None
    downstream_sources: dict[str, str] | None = None
    downstreams: tuple[CheckServiceNode, ...] | None = None
    metrics_protocol: str = ""
    transparent_proxy: bool = False
    upstream_decisions: dict[str, IntentionDecision] | None = None
    upstream_sources: dict[str, str] | None = None
    upstreams: tuple[CheckServiceNode, ...] | None = None


class ServiceTopology(Record, frozen=True):
    """
    The upstreams and downstreams of a service.

    @ivar protocol: the protocol for the service's metrics.
    """

    downstreams: tuple[TopologySummary, ...] = ()
    filtered_by_acls: bool = msgspec.field(name="FilteredByACLs", default=False)
    protocol: str = ""
    transparent_proxy: bool = False
    upstreams: tuple[TopologySummary, ...] = ()


class HealthSummary(Record, frozen=True):
    """The number of objects by status."""

    critical: int = 0
    name: Annotated[str, OMIT_JSON] = ""
    passing: int = 0
    total: int = 0
    warning: int = 0


class CatalogSummary(Record, frozen=True):
    """The health of all nodes, of each service's instances, and of all checks of each name."""

    checks: tuple[HealthSummary, ...] | None = None
    nodes: tuple[HealthSummary, ...] | None = None
    services: tuple[HealthSummary, ...] | None = None
