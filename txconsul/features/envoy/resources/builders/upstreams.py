"""
An upstream is a discovery chain with its targets. A service of a peer is a target like any other.

Source: Consul's documentation of the discovery chain and of cluster peering; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.proxies.errors import BadSetting
from txconsul.connect.proxies.proxy_config import UpstreamSettings, upstream_settings
from txconsul.connect.rbac.forwarded_callers import without_added_header
from txconsul.features.envoy.resources.builders.clusters import (
    Cluster,
    add_cluster,
    add_cluster_with_instances,
    aggregate,
    outlier_detection,
)
from txconsul.features.envoy.resources.builders.custom_resources import (
    add_custom_cluster,
    add_custom_listener,
    parse_setting,
)
from txconsul.features.envoy.resources.builders.endpoints import Instances, add_endpoints
from txconsul.features.envoy.resources.builders.filters import (
    gateway_connection_manager,
    http_connection_manager,
    tcp_proxy,
)
from txconsul.features.envoy.resources.builders.path_normalization import confined
from txconsul.features.envoy.resources.builders.routes import (
    NO_TIMEOUT,
    UpstreamRouting,
    add_route_configuration,
    any_host,
    retry_limits,
    routes_to,
)
from txconsul.features.envoy.resources.builders.secrets import UpstreamTLS, add_peer_roots, peer_roots_name
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import PeeringServiceMeta, Upstream
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.envoy.extensions import LAMBDA
from txconsul.records.config_entry.locality import ORDER_BY_LOCALITY
from txconsul.records.mesh.discovery_chain import (
    CompiledDiscoveryChain,
    DiscoveryGraphNode,
    DiscoveryResolver,
    DiscoveryTarget,
)
from txconsul.records.mesh.target_instances import health_and_weight
from txconsul.records.peering import PeerTrust

#: The C{DestinationType} of an upstream that is no service.
PREPARED_QUERY = "prepared_query"


class UpstreamTarget(Record, frozen=True):
    """
    A target of a discovery chain.

    @ivar cluster: the name of its cluster, unless the chain is customized.
    @ivar tls: None to forward the bytes as they are.
    @ivar peer: the peer whose roots C{tls} names.
    @ivar healthy_behind: with HTTP/2 through mesh gateways, the healthy instances behind them; None if that is unknown.
    """

    cluster: str
    tls: UpstreamTLS | None
    instances: Instances
    peer: PeerTrust | None = None
    healthy_behind: frozenset[str] | None = None


class ResolvedUpstream(Record, frozen=True):
    """
    An upstream with all that is known about it. C{targets} are by their ids in the chain.

    @ivar failover_orders: the failover targets of those whose policy sorts them.
    @ivar unreachable: why no target has an instance, unless their services just do not run.
    @ivar shared_settings: by the names of clusters, where another upstream's apply; see L{settings_by_cluster}.
    """

    upstream: Upstream
    settings: UpstreamSettings
    routing: UpstreamRouting
    targets: dict[str, UpstreamTarget]
    failover_orders: dict[str, tuple[str, ...]] = {}
    unreachable: str = ""
    shared_settings: dict[str, UpstreamSettings] = {}


# ---- from the results of queries ----


def upstream_name(upstream: Upstream) -> str:
    """The name of an upstream in Envoy's listeners, routes and metrics."""
    if upstream.destination_peer:
        return f"{upstream.destination_name}?peer={upstream.destination_peer}"
    name = f"{upstream.destination_name}?dc={upstream.datacenter}" if upstream.datacenter else upstream.destination_name
    return f"{PREPARED_QUERY}:{name}" if upstream.destination_type == PREPARED_QUERY else name


def service_target(trust_domain: str, target: DiscoveryTarget, instances: Instances) -> UpstreamTarget:
    """A service of this cluster, in any datacenter."""
    identity = str(ServiceID(trust_domain, target.datacenter, target.service))
    return UpstreamTarget(
        cluster=target.name, tls=UpstreamTLS(sni=target.sni, identities=(identity,)), instances=instances
    )


def peer_metadata(trust: PeerTrust, imported: Sequence[CheckServiceNode]) -> PeeringServiceMeta | None:
    """
    What a peer says about its service; None while that is not exported, or the peer has no gateways or roots. Metadata
    without SPIFFE IDs does not count, since the service could not be told from the peer's other services.
    """
    metadata = (instance.service.connect.peer_meta for instance in imported if instance.service is not None)
    return next((meta for meta in metadata if meta is not None and meta.spiffe_id), None) if trust.root_pems else None


