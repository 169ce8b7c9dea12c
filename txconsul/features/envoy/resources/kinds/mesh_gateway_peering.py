"""
What a mesh gateway does for cluster peers: it serves exported services, forwards to imported ones, and carries the
connections between the servers.

Source: Consul's documentation of cluster peering and mesh gateways; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from txconsul.basics.steps import Steps
from txconsul.connect.peering_token import server_name
from txconsul.connect.proxies.envoy_protobuf import Message, prebuilt
from txconsul.connect.proxies.proxy_config import GatewaySettings
from txconsul.connect.sni import exported_name
from txconsul.features.envoy.resources.builders.ambiguous_certificates import ambiguity_filters
from txconsul.features.envoy.resources.builders.clusters import Cluster
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.listeners import usable_server_names
from txconsul.features.envoy.resources.builders.routes import UpstreamRouting
from txconsul.features.envoy.resources.builders.secrets import (
    LEAF,
    add_caller_roots,
    add_leaf,
    add_roots,
    downstream_tls,
)
from txconsul.features.envoy.resources.builders.upstreams import (
    ResolvedUpstream,
    add_upstream_clusters,
    upstream_filter,
)
from txconsul.features.envoy.resources.kinds.gateway_clusters import add_gateway_cluster, sni_chain
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.records.peering import PeerTrust


class ExportedChain(Record, frozen=True):
    """
    An exported service. Its discovery chain is an upstream of the gateway.

    @ivar peers: the names of those to which it is exported.
    """

    peers: Sequence[str]
    upstream: ResolvedUpstream

    @property
    def is_http(self) -> bool:
        """Whether the gateway ends the peers' TLS connections, to see their requests."""
        return self.upstream.routing.chain.protocol in HTTP_LIKE


class GatewayPeering(Record, frozen=True):
    """
    The state of a mesh gateway that concerns peers.

    @ivar peers: those whose certificates can be verified.
    @ivar leaf: the gateway's certificate; None while it has none, or needs none.
    @ivar imported: the peers' gateways, by the server names of their services.
    @ivar own_servers: where peers call this cluster; None unless it peers through gateways.
    @ivar peer_servers: where this cluster calls its peers, by the server names of these.
    """

    peers: Sequence[PeerTrust] = ()
    exported: Sequence[ExportedChain] = ()
    leaf: IssuedCert | None = None
    imported: Mapping[str, Instances] = {}
    own_servers: Instances | None = None
    peer_servers: Mapping[str, Instances] = {}


def add_peering(
    out: Output, peering: GatewayPeering, roots: IndexedCARoots, settings: GatewaySettings, limits: dict[str, int]
) -> Steps[list[Message]]:
    """Add the clusters, routes and secrets, and return the filter chains that all listeners have."""
    chains = yield from _add_exported(out, peering, roots)
    for name, instances in peering.imported.items():  # the listener finds these clusters by their names
        yield
        yield from add_gateway_cluster(out, settings, Cluster(name=name, limits=limits), instances, is_remote=True)
    if peering.own_servers is not None:
        cluster = Cluster(name=_own_server_name(out), limits=limits)
        yield from add_gateway_cluster(out, settings, cluster, peering.own_servers, is_remote=False)
    resolving_all = settings._replace(resolves_all_names=True)
    for name, instances in peering.peer_servers.items():
        yield from add_gateway_cluster(out, resolving_all, Cluster(name=name), instances, is_remote=True)
        chains.append(sni_chain(out, name, f"mesh_gateway_remote_peering_servers.{name}", name))
    return chains


def own_servers_chain(out: Output, listener: str) -> Message:
    """The filter chain for peers that call this cluster. A follower refuses them, and they call again."""
    name = _own_server_name(out)
    return sni_chain(out, name, f"mesh_gateway_local_peering_server.{listener}.{out.options.datacenter}", name)


def _own_server_name(out: Output) -> str:
    return server_name(out.options.datacenter, out.options.trust_domain)


def _add_exported(out: Output, peering: GatewayPeering, roots: IndexedCARoots) -> Steps[list[Message]]:
    if peering.leaf is not None:
        add_leaf(out, peering.leaf)
        add_roots(out, roots)
    chains = []
    by_name = {exported.upstream.routing.name: exported for exported in peering.exported}
    usable = usable_server_names(by_name)
    for name in sorted(by_name.keys() - usable):
        out.problem(f"the exported service {name} is left out: Envoy would reject its server name")
    for name in usable:
        yield
        exported = by_name[name]
        callers = [peer for peer in peering.peers if peer.name in exported.peers] if exported.is_http else []
        if exported.is_http and peering.leaf is None:
            out.problem(f"the exported service {name} is left out: the gateway has no certificate; it needs mesh:write")
        elif callers or not exported.is_http:
            chain = yield from out.part_in_steps(_add_chain, f"exported service {name}", exported, callers)
            chains += [chain] if chain else []
    return chains


def _add_chain(out: Output, exported: ExportedChain, callers: Sequence[PeerTrust]) -> Steps[Message | None]:
    yield from add_upstream_clusters(out, exported.upstream)
    routing = exported.upstream.routing
    return out.part(_filter_chain, f"filter chain of {routing.name}", routing, exported.peers, callers)


def _filter_chain(out: Output, routing: UpstreamRouting, peers: Sequence[str], callers: Sequence[PeerTrust]) -> Message:
    """
    The header with the caller's certificate replaces any that the caller has sent.

    @param callers: for HTTP, the peers whose certificates are accepted.
    """
    names = usable_server_names([exported_name(out.options.trust_domain, peer, routing.name) for peer in peers])
    guard = ambiguity_filters(out.options.trust_domain, [peer.trust_domain for peer in callers])
    chain = {
        "filter_chain_match": {"server_names": names},
        "filters": [*guard, upstream_filter(out, routing, is_for_peers=True)],
    }
    if routing.chain.protocol in HTTP_LIKE:
        chain["transport_socket"] = downstream_tls(out, routing.chain.protocol, LEAF, add_caller_roots(out, callers))
    return prebuilt("FilterChain", chain)
