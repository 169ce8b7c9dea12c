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
from txconsul.xds.endpoints import Address, address, instances, is_ip, nanoseconds, waits, where
from txconsul.xds.envoy_protobuf import encoded, typed
from txconsul.xds.omitted import Omitted, Resource, ResourceSteps, omitted_on_error
from txconsul.xds.proxy_config import UpstreamSettings, proxy_settings, upstream_settings
from txconsul.xds.tls import common_tls, trust_in

#: The cluster of the proxy's local program.
LOCAL = "local_app"
_TLS = "tls"
_THIS_HOST = "127.0.0.1"
_HTTP2 = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"


def end_of(reached: UpstreamTarget, target: str) -> str:
    """The name of the cluster for a target. A customized chain has its own clusters."""
    peered = reached.peered.get(target)
    name = reached.targets[target].name if peered is None else peered_name(peered)
    return name if not reached.chain.customization_hash else f"{reached.chain.customization_hash}~{name}"


def _tls_to(inputs: ConfigSnapshot, target: DiscoveryTarget) -> dict[str, object]:
    uri = str(ServiceID(inputs.roots.trust_domain, target.datacenter, target.service))
    roots = trust_in([root.root_cert for root in inputs.roots.roots])
    context = common_tls(roots, inputs.leaf, uri, limits=inputs.tls_outgoing)
    return {"name": _TLS, "typed_config": typed("UpstreamTlsContext", common_tls_context=context, sni=target.sni)}


def _tls_to_peer(inputs: ConfigSnapshot, peered: PeeredService, meta: PeeringServiceMeta) -> dict[str, object]:
    trust = trust_in(peered.trust.root_pems)
    context = common_tls(trust, inputs.leaf, *(meta.spiffe_id or ()), limits=inputs.tls_outgoing)
    sni = next(iter(meta.sni or ()), "")
    return {"name": _TLS, "typed_config": typed("UpstreamTlsContext", common_tls_context=context, sni=sni)}


# ---- clusters ----


def own_clusters(proxy: ConnectProxyConfig) -> Iterator[Resource]:
    """The clusters for the program of a sidecar proxy, by name."""
    yield LOCAL, _local(proxy)
    for path in proxy.expose.paths or ():
        name = behind(path, proxy)
        if name != LOCAL:
            yield name, _program(name, address(_THIS_HOST, path.local_path_port), path.protocol, proxy)