def peer_target(
    target: DiscoveryTarget, trust: PeerTrust, meta: PeeringServiceMeta | None, instances: Instances
) -> UpstreamTarget:
    """A service of a peer. Without metadata it cannot be verified, so it has no instances and accepts no identity."""
    name = f"{target.service}.default.{target.peer}.external.{trust.trust_domain}"
    if meta is None:
        return UpstreamTarget(cluster=name, tls=UpstreamTLS(sni="", identities=(name,)), instances=Instances())
    tls = UpstreamTLS(sni=next(iter(meta.sni or ()), ""), identities=meta.spiffe_id or (), roots=peer_roots_name(trust))
    return UpstreamTarget(cluster=name, tls=tls, instances=instances, peer=trust)


def single_target_chain(target: DiscoveryTarget, protocol: str, connect_timeout: int) -> CompiledDiscoveryChain:
    """The chain of an upstream to which no config entry applies, such as one of a peer."""
    resolver = DiscoveryResolver(default=True, target=target.id, connect_timeout=connect_timeout)
    node = DiscoveryGraphNode(type="resolver", name=target.id, resolver=resolver)
    return CompiledDiscoveryChain(
        service_name=target.service,
        datacenter=target.datacenter,
        protocol=protocol or "tcp",
        default=True,
        start_node=node.key,
        nodes={node.key: node},
        targets={target.id: target},
    )


def resolved_upstream(
    upstream: Upstream, settings: UpstreamSettings, chain: CompiledDiscoveryChain, targets: dict[str, UpstreamTarget]
) -> ResolvedUpstream:
    """Give an upstream and its clusters the names that they have in Consul. A customized chain has its own clusters."""
    if upstream.destination_peer:
        stat_prefix = f"upstream_peered.{upstream.destination_name}.default.{upstream.destination_peer}"
    elif upstream.destination_type == PREPARED_QUERY:
        stat_prefix = f"upstream.{upstream_name(upstream)}"
    else:
        stat_prefix = f"upstream.{chain.service_name}.{chain.namespace}.{chain.partition}.{chain.datacenter}"
    prefix = f"{chain.customization_hash}~" if chain.customization_hash else ""
    clusters = {id: prefix + target.cluster for id, target in targets.items()}
    routing = UpstreamRouting(name=upstream_name(upstream), stat_prefix=stat_prefix, chain=chain, clusters=clusters)
    return ResolvedUpstream(upstream=upstream, settings=settings, routing=routing, targets=targets)


def exported_upstream(
    trust_domain: str, chain: CompiledDiscoveryChain, instances: Mapping[str, Instances], limits: dict[str, int]
) -> ResolvedUpstream:
    """
    The chain of an exported service, as an upstream of a mesh gateway. For TCP, the peer's TLS passes through.

    @param instances: by the ids of the targets; the others have none.
    """
    targets = {}
    for id, target in (chain.targets or {}).items():
        tls = service_target(trust_domain, target, Instances()).tls if chain.protocol in HTTP_LIKE else None
        targets[id] = UpstreamTarget(
            cluster=f"exported~{target.name or id}", tls=tls, instances=instances.get(id, Instances())
        )
    settings = upstream_settings(None)._replace(limits=limits)
    resolved = resolved_upstream(Upstream(destination_name=chain.service_name), settings, chain, targets)
    stat_prefix = f"mesh_gateway_local_peered.{chain.service_name}.default.default.{chain.datacenter}"
    return replace(resolved, routing=replace(resolved.routing, stat_prefix=stat_prefix))


def missing_gateways(upstream: ResolvedUpstream) -> Iterator[str]:
    """Yield a text for each resolver whose targets all need a mesh gateway that does not exist."""
    routing = upstream.routing
    if upstream.settings.cluster_json is not None and routing.chain.default:
        return
    for node in (routing.chain.nodes or {}).values():
        if (resolver := node.resolver) is not None:
            failover = resolver.failover.targets if resolver.failover else None
            missing = [upstream.targets[id].instances.missing_gateway for id in (resolver.target, *(failover or ()))]
            if all(missing):
                yield f"upstream {routing.name}: the proxy sees no mesh gateway in the datacenter {missing[0]}"


