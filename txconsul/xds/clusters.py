"""
Envoy's clusters: the local program, and the instances of each upstream.

Source: Consul's documentation of the discovery chain and of proxy configuration; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.connect.envoy_validation import UINT32_MAX
from txconsul.connect.spiffe import ServiceID
from txconsul.language.host_port import PORT_MAX
from txconsul.records.catalog.services import ConnectProxyConfig, ExposePath, PeeringServiceMeta
from txconsul.records.config_entry.balancing import LoadBalancer
from txconsul.records.mesh.discovery_chain import DiscoveryGraphNode, DiscoveryResolver, DiscoveryTarget
from txconsul.xds.config_snapshot import ConfigSnapshot, PeeredService, UpstreamTarget
from txconsul.xds.endpoints import (
    Address,
    address,
    discovery_fields,
    duration_fields,
    is_ip,
    load_assignment,
    timeout_fields,
)
from txconsul.xds.envoy_protobuf import encode_message, pack_any
from txconsul.xds.omitted import Omitted, Resource, ResourceSteps, omit_on_error
from txconsul.xds.proxy_config import UpstreamSettings, proxy_settings, upstream_settings
from txconsul.xds.tls import common_tls, validation_context

#: The cluster of the proxy's local program.
LOCAL = "local_app"
_TLS = "tls"
_THIS_HOST = "127.0.0.1"
_HTTP2 = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"


def target_cluster_name(routing: UpstreamTarget, target: str) -> str:
    """The name of the cluster for a target. A customized chain has its own clusters."""
    peer_service = routing.peered.get(target)
    name = routing.targets[target].name if peer_service is None else peer_cluster_name(peer_service)
    return name if not routing.chain.customization_hash else f"{routing.chain.customization_hash}~{name}"


def _tls_to_target(inputs: ConfigSnapshot, target: DiscoveryTarget) -> dict[str, object]:
    uri = str(ServiceID(inputs.roots.trust_domain, target.datacenter, target.service))
    roots = validation_context([root.root_cert for root in inputs.roots.roots])
    context = common_tls(roots, inputs.leaf, uri, limits=inputs.tls_outgoing)
    return {"name": _TLS, "typed_config": pack_any("UpstreamTlsContext", common_tls_context=context, sni=target.sni)}


def _tls_to_peer(inputs: ConfigSnapshot, peer_service: PeeredService, meta: PeeringServiceMeta) -> dict[str, object]:
    trust = validation_context(peer_service.trust.root_pems)
    context = common_tls(trust, inputs.leaf, *(meta.spiffe_id or ()), limits=inputs.tls_outgoing)
    sni = next(iter(meta.sni or ()), "")
    return {"name": _TLS, "typed_config": pack_any("UpstreamTlsContext", common_tls_context=context, sni=sni)}


# ---- clusters ----


def local_clusters(proxy: ConnectProxyConfig) -> Iterator[Resource]:
    """The clusters for the local application of a sidecar proxy, by name."""
    yield LOCAL, _local_app_cluster(proxy)
    for path in proxy.expose.paths or ():
        name = exposed_cluster_name(path, proxy)
        if name != LOCAL:
            yield name, _local_cluster(name, address(_THIS_HOST, path.local_path_port), path.protocol, proxy)


def clusters(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """The clusters for upstreams, by name."""
    for routing in inputs.reached:
        for node in (routing.chain.nodes or {}).values():
            if node.resolver is not None:
                yield from _resolver_clusters(inputs, routing, node)
    for peer_service in inputs.peered:
        meta = peer_service.meta
        if meta is not None:
            yield peer_cluster_name(peer_service), _peer_cluster(inputs, peer_service, meta)


def peer_cluster_name(peer_service: PeeredService) -> str:
    """The name of the cluster for an imported service."""
    upstream = peer_service.upstream
    return f"{upstream.destination_name}.default.{upstream.destination_peer}.external.{peer_service.trust.trust_domain}"


@omit_on_error
def _peer_cluster(inputs: ConfigSnapshot, peer_service: PeeredService, meta: PeeringServiceMeta) -> bytes:
    config, name = upstream_settings(peer_service.upstream.config), peer_cluster_name(peer_service)
    config.ejection_counts.setdefault("max_ejection_percent", 100)  # all gateways may be ejected
    return encode_message(
        "Cluster",
        name=name,
        connect_timeout=timeout_fields(config.connect_timeout),
        common_lb_config={"healthy_panic_threshold": {}},
        transport_socket=_tls_to_peer(inputs, peer_service, meta),
        **discovery_fields(name, peer_service.instances, is_far=True),
        **_limit_fields(config),
        **_protocol_options(meta.protocol),
    )


def exposed_cluster_name(path: ExposePath, proxy: ConnectProxyConfig) -> str:
    """The name of the cluster for requests to an exposed path."""
    return LOCAL if path.local_path_port == proxy.local_service_port else f"exposed_cluster_{path.local_path_port}"


def _local_app_cluster(proxy: ConnectProxyConfig) -> bytes | Omitted:
    if proxy.local_service_socket_path:
        target: Address = {"pipe": {"path": proxy.local_service_socket_path}}
    else:
        target = address(proxy.local_service_address or _THIS_HOST, proxy.local_service_port)
    return _local_cluster(LOCAL, target, proxy_settings(proxy.config).protocol, proxy)


@omit_on_error
def _local_cluster(name: str, target: Address, protocol: str, proxy: ConnectProxyConfig) -> bytes:
    """The cluster for an application on the proxy's machine."""
    config = proxy_settings(proxy.config)
    max_connections = config.max_inbound_connections
    socket = target.get("socket_address")
    if socket and not 0 <= socket["port_value"] <= PORT_MAX:
        raise ValueError(f"there is no port {socket['port_value']}")
    return encode_message(
        "Cluster",
        name=name,
        type="STATIC" if socket is None or is_ip(socket["address"]) else "STRICT_DNS",
        connect_timeout=timeout_fields(config.local_connect_timeout),
        load_assignment={"cluster_name": name, "endpoints": [{"lb_endpoints": [{"endpoint": {"address": target}}]}]},
        circuit_breakers={"thresholds": [{"max_connections": {"value": max_connections}}]} if max_connections else None,
        **_protocol_options(protocol),
    )


