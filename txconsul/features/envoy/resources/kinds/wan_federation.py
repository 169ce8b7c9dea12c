"""
A mesh gateway's routes for WAN federation: to the servers of its datacenter, and to the gateways of the others.

Source: Consul's documentation of WAN federation through mesh gateways; docs/internals/wire/rpc.md, section 11.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.connect.gateway_instances import exposes_servers
from txconsul.connect.proxies.proxy_config import GatewaySettings
from txconsul.features.envoy.resources.builders.clusters import Cluster
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.listeners import usable_server_names
from txconsul.features.envoy.resources.kinds.gateway_clusters import add_gateway_cluster
from txconsul.features.envoy.resources.output import Output
from txconsul.records.catalog.nodes import CheckServiceNode


class ExposedServers(NamedTuple):
    """
    The servers behind a gateway.

    @ivar domain: the end of the names in their certificates.
    @ivar servers: the instances of the service C{consul}.
    """

    domain: str
    servers: Sequence[CheckServiceNode] = ()


class ServerRoute(NamedTuple):
    """What a filter chain for servers needs."""

    server_name: str
    datacenter: str
    cluster: str

    def stat_prefix(self, listener: str, here: str) -> str:
        """The name of its statistics, at a listener in a datacenter."""
        return f"mesh_gateway_{'local_server' if self.datacenter == here else 'remote'}.{listener}.{self.datacenter}"


def add_server_clusters(
    out: Output,
    exposed: ExposedServers,
    gateways: Mapping[str, Sequence[CheckServiceNode]],
    settings: GatewaySettings,
    limits: dict[str, int],
) -> Steps[list[ServerRoute]]:
    """
    Add the clusters, and return their routes. C{server.DATACENTER.DOMAIN} needs none, since it is a cluster's name.

    @param gateways: by datacenter. The routes to this one's servers do not depend on them, because a new datacenter has
        no federation state before it has used these routes.
    """
    here, routes = out.options.datacenter, []

    def add(name: str, instances: Instances) -> Steps[None]:
        cluster = Cluster(name=name, limits=limits)
        return add_gateway_cluster(out, settings, cluster, instances, is_remote=instances.use_wan)

    for datacenter in sorted(gateways.keys() - {here}):
        name = f"server.{datacenter}.{exposed.domain}"
        exposing = [gateway for gateway in gateways[datacenter] if exposes_servers(gateway.service)]
        yield from add(name, Instances(nodes=exposing, use_wan=True))
        routes.append(ServerRoute(f"*.{name}", datacenter, name))
    any_server = f"server.{here}.{exposed.domain}"
    yield from add(any_server, Instances(nodes=exposed.servers))
    by_name = {f"{server.node.node}.{any_server}": server for server in exposed.servers if server.node}
    for name in usable_server_names(by_name):
        # Gossip must reach a server that counts as failed, to see that it is back.
        yield from add(name, Instances(nodes=[replace(by_name[name], checks=())]))
        routes.append(ServerRoute(name, here, name))
    return routes
