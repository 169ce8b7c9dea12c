"""
Discovery chains: the compiled routing of a service for the proxies of its clients.

Source: Consul's documentation of the discovery chain and its HTTP API; Consul's type CompiledDiscoveryChain.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import DURATION_TEXT, OMIT_JSON, Duration, Record
from txconsul.records.catalog.services import EnvoyExtension, Locality, MeshGatewayConfig, TransparentProxyConfig
from txconsul.records.config_entry.balancing import LoadBalancer
from txconsul.records.config_entry.locality import ServiceResolverFailoverPolicy, ServiceResolverPrioritizeByLocality
from txconsul.records.config_entry.resolver import ServiceResolverSubset
from txconsul.records.config_entry.router import ServiceRoute
from txconsul.records.config_entry.splitter import ServiceSplit
from txconsul.records.query import ReadRequest

_DEFAULT = "default"


class DiscoveryChainRequest(ReadRequest, frozen=True):
    """
    Request the discovery chain of a service.

    @ivar evaluate_in_datacenter: the proxy's datacenter; empty for the one that receives the request.
    @ivar override_connect_timeout: in ns, for all targets; 0 for no override. Likewise C{override_mesh_gateway} and
        C{override_protocol}.
    """

    evaluate_in_datacenter: str = ""
    evaluate_in_namespace: str = ""
    evaluate_in_partition: str = ""
    name: str = ""
    override_connect_timeout: Duration = 0
    override_mesh_gateway: MeshGatewayConfig = MeshGatewayConfig()
    override_protocol: str = ""


class DiscoveryFailover(Record, frozen=True):
    """Targets to try, in order, if there is no healthy instance."""

    policy: Annotated[ServiceResolverFailoverPolicy | None, OMIT_JSON] = None
    regions: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    targets: Annotated[tuple[str, ...] | None, OMIT_JSON] = None


class DiscoveryResolver(Record, frozen=True):
    """
    A node that ends the routing.

    @ivar default: whether no config entry affects it.
    @ivar target: the key of the L{DiscoveryTarget}.
    """

    connect_timeout: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    default: Annotated[bool, OMIT_JSON] = False
    failover: Annotated[DiscoveryFailover | None, OMIT_JSON] = None
    request_timeout: Annotated[Duration, OMIT_JSON] = 0
    target: Annotated[str, OMIT_JSON] = ""


class DiscoveryRoute(Record, frozen=True):
    """A route and the next node."""

    definition: Annotated[ServiceRoute | None, OMIT_JSON] = None
    next_node: Annotated[str, OMIT_JSON] = ""


class DiscoverySplit(Record, frozen=True):
    """
    A share of the requests and the next node.

    @ivar weight: percent of all requests at this node. If several splitters were combined, C{definition} has the weight
        of the last one.
    """

    definition: Annotated[ServiceSplit | None, OMIT_JSON] = None
    next_node: Annotated[str, OMIT_JSON] = ""
    weight: Annotated[float, OMIT_JSON] = 0.0


class DiscoveryGraphNode(Record, frozen=True):
    """A node of the chain: C{type} is C{router}, C{splitter} or C{resolver}."""

    load_balancer: Annotated[LoadBalancer | None, OMIT_JSON] = None
    name: str = ""
    resolver: Annotated[DiscoveryResolver | None, OMIT_JSON] = None
    routes: Annotated[tuple[DiscoveryRoute, ...] | None, OMIT_JSON] = None
    splits: Annotated[tuple[DiscoverySplit, ...] | None, OMIT_JSON] = None
    type: str = ""

    @property
    def key(self) -> str:
        """The node's key in the chain."""
        return f"{self.type}:{self.name}"

    @property
    def next_nodes(self) -> list[str]:
        """The keys of the next nodes."""
        return [*(route.next_node for route in self.routes or ()), *(split.next_node for split in self.splits or ())]


class DiscoveryTarget(Record, frozen=True):
    """
    A group of instances that can receive requests.

    @ivar external: whether they are outside the mesh.
    @ivar sni: the server name for TLS; C{name} is the same, but independent of config entries.
    """

    connect_timeout: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    datacenter: Annotated[str, OMIT_JSON] = ""
    external: Annotated[bool, OMIT_JSON] = False
    id: Annotated[str, OMIT_JSON] = ""
    locality: Annotated[Locality | None, OMIT_JSON] = None
    mesh_gateway: MeshGatewayConfig = MeshGatewayConfig()
    name: Annotated[str, OMIT_JSON] = ""
    namespace: Annotated[str, OMIT_JSON] = _DEFAULT
    partition: Annotated[str, OMIT_JSON] = _DEFAULT
    peer: Annotated[str, OMIT_JSON] = ""
    prioritize_by_locality: Annotated[ServiceResolverPrioritizeByLocality | None, OMIT_JSON] = None
    sni: Annotated[str, OMIT_JSON] = ""
    service: Annotated[str, OMIT_JSON] = ""
    service_subset: Annotated[str, OMIT_JSON] = ""
    subset: ServiceResolverSubset = ServiceResolverSubset()
    transparent_proxy: TransparentProxyConfig = TransparentProxyConfig()


class CompiledDiscoveryChain(Record, frozen=True):
    """
    The routing of a service: follow C{nodes} from C{start_node}.

    @ivar auto_virtual_ips, manual_virtual_ips: the service's virtual addresses; None if it has none.
    @ivar customization_hash: of the overrides in the request; empty without overrides.
    @ivar default: whether no router, splitter or resolver affects it.
    """

    auto_virtual_ips: tuple[str, ...] | None = None
    customization_hash: Annotated[str, OMIT_JSON] = ""
    datacenter: str = ""
    default: Annotated[bool, OMIT_JSON] = False
    envoy_extensions: Annotated[tuple[EnvoyExtension, ...] | None, OMIT_JSON] = None
    manual_virtual_ips: tuple[str, ...] | None = None
    namespace: str = _DEFAULT
    nodes: Annotated[dict[str, DiscoveryGraphNode] | None, OMIT_JSON] = None
    partition: str = _DEFAULT
    protocol: Annotated[str, OMIT_JSON] = ""
    service_meta: Annotated[dict[str, str] | None, OMIT_JSON] = None
    service_name: str = ""
    start_node: Annotated[str, OMIT_JSON] = ""
    targets: Annotated[dict[str, DiscoveryTarget] | None, OMIT_JSON] = None