def settings_by_cluster(upstreams: Iterable[ResolvedUpstream]) -> Steps[dict[str, UpstreamSettings]]:
    """
    Return the settings of the upstreams with limits or passive health checks, by the clusters of their own services.
    Another upstream that is routed, split or redirected to such a service shares its cluster, and must not undo them.
    """
    by_cluster = {}
    for upstream in upstreams:
        settings, chain = upstream.settings, upstream.routing.chain
        if settings.has_limits:
            yield
            own = (chain.service_name, upstream.upstream.destination_peer or chain.datacenter)
            for id in (node.resolver.target for node in (chain.nodes or {}).values() if node.resolver):
                target = (chain.targets or {})[id]
                if (target.service, target.peer or target.datacenter) == own:
                    by_cluster[upstream.routing.clusters[id]] = settings
    return by_cluster


def with_shared_settings(upstream: ResolvedUpstream, by_cluster: Mapping[str, UpstreamSettings]) -> ResolvedUpstream:
    """
    Return the upstream with the limits of other upstreams whose Envoy clusters it shares, where those differ from its
    own. Otherwise it would undo those limits.

    @param by_cluster: the settings that apply to each cluster, from L{settings_by_cluster}.
    """
    own = upstream.settings
    shared = {name: by_cluster[name] for name in upstream.routing.clusters.values() if by_cluster.get(name, own) != own}
    return replace(upstream, shared_settings=shared) if shared else upstream


# ---- to resources ----


def add_upstream_clusters(out: Output, upstream: ResolvedUpstream, is_retried: bool = False) -> Steps[None]:
    """
    Add a cluster for each resolver; with failover targets, an aggregate cluster and its members.

    @param is_retried: see L{retry_limits}.
    """
    routing, settings = upstream.routing, upstream.settings
    for problem in settings.problems:
        out.problem(f"upstream {routing.name}: {problem}")
    for key in settings.unused:
        out.missing(f"upstream {routing.name}: Config.{key} is not supported")
    if any(extension.name == LAMBDA for extension in routing.chain.envoy_extensions or ()):
        out.missing(f"upstream {routing.name}: extension {LAMBDA} is not supported")
    if settings.cluster_json is not None and (yield from _add_custom_cluster(out, upstream)):
        return
    if upstream.unreachable:
        out.unreachable(f"upstream {routing.name}: {upstream.unreachable}")
    for problem in missing_gateways(upstream):
        out.unreachable(problem)
    for node in (routing.chain.nodes or {}).values():
        resolver = node.resolver
        if resolver is None:
            continue
        name = routing.clusters[resolver.target]
        settings = upstream.shared_settings.get(name, upstream.settings)
        retries = retry_limits(routing.chain, settings.limits, is_retried=is_retried)
        members, stat_names = {name: resolver.target}, [name]
        if resolver.failover and resolver.failover.targets:
            ids = (resolver.target, *resolver.failover.targets)
            stat_names = [f"failover-target~{number}~{name}" for number in range(len(ids))]
            # Another target at a position is another cluster, so that the old one serves until the new one is ready.
            members = {
                f"{stat_names[number]}~to~{id}" if number else stat_names[0]: id for number, id in enumerate(ids)
            }
            cluster = Cluster(name=name, connect_timeout=resolver.connect_timeout, limits=retries)
            policy = resolver.failover.policy
            if policy is not None and policy.regions and policy.mode != ORDER_BY_LOCALITY:
                out.missing(f"the Regions of a failover policy have no effect without the Mode {ORDER_BY_LOCALITY}")
            # The members keep their names in any order, and so their connections.
            ordered_members = [*members]
            if order := upstream.failover_orders.get(resolver.target):
                rank_by_member = {member: order.index(members[member]) for member in ordered_members[1:]}
                ordered_members[1:] = sorted(rank_by_member, key=rank_by_member.__getitem__)
            out.part(add_cluster, f"cluster {name}", cluster, aggregate(name, ordered_members))
        for (member, id), stat_name in zip(members.items(), stat_names, strict=True):
            target = upstream.targets[id]
            others = [upstream.targets[other].instances for other in members.values() if other != id]
            cluster = Cluster(
                name=member,
                stat_name=stat_name,
                protocol=routing.chain.protocol,
                connect_timeout=resolver.connect_timeout,
                tls=target.tls,
                limits=settings.limits | retries,
                outlier_detection=_ejection_limit(target, others) | outlier_detection(settings),
                load_balancer=node.load_balancer,
                is_target=upstream.upstream.destination_type != PREPARED_QUERY,
                renews_connections=target.instances.choose_instance and target.healthy_behind is None,
                healthy_behind=target.healthy_behind,
            )
            if target.peer is not None:
                add_peer_roots(out, target.peer)
            yield from add_cluster_with_instances(out, cluster, target.instances)
            yield


