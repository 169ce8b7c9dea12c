"""
The configuration of a mesh gateway: it forwards TLS connections between datacenters unchanged, by their server name
(SNI).

Source: Consul's documentation of mesh gateways; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from txconsul.basics.steps import Steps
from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.proxies.proxy_config import GatewaySettings, HostPort
from txconsul.connect.sni import internal_server_name
from txconsul.features.envoy.resources.builders.addresses import address
from txconsul.features.envoy.resources.builders.clusters import Cluster
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.filters import envoy_filter, tcp_proxy
from txconsul.features.envoy.resources.builders.listeners import TLS_INSPECTOR, add_listener
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot
from txconsul.features.envoy.resources.kinds.bind_addresses import gateway_addresses
from txconsul.features.envoy.resources.kinds.gateway_clusters import ServiceSubsets, add_gateway_cluster, sni_chain
from txconsul.features.envoy.resources.kinds.mesh_gateway_peering import GatewayPeering, add_peering, own_servers_chain
from txconsul.features.envoy.resources.kinds.wan_federation import ExposedServers, ServerRoute, add_server_clusters
from txconsul.features.envoy.resources.output import Output
from txconsul.records.catalog.nodes import CheckServiceNode


class MeshGateway(ConfigSnapshot, frozen=True):
    """
    The state of a mesh gateway.

    @ivar services: those of its datacenter that have instances in the mesh.
    @ivar gateways: the mesh gateways of the other datacenters, by datacenter.
    @ivar limits: the thresholds of circuit breakers for all clusters, by Envoy's names.
    @ivar exposed: the servers of its datacenter; None unless it carries WAN federation.
    """

    services: Sequence[ServiceSubsets] = ()
    gateways: Mapping[str, Sequence[CheckServiceNode]] = {}
    peering: GatewayPeering = GatewayPeering()
    limits: dict[str, int] = {}
    exposed: ExposedServers | None = None

    def build(self, out: Output) -> Steps[None]:
        settings = self.proxy.settings.gateway
        for service in self.services:
            yield
            yield from out.part_in_steps(_add_service, f"service {service.name}", service, settings, self.limits)
        datacenters = sorted(self.gateways.keys() - {out.options.datacenter})
        for datacenter in datacenters:
            yield
            cluster = Cluster(name=_remote_cluster_name(out, datacenter), limits=self.limits)
            instances = Instances(nodes=self.gateways[datacenter], use_wan=True)
            yield from add_gateway_cluster(out, settings, cluster, instances, is_remote=True)
        chains = yield from add_peering(out, self.peering, self.proxy.roots, settings, self.limits)
        routes = self.exposed and (
            yield from out.part_in_steps(
                add_server_clusters, "servers", self.exposed, self.gateways, settings, self.limits
            )
        )
        for name, host_port in gateway_addresses(out, self.proxy).items():
            servers = [] if self.peering.own_servers is None else [own_servers_chain(out, name)]
            out.part(_add_listener, f"listener {name}", name, host_port, datacenters, routes or [], chains + servers)


def _remote_cluster_name(out: Output, datacenter: str) -> str:
    return f"{datacenter}.internal.{out.options.trust_domain}"


def _add_service(
    out: Output, service: ServiceSubsets, settings: GatewaySettings, limits: dict[str, int]
) -> Steps[None]:
    """Add a cluster for each subset of a service. Balancing by hash is left out: the gateway sees no requests."""
    balancer = service.resolver.load_balancer
    for subset, instances in service.subsets:
        name = internal_server_name(out.options.trust_domain, out.options.datacenter, service.name, subset)
        cluster = Cluster(
            name=name,
            connect_timeout=service.resolver.connect_timeout,
            load_balancer=None if balancer is None or balancer.is_by_hash else balancer,
            limits=limits,
        )
        yield from add_gateway_cluster(out, settings, cluster, instances, is_remote=False)


def _add_listener(
    out: Output,
    name: str,
    host_port: HostPort,
    datacenters: list[str],
    routes: list[ServerRoute],
    chains: list[Message],
) -> None:
    """Add a listener. A server name (SNI) that matches no filter chain is taken as the name of a cluster."""
    clusters = {datacenter: _remote_cluster_name(out, datacenter) for datacenter in datacenters}
    remote = [
        sni_chain(out, f"*.{cluster}", f"mesh_gateway_remote.{name}.{datacenter}", cluster)
        for datacenter, cluster in clusters.items()
    ]
    local_dc = out.options.datacenter
    servers = [sni_chain(out, route.server_name, route.stat_prefix(name, local_dc), route.cluster) for route in routes]
    local = {
        "filters": [envoy_filter("network.sni_cluster", "SniCluster"), tcp_proxy(out, f"mesh_gateway_local.{name}")]
    }
    add_listener(out, name, address(*host_port), [*remote, *servers, *chains, local], listener_filters=[TLS_INSPECTOR])
