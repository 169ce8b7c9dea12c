"""The data of a mesh gateway that concerns cluster peers: exported chains, imported services, and servers."""

from __future__ import annotations

import re
from collections.abc import Sequence

from msgspec.structs import replace

from txconsul.api.methods.mesh.implicit_upstreams import peered_upstreams
from txconsul.api.methods.peering import exported_chains
from txconsul.basics.steps import Steps
from txconsul.connect.peering_token import server_name
from txconsul.features.envoy.proxies.peer_queries import dialed_peers, imported_instances, peers_of_service
from txconsul.features.envoy.proxies.queries import WAIT_SECONDS, Queries
from txconsul.features.envoy.proxies.service_queries import or_envoys_own, service_instances
from txconsul.features.envoy.proxies.upstreams import compiled_chain
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.inbound import trusted_peers
from txconsul.features.envoy.resources.builders.secrets import LEAF
from txconsul.features.envoy.resources.builders.upstreams import exported_upstream, peer_metadata
from txconsul.features.envoy.resources.config_snapshot import Proxy
from txconsul.features.envoy.resources.kinds.mesh_gateway_peering import ExportedChain, GatewayPeering
from txconsul.language.host_port import split_address
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.services import NodeService, Upstream
from txconsul.records.config_entry.resolver import ServiceResolverSubset
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.mesh.implicit_upstreams import PartitionSpecificRequest
from txconsul.records.peering import PeerTrust

#: The server name of a cluster's servers. Names of this form select no other filter chain or cluster.
_SERVER_NAME = re.compile(r"server\.[a-z0-9_-]+\.peering\.[a-z0-9-]+\.consul")


def collect_peering(queries: Queries, proxy: Proxy, limits: dict[str, int]) -> Steps[GatewayPeering]:
    """Collect a mesh gateway's data about peers. @param limits: for the clusters of exported services."""
    trust_domain, mesh = proxy.roots.trust_domain, proxy.options.mesh
    peers = trusted_peers(trust_domain, peers_of_service(queries, proxy.service.service, proxy.service.kind))
    exported = []
    for name, consumers in queries.cached(_consumers, None).items():
        yield
        if chain := queries.cached(_exported_chain, name, name, consumers, trust_domain, limits):
            exported.append(chain)
    imported: dict[str, Instances] = {}
    peers_by_name = {peer.name: peer for peer in peers}
    request = PartitionSpecificRequest(datacenter=queries.datacenter)
    services = queries.read("the imported services", peered_upstreams, request, is_list=True) if peers else None
    for service in services or ():
        yield
        if peer := peers_by_name.get(service.peer):
            imported |= queries.cached(_imported, service, service.service_name.name, peer)
    carries_servers = mesh.peering is not None and mesh.peering.peer_through_mesh_gateways
    return GatewayPeering(
        peers=peers,
        exported=exported,
        leaf=_certificate(queries) if any(chain.is_http for chain in exported) else None,
        imported=imported,
        own_servers=queries.cached(_own_servers, None) if carries_servers else None,
        peer_servers=queries.cached(_peer_servers, None, trust_domain) if carries_servers else {},
    )


def _consumers(queries: Queries) -> dict[str, list[str]]:
    """Return the names of the peers to which each service is exported."""
    by_peer = queries.read(
        "the exported services", exported_chains, DCSpecificRequest(datacenter=queries.datacenter), is_list=True
    )
    consumers: dict[str, list[str]] = {}
    for peer, names in sorted((by_peer or {}).items()):
        for name in names:
            consumers.setdefault(name, []).append(peer)
    return consumers


def _exported_chain(
    queries: Queries, name: str, peers: Sequence[str], trust: str, limits: dict[str, int]
) -> ExportedChain | None:
    """Return an exported service's chain. Only local targets get instances: a peer reaches only this datacenter."""
    chain = compiled_chain(queries, Upstream(destination_name=name))
    if chain is None:
        return None
    instances = {
        id: service_instances(queries, target.service, target.subset, target.datacenter)
        for id, target in (chain.targets or {}).items()
        if target.datacenter == queries.datacenter and not target.peer
    }
    return ExportedChain(peers=peers, upstream=exported_upstream(trust, chain, instances, limits))


def _certificate(queries: Queries) -> IssuedCert | None:
    leaves, token = queries.sources.leaves, queries.token
    # The agent keeps a certificate until it expires, also if the token has lost its permission.
    if not queries.authorizer.may("write", "mesh"):
        return None
    issued = queries.result(
        "the gateway's certificate", lambda index: leaves.of_mesh_gateway(token, index, WAIT_SECONDS), secret=LEAF
    )
    return or_envoys_own(queries, issued, LEAF)


def _imported(queries: Queries, name: str, peer: PeerTrust) -> dict[str, Instances]:
    """Return a peer's gateways for a service, by the server name. That must be in the peer's own trust domain."""
    nodes = imported_instances(queries, name, peer.name)
    meta = peer_metadata(peer, nodes)
    sni = meta.sni[0] if meta is not None and meta.sni else ""
    # With more labels, the trust domain could end like a name of this cluster or of another peer.
    is_its_own = sni.endswith(f".external.{peer.trust_domain}") and peer.trust_domain.count(".") == 1
    return {sni: Instances(nodes=nodes, use_wan=True)} if is_its_own else {}


def _own_servers(queries: Queries) -> Instances:
    """Return the servers that can become the leader, each with its port for peers."""
    nodes = []
    for server in service_instances(
        queries, "consul", ServiceResolverSubset(), queries.datacenter, connect=False
    ).nodes:
        assert server.service is not None
        meta = server.service.meta or {}
        if meta.get("grpc_tls_port", "").isdecimal() and meta.get("read_replica") != "true":
            nodes.append(replace(server, service=replace(server.service, port=int(meta["grpc_tls_port"]))))
    return Instances(nodes=nodes)


def _peer_servers(queries: Queries, trust: str) -> dict[str, Instances]:
    """Return the servers of the peers that this cluster dials. Of several peerings with one, the latest counts."""
    own_server_name = server_name(queries.datacenter, trust)
    return {
        name: Instances(nodes=[node for address in sorted(addresses) for node in _instance_at(address)])
        for name, addresses in sorted(dict(dialed_peers(queries)).items())
        if _SERVER_NAME.fullmatch(name) and name != own_server_name
    }


def _instance_at(address: str) -> list[CheckServiceNode]:
    try:
        host, port = split_address(address)
    except ValueError:
        return []
    return [CheckServiceNode(node=Node(address=host), service=NodeService(port=port))]