def _ejection_limit(target: UpstreamTarget, others: Sequence[Instances]) -> Message:
    """
    Return how many endpoints errors may eject, as fields of Envoy's C{OutlierDetection}. A user's setting replaces it.

    All instances of a zone may be ejected. So may all gateways to a peer, which may know nothing of the health behind
    them. But the last healthy gateway stays unless another target can take its traffic.

    @param others: the instances of the other targets of its failover.
    """
    instances = target.instances
    if target.peer is None:
        return {"max_ejection_percent": 100} if instances.near and instances.near.region else {}
    if any(not other.lead_nowhere and other.has_healthy for other in others):
        return {"max_ejection_percent": 100}
    healthy = sum(health_and_weight(node, only_passing=instances.only_passing)[0] for node in instances.nodes)
    # Envoy's percentage is of all endpoints, so the limit is just below the share of the healthy ones.
    return {"max_ejection_percent": (100 * healthy - 1) // len(instances.nodes) if healthy else 99}


def _allows_custom(out: Output, routing: UpstreamRouting, setting: str) -> bool:
    """Whether the user's JSON applies to an upstream. As in Consul, config entries have priority."""
    if not routing.chain.default:
        out.missing(f"upstream {routing.name}: {setting} is ignored, because it has a router, splitter or resolver")
    return routing.chain.default


def add_custom_upstream_listener(out: Output, upstream: ResolvedUpstream) -> bool:
    """Add the listener of C{envoy_listener_json}. Return whether it replaces the generated one."""
    name, setting, text = upstream.routing.name, "envoy_listener_json", upstream.settings.listener_json
    if text is None or not _allows_custom(out, upstream.routing, setting):
        return False
    out.part(add_custom_listener, f"listener {name}", name, setting, text)
    return True


def _add_custom_cluster(out: Output, upstream: ResolvedUpstream) -> Steps[bool]:
    """Add the cluster of C{envoy_cluster_json}, with mutual TLS and the instances. Return whether it applies."""
    routing, setting = upstream.routing, "envoy_cluster_json"
    if not _allows_custom(out, routing, setting):
        return False
    label = f"upstream {routing.name}: {setting}"
    cluster = out.part(parse_setting, label, label, "Cluster", upstream.settings.cluster_json)
    if cluster is None:
        return False
    ((id, target),) = upstream.targets.items()
    if target.peer is not None:
        add_peer_roots(out, target.peer)
    if name := add_custom_cluster(out, cluster, routing.clusters[id], target.tls):
        yield from out.part_in_steps(add_endpoints, f"cluster {name}", name, target.instances)
    return True


def upstream_filter(out: Output, routing: UpstreamRouting, *, is_for_peers: bool = False) -> Message:
    """
    The last filter of a filter chain to an upstream. For HTTP, this adds its routes. They are never part of the
    listener: while it drains, its connections would keep a route to a cluster that is gone.

    @param is_for_peers: whether the callers are services of peers, whose certificates a header then passes on.
    @raise BadSetting: the chain has a router or splitter, but its protocol has no requests.
    """
    chain = routing.chain
    if chain.protocol in HTTP_LIKE:
        out.part(_add_upstream_routes, f"routes {routing.name}", routing, is_for_peers)
        arguments = (out, routing.stat_prefix, chain.protocol, routing.name)
        if is_for_peers:
            return gateway_connection_manager(*arguments, client_certificate="SANITIZE_SET")
        return http_connection_manager(*arguments)
    resolver = (chain.nodes or {})[chain.start_node].resolver
    if resolver is None:
        raise BadSetting(f"the protocol {chain.protocol} cannot be routed or split")
    if resolver.request_timeout:
        out.missing(f"upstream {routing.name}: RequestTimeout has no effect with the protocol {chain.protocol}")
    return tcp_proxy(out, routing.stat_prefix, routing.clusters[resolver.target])


def _add_upstream_routes(out: Output, routing: UpstreamRouting, is_for_peers: bool) -> None:
    """Add the routes to an HTTP upstream, by its name."""
    routes = routes_to(out, routing)
    if is_for_peers:
        routes = [*map(without_added_header, routes)]
        routes = [confined({**route, "route": {"timeout": NO_TIMEOUT, **route["route"]}}) for route in routes]
    add_route_configuration(out, routing.name, [any_host(routing.name, routes)])