def clusters(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """The clusters for upstreams, by name."""
    for reached in inputs.reached:
        for node in (reached.chain.nodes or {}).values():
            if node.resolver is not None:
                yield from _of_node(inputs, reached, node)
    for peered in inputs.peered:
        meta = peered.meta
        if meta is not None:
            yield peered_name(peered), _of_peer(inputs, peered, meta)


def peered_name(peered: PeeredService) -> str:
    """The name of the cluster for an imported service."""
    upstream = peered.upstream
    return f"{upstream.destination_name}.default.{upstream.destination_peer}.external.{peered.trust.trust_domain}"


@omitted_on_error
def _of_peer(inputs: ConfigSnapshot, peered: PeeredService, meta: PeeringServiceMeta) -> bytes:
    config, name = upstream_settings(peered.upstream.config), peered_name(peered)
    config.ejection_counts.setdefault("max_ejection_percent", 100)  # all gateways may be ejected
    return encoded(
        "Cluster",
        name=name,
        connect_timeout=waits(config.connect_timeout),
        common_lb_config={"healthy_panic_threshold": {}},
        transport_socket=_tls_to_peer(inputs, peered, meta),
        **where(name, peered.instances, is_far=True),
        **_limits(config),
        **_spoken(meta.protocol),
    )


def behind(path: ExposePath, proxy: ConnectProxyConfig) -> str:
    """The cluster for requests to an exposed path."""
    return LOCAL if path.local_path_port == proxy.local_service_port else f"exposed_cluster_{path.local_path_port}"


def _local(proxy: ConnectProxyConfig) -> bytes | Omitted:
    if proxy.local_service_socket_path:
        place: Address = {"pipe": {"path": proxy.local_service_socket_path}}
    else:
        place = address(proxy.local_service_address or _THIS_HOST, proxy.local_service_port)
    return _program(LOCAL, place, proxy_settings(proxy.config).protocol, proxy)


@omitted_on_error
def _program(name: str, place: Address, protocol: str, proxy: ConnectProxyConfig) -> bytes:
    """The cluster for a program on the proxy's machine."""
    config = proxy_settings(proxy.config)
    most = config.max_inbound_connections
    socket = place.get("socket_address")
    if socket and not 0 <= socket["port_value"] <= PORT_MAX:
        raise ValueError(f"there is no port {socket['port_value']}")
    return encoded(
        "Cluster",
        name=name,
        type="STATIC" if socket is None or is_ip(socket["address"]) else "STRICT_DNS",
        connect_timeout=waits(config.local_connect_timeout),
        load_assignment={"cluster_name": name, "endpoints": [{"lb_endpoints": [{"endpoint": {"address": place}}]}]},
        circuit_breakers={"thresholds": [{"max_connections": {"value": most}}]} if most else None,
        **_spoken(protocol),
    )


def _spoken(protocol: str) -> dict[str, object]:
    if protocol not in ("http2", "grpc"):
        return {}
    options = typed("HttpProtocolOptions", explicit_http_config={"http2_protocol_options": {}})
    return {"typed_extension_protocol_options": {_HTTP2: options}}


def _parts(reached: UpstreamTarget, resolver: DiscoveryResolver) -> list[tuple[str, str]]:
    """The clusters of a resolver and their targets: one or, with failover targets, several."""
    name = end_of(reached, resolver.target)
    others = (resolver.failover and resolver.failover.targets) or ()
    if not others:
        return [(name, resolver.target)]
    targets = (resolver.target, *others)
    return [(f"failover-target~{number}~{name}", target) for number, target in enumerate(targets)]


def _of_node(inputs: ConfigSnapshot, reached: UpstreamTarget, node: DiscoveryGraphNode) -> Iterator[Resource]:
    """One cluster, or with failover targets an aggregate cluster and its parts."""
    resolver = node.resolver
    assert resolver is not None
    parts = _parts(reached, resolver)
    if len(parts) > 1:
        name = end_of(reached, resolver.target)
        yield name, _aggregate(name, [cluster for cluster, _ in parts], resolver.connect_timeout)
    for cluster, target in parts:
        yield cluster, _of_target(inputs, reached, node, cluster, target)


@omitted_on_error
def _aggregate(name: str, clusters: list[str], connect_timeout: int) -> bytes:
    together = {"name": "envoy.clusters.aggregate", "typed_config": typed("AggregateCluster", clusters=clusters)}
    return encoded(
        "Cluster",
        name=name,
        alt_stat_name=name,
        connect_timeout=waits(connect_timeout),
        lb_policy="CLUSTER_PROVIDED",
        cluster_type=together,
    )


@omitted_on_error
def _of_target(
    inputs: ConfigSnapshot, reached: UpstreamTarget, node: DiscoveryGraphNode, name: str, target: str
) -> bytes:
    assert node.resolver is not None
    peered = reached.peered.get(target)
    meta = None if peered is None else peered.meta
    return encoded(
        "Cluster",
        name=name,
        alt_stat_name=name,
        connect_timeout=waits(node.resolver.connect_timeout),
        common_lb_config={"healthy_panic_threshold": {}},
        transport_socket=_tls_to(inputs, reached.targets[target])
        if peered is None or meta is None
        else _tls_to_peer(inputs, peered, meta),
        **where(name, reached.instances.get(target, ()), is_far=_is_far(inputs, reached, target)),
        **_limits(upstream_settings(reached.upstream.config)),
        **balanced(node.load_balancer),
        **_spoken(reached.chain.protocol),
    )


def _limits(config: UpstreamSettings) -> dict[str, object]:
    """Circuit breakers and outlier detection."""
    threshold = {name: {"value": value} for name, value in config.limits.items()}
    ejection = {name: {"value": value} for name, value in config.ejection_counts.items()}
    ejection |= {name: nanoseconds(time) for name, time in config.ejection_times.items()}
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


def balanced(balancer: LoadBalancer | None) -> dict[str, object]:
    """The load balancing policy."""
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
    for reached in inputs.reached:
        for node in (reached.chain.nodes or {}).values():
            if node.resolver is None:
                continue
            for cluster, target in _parts(reached, node.resolver):
                is_far = _is_far(inputs, reached, target)
                yield from instances(cluster, reached.instances.get(target, ()), is_far=is_far)
    for peered in inputs.peered:
        if peered.meta is not None:
            yield from instances(peered_name(peered), peered.instances, is_far=True)


def _is_far(inputs: ConfigSnapshot, reached: UpstreamTarget, target: str) -> bool:
    """Whether to use the instances' WAN addresses."""
    end = reached.targets[target]
    return target in reached.peered or (end.datacenter != inputs.datacenter and end.mesh_gateway.mode != "local")