def _protocol_options(protocol: str) -> dict[str, object]:
    if protocol not in ("http2", "grpc"):
        return {}
    options = pack_any("HttpProtocolOptions", explicit_http_config={"http2_protocol_options": {}})
    return {"typed_extension_protocol_options": {_HTTP2: options}}


def _cluster_targets(routing: UpstreamTarget, resolver: DiscoveryResolver) -> list[tuple[str, str]]:
    """The clusters of a resolver and their targets: one or, with failover targets, several."""
    name = target_cluster_name(routing, resolver.target)
    failover_targets = (resolver.failover and resolver.failover.targets) or ()
    if not failover_targets:
        return [(name, resolver.target)]
    targets = (resolver.target, *failover_targets)
    return [(f"failover-target~{number}~{name}", target) for number, target in enumerate(targets)]


def _resolver_clusters(inputs: ConfigSnapshot, routing: UpstreamTarget, node: DiscoveryGraphNode) -> Iterator[Resource]:
    """One cluster, or with failover targets an aggregate cluster and its parts."""
    resolver = node.resolver
    assert resolver is not None
    parts = _cluster_targets(routing, resolver)
    if len(parts) > 1:
        name = target_cluster_name(routing, resolver.target)
        yield name, _aggregate_cluster(name, [cluster for cluster, _ in parts], resolver.connect_timeout)
    for cluster, target in parts:
        yield cluster, _target_cluster(inputs, routing, node, cluster, target)


@omit_on_error
def _aggregate_cluster(name: str, clusters: list[str], connect_timeout: int) -> bytes:
    cluster_type = {"name": "envoy.clusters.aggregate", "typed_config": pack_any("AggregateCluster", clusters=clusters)}
    return encode_message(
        "Cluster",
        name=name,
        alt_stat_name=name,
        connect_timeout=timeout_fields(connect_timeout),
        lb_policy="CLUSTER_PROVIDED",
        cluster_type=cluster_type,
    )


