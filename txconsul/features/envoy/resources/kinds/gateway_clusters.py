"""
The clusters of mesh gateways and terminating gateways. Their names are the server names (SNI) that clients send.

Source: Consul's documentation of gateway options and of C{service-resolver} entries.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.proxies.proxy_config import GatewaySettings
from txconsul.features.envoy.resources.builders.clusters import Cluster, add_cluster_with_instances
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.filters import tcp_proxy
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry


class ServiceSubsets(Record, frozen=True):
    """
    A service of this datacenter behind a gateway.

    @ivar subsets: the instances by the names of the subsets; those of the whole service under the empty name.
    """

    name: str
    resolver: ServiceResolverConfigEntry
    subsets: Sequence[tuple[str, Instances]]


def add_gateway_cluster(
    out: Output, settings: GatewaySettings, cluster: Cluster, instances: Instances, *, is_remote: bool
) -> Steps[None]:
    """
    Add a cluster with the settings of its gateway.

    @param is_remote: whether its connections leave the datacenter or the mesh.
    """
    cluster = replace(
        cluster,
        connect_timeout=max(cluster.connect_timeout, 0) or settings.connect_timeout,
        outlier_detection={},
        keepalive=settings.keepalive if is_remote else None,
    )
    instances = replace(instances, resolves_all_names=settings.resolves_all_names, admin=settings.admin)
    yield from add_cluster_with_instances(out, cluster, instances)


def sni_chain(out: Output, server_name: str, stat_prefix: str, cluster: str) -> Message:
    """Envoy's C{FilterChain} that forwards the connections with a server name to a cluster."""
    return {"filter_chain_match": {"server_names": [server_name]}, "filters": [tcp_proxy(out, stat_prefix, cluster)]}
