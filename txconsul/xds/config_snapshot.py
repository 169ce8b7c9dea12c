"""The state from which a proxy's configuration is computed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import NodeService, PeeringServiceMeta, Upstream
from txconsul.records.config_entry.ingress_gateway import IngressListener, IngressService
from txconsul.records.config_entry.mesh import MeshConfigEntry, MeshDirectionalTLSConfig
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain, DiscoveryTarget
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.intentions import Intention
from txconsul.records.peering import PeerTrust
from txconsul.xds.proxy_config import settings

HTTP_LIKE = frozenset({"http", "http2", "grpc"})


class PeeredService(Record, frozen=True):
    """
    An upstream that was imported from a peer.

    @ivar instances: the peer's gateways, with the metadata of the service.
    """

    upstream: Upstream
    instances: Sequence[CheckServiceNode]
    trust: PeerTrust

    @property
    def meta(self) -> PeeringServiceMeta | None:
        """The peer's metadata of the service; None while it is not exported, or there are no gateways."""
        if not self.trust.root_pems:
            return None
        metadata = [instance.service.connect.peer_meta for instance in self.instances if instance.service is not None]
        return next((meta for meta in metadata if meta is not None), None)


class UpstreamTarget(Record, frozen=True):
    """
    An upstream of the proxy.

    @ivar instances: by the ids of the chain's targets.
    @ivar peered: the targets that are services of peers, likewise.
    """

    upstream: Upstream
    chain: CompiledDiscoveryChain
    instances: dict[str, Sequence[CheckServiceNode]]
    peered: dict[str, PeeredService] = {}

    @property
    def name(self) -> str:
        return upstream_name(self.upstream)

    @property
    def targets(self) -> Mapping[str, DiscoveryTarget]:
        """The targets of the discovery chain."""
        return self.chain.targets or {}


class IngressPort(Record, frozen=True):
    """
    A port of an ingress gateway.

    @ivar services: its services, with their settings in the gateway's entry.
    @ivar is_secure: whether clients must use TLS.
    """

    listener: IngressListener
    services: tuple[tuple[IngressService, UpstreamTarget], ...]
    is_secure: bool


class LinkedService(Record, frozen=True):
    """
    A service outside the mesh that a terminating gateway represents.

    @ivar link: its settings in the gateway's entry.
    @ivar leaf: the service's certificate, which the gateway presents.
    @ivar instances: by the names of the subsets; all instances under the empty name.
    """

    link: GatewayService
    leaf: IssuedCert
    intentions: tuple[Intention, ...]
    protocol: str
    resolver: ServiceResolverConfigEntry
    instances: dict[str, Sequence[CheckServiceNode]]


class ConfigSnapshot(Record, frozen=True):
    """
    The complete state.

    @ivar service: the proxy's registration, merged with config entries.
    @ivar lacks_defaults: whether the config entries for C{service} are unknown. They may restrict access.
    @ivar leaf: the certificate of its destination service; a terminating gateway has those of C{linked}.
    @ivar intentions: those for the destination service, by precedence.
    @ivar default_allow: the decision if no intention matches.
    @ivar datacenter: the proxy's.
    @ivar mesh: the settings of the mesh.
    @ivar peers: the peers, and the services exported to them.
    @ivar refused: for a terminating gateway: services that it does not serve, since its token has no permission.
    @ivar behind: for a mesh gateway: instances of the datacenter's own services, by server name (SNI).
    @ivar gateways: the mesh gateways of all datacenters, likewise.
    """

    service: NodeService
    roots: IndexedCARoots
    default_allow: bool
    datacenter: str
    lacks_defaults: bool = False
    leaf: IssuedCert = IssuedCert()
    mesh: MeshConfigEntry = MeshConfigEntry()
    intentions: tuple[Intention, ...] = ()
    reached: tuple[UpstreamTarget, ...] = ()
    entrances: tuple[IngressPort, ...] = ()
    linked: tuple[LinkedService, ...] = ()
    refused: tuple[str, ...] = ()
    peered: tuple[PeeredService, ...] = ()
    peers: tuple[PeerTrust, ...] = ()
    behind: dict[str, Sequence[CheckServiceNode]] = {}
    gateways: dict[str, Sequence[CheckServiceNode]] = {}

    @property
    def looks_up_all_names(self) -> bool:
        """Whether a gateway with instances in DNS uses all of their names, not only one."""
        return settings(self.service.proxy.config).get("envoy_dns_discovery_type") == "strict_dns"

    @property
    def tls_incoming(self) -> MeshDirectionalTLSConfig | None:
        """The TLS limits for incoming connections."""
        return self.mesh.tls.incoming if self.mesh.tls else None

    @property
    def tls_outgoing(self) -> MeshDirectionalTLSConfig | None:
        """The TLS limits for outgoing connections."""
        return self.mesh.tls.outgoing if self.mesh.tls else None


def upstream_name(upstream: Upstream) -> str:
    """The name of an upstream in Envoy's listeners, routes and metrics."""
    if upstream.destination_peer:
        return f"{upstream.destination_name}?peer={upstream.destination_peer}"
    return f"{upstream.destination_name}?dc={upstream.datacenter}" if upstream.datacenter else upstream.destination_name