@omit_on_error
def _target_cluster(
    inputs: ConfigSnapshot, routing: UpstreamTarget, node: DiscoveryGraphNode, name: str, target: str
) -> bytes:
    assert node.resolver is not None
    peer_service = routing.peered.get(target)
    meta = None if peer_service is None else peer_service.meta
    return encode_message(
        "Cluster",
        name=name,
        alt_stat_name=name,
        connect_timeout=timeout_fields(node.resolver.connect_timeout),
        common_lb_config={"healthy_panic_threshold": {}},
        transport_socket=_tls_to_target(inputs, routing.targets[target])
        if peer_service is None or meta is None
        else _tls_to_peer(inputs, peer_service, meta),
        **discovery_fields(name, routing.instances.get(target, ()), is_far=_uses_wan(inputs, routing, target)),
        **_limit_fields(upstream_settings(routing.upstream.config)),
        **load_balancing_fields(node.load_balancer),
        **_protocol_options(routing.chain.protocol),
    )


def _limit_fields(config: UpstreamSettings) -> dict[str, object]:
    """The fields of Envoy's C{Cluster} for circuit breakers and outlier detection."""
    threshold = {name: {"value": value} for name, value in config.limits.items()}
    ejection = {name: {"value": value} for name, value in config.ejection_counts.items()}
    ejection |= {name: duration_fields(time) for name, time in config.ejection_times.items()}
    return {"outlier_detection": ejection, "circuit_breakers": {"thresholds": [threshold]} if threshold else None}


#: Envoy's limits: the minimum number of choices for least_request, and the maximum ring size.
_CHOICES_MIN, _RING_MAX = 2, 8_388_608
#: Envoy's default for the minimum ring size.
_RING_DEFAULT = 1024
_POLICIES = {
    "least_request": "LEAST_REQUEST",
    "maglev": "MAGLEV",
    "random": "RANDOM",
    "ring_hash": "RING_HASH",
    "round_robin": "ROUND_ROBIN",
}


def load_balancing_fields(balancer: LoadBalancer | None) -> dict[str, object]:
    """The fields of Envoy's C{Cluster} for a resolver's load balancing policy."""
    if balancer is None or balancer.policy not in _POLICIES:
        return {}
    fields: dict[str, object] = {"lb_policy": _POLICIES[balancer.policy]}
    if balancer.least_request_config is not None:
        choices = min(max(balancer.least_request_config.choice_count, _CHOICES_MIN), UINT32_MAX)
        fields["least_request_lb_config"] = {"choice_count": {"value": choices}}
    ring = balancer.ring_hash_config
    if ring is not None:
        maximum = min(ring.maximum_ring_size or _RING_MAX, _RING_MAX)
        fields["ring_hash_lb_config"] = {
            "minimum_ring_size": {"value": min(ring.minimum_ring_size or _RING_DEFAULT, maximum)},
            "maximum_ring_size": {"value": maximum},
        }
    return fields


# ---- endpoints ----


def endpoints(inputs: ConfigSnapshot) -> ResourceSteps:
    """The instances of each cluster that does not contain them itself, by its name."""
    for routing in inputs.reached:
        for node in (routing.chain.nodes or {}).values():
            if node.resolver is None:
                continue
            for cluster, target in _cluster_targets(routing, node.resolver):
                is_far = _uses_wan(inputs, routing, target)
                yield from load_assignment(cluster, routing.instances.get(target, ()), is_far=is_far)
    for peer_service in inputs.peered:
        if peer_service.meta is not None:
            yield from load_assignment(peer_cluster_name(peer_service), peer_service.instances, is_far=True)


def _uses_wan(inputs: ConfigSnapshot, routing: UpstreamTarget, target: str) -> bool:
    """Whether to use the instances' WAN addresses."""
    end = routing.targets[target]
    return target in routing.peered or (end.datacenter != inputs.datacenter and end.mesh_gateway.mode != "local")
