"""
The parts of a server for the service mesh and for cluster peers.

They need the state and the log, not the server's context. So they are complete before it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.environment import Environment
from txconsul.agent.server.settings import ServerSettings
from txconsul.door.acl_context import ACLContext
from txconsul.door.door_context import Ask
from txconsul.door.server_context import CurrentTerm
from txconsul.language.go.time import pack_time
from txconsul.leader.mesh.ca import CertificateAuthority
from txconsul.leader.mesh.primary_ca import PrimaryAuthority
from txconsul.leader.mesh.root_distribution import RootDistribution
from txconsul.leader.mesh.secondary_ca import SecondaryAuthority
from txconsul.leader.peering.connections import Dial, Peers
from txconsul.leader.peering.tokens import PeeringTokens
from txconsul.leader.proposals import Propose
from txconsul.leader.replication import ReplicationSource
from txconsul.leader.takeover import PrimaryAgreement
from txconsul.metrics.metrics import Metrics
from txconsul.providers.ca_providers import CAPlugins
from txconsul.records.peering import RemoteInfo
from txconsul.state.store import Store
from txconsul.storage.disk_thread import Worker


class Mesh(NamedTuple):
    """
    What the configuration disables is None.

    @ivar authority: signs certificates.
    @ivar peers: the streams with cluster peers.
    @ivar tokens: makes and uses peering tokens.
    """

    authority: CertificateAuthority | None
    peers: Peers | None
    tokens: PeeringTokens | None


def make_mesh(
    settings: ServerSettings,
    store: Store,
    propose: Propose,
    ask: Ask,
    acl: ACLContext,
    environment: Environment,
    signing: Worker,
    ca_plugins: CAPlugins,
    clock: IReactorTime,
    metrics: Metrics,
    dial_peer: Dial,
    agreement: PrimaryAgreement,
    term: CurrentTerm,
    source: Callable[[], ReplicationSource],
    may_compare_all_fields: Callable[[], bool],
) -> Mesh:
    """
    Create the certificate authority and the parts for cluster peering, as far as they are enabled.

    @param signing: makes keys and certificates, which may take seconds.
    @param source: in a secondary datacenter, returns what verifies the primary.
    """
    authority = tokens = None
    peers: Peers | None = None
    if settings.authority is not None:
        make_authority: Callable[..., CertificateAuthority]
        if settings.primary:
            make_authority = partial(
                SecondaryAuthority,
                ask,
                settings.primary,
                acl.replication_token,
                check_role=agreement.check_role,
                source=source,
                listen_to_tokens=acl.listen_to_tokens,
            )
        else:
            distribution = RootDistribution(store, ask, agreement, lambda: peers.disconnected() if peers else 0, clock)
            make_authority = partial(PrimaryAuthority, agreement, distribution)
        authority = make_authority(
            store,
            propose,
            datacenter=settings.datacenter,
            domain=settings.domain,
            first=settings.authority,
            worker=signing,
            plugins=ca_plugins,
            entropy=environment.random.randbytes,
            new_id=environment.new_id,
            now=environment.now_utc,
            clock=clock,
            term=term,
        )
    if settings.peering:
        service = settings.registration.service
        remote = RemoteInfo(datacenter=settings.datacenter, locality=settings.registration.locality)
        peers = Peers(
            store,
            propose,
            term,
            clock,
            metrics,
            remote,
            lambda: pack_time(environment.wall_ns()),
            dial_peer,
            may_compare_all_fields,
        )
        tokens = PeeringTokens(
            store,
            ask,
            clock,
            peers,
            remote,
            environment.new_id,
            has_mesh=settings.authority is not None,
            has_port=service is not None and "grpc_tls_port" in (service.meta or {}),
        )
    return Mesh(authority, peers, tokens)
