"""
The configuration of a mesh gateway: it forwards TLS connections between datacenters unchanged, by their server name
(SNI).

Source: Consul's documentation of mesh gateways; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.connect.sni import exported_name, internal_server_name
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.xds.bind_addresses import HostPort, gateway_addresses
from txconsul.xds.config_snapshot import ConfigSnapshot
from txconsul.xds.endpoints import address, discovery_fields, load_assignment, timeout_fields
from txconsul.xds.envoy_protobuf import encode_message
from txconsul.xds.listeners import listener, sni_proxy_filters, tcp_proxy_filter, usable_server_names
from txconsul.xds.omitted import Omitted, Resource, ResourceSteps, omit_on_error


def _remote_cluster_names(inputs: ConfigSnapshot) -> dict[str, str]:
    """The names of the clusters for other datacenters' gateways, by datacenter."""
    others = sorted(inputs.gateways.keys() - {inputs.datacenter})
    return {datacenter: f"{datacenter}.internal.{inputs.roots.trust_domain}" for datacenter in others}


def _cluster_instances(inputs: ConfigSnapshot) -> Iterator[tuple[str, Sequence[CheckServiceNode], bool]]:
    """The names of clusters, their instances, and whether these are in another datacenter."""
    for name, some in inputs.behind.items():
        yield name, some, False
    for datacenter, name in _remote_cluster_names(inputs).items():
        yield name, inputs.gateways[datacenter], True


def clusters(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """The clusters for the datacenter's own services and for other datacenters' gateways."""
    for name, some, is_far in _cluster_instances(inputs):
        yield name, _cluster(name, some, is_far, inputs.looks_up_all_names)


@omit_on_error
def _cluster(name: str, nodes: Sequence[CheckServiceNode], is_far: bool, all_names: bool) -> bytes:
    discovery = discovery_fields(name, nodes, is_far=is_far, all_names=all_names)
    return encode_message("Cluster", name=name, connect_timeout=timeout_fields(), outlier_detection={}, **discovery)


def endpoints(inputs: ConfigSnapshot) -> ResourceSteps:
    """The instances of each cluster, except those that Envoy resolves by DNS."""
    for name, some, is_far in _cluster_instances(inputs):
        yield from load_assignment(name, some, is_far=is_far)


def listeners(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """One listener for each address."""
    for what, host_port in gateway_addresses(inputs.service).items():
        if isinstance(host_port, Omitted):
            yield what, host_port
        else:
            name = f"{what}:{host_port[0]}:{host_port[1]}"
            yield name, _listener(inputs, name, what, host_port)


@omit_on_error
def _listener(inputs: ConfigSnapshot, name: str, what: str, host_port: HostPort) -> bytes | Omitted:
    """The listener at one address of a mesh gateway. Exported services have their own server names."""
    trust = inputs.roots.trust_domain
    chains: list[dict[str, object]] = [
        {
            "filter_chain_match": {"server_names": [f"*.{cluster}"]},
            "filters": [tcp_proxy_filter(f"mesh_gateway_remote.{what}.{datacenter}", cluster)],
        }
        for datacenter, cluster in _remote_cluster_names(inputs).items()
    ]
    exported = {exported_name(trust, peer.name, service): service for peer in inputs.peers for service in peer.services}
    for server_name in usable_server_names(exported):
        service = exported[server_name]
        prefix = f"mesh_gateway_local_peered.{service}.default.default.{inputs.datacenter}"
        proxy_filter = tcp_proxy_filter(prefix, internal_server_name(trust, inputs.datacenter, service))
        chains.append({"filter_chain_match": {"server_names": [server_name]}, "filters": [proxy_filter]})
    chains.append({"filters": sni_proxy_filters(f"mesh_gateway_local.{what}")})
    return listener(name, address(*host_port), chains, by_name=True)
