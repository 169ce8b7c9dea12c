"""
What the door and the endpoints need of their server.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Any, BinaryIO, Protocol

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.connect.leaf_signing_requests import LeafSubject
from txconsul.connect.spiffe import SpiffeID
from txconsul.door.acl_context import ACLContext
from txconsul.door.agent_context import AgentContext, Facts
from txconsul.door.authorizer import ALLOW_ALL, Authorizer, TokenResolver
from txconsul.door.cached_reads import View, Views
from txconsul.door.instance_selection import Selections
from txconsul.door.leader_context import LeaderContext
from txconsul.door.method_registry import Answer, Endpoint
from txconsul.door.request_routing import AgentStatus
from txconsul.door.retries import RequestForwarder
from txconsul.driver import TimeSlicer
from txconsul.metrics.metrics import Metrics
from txconsul.records.catalog.coordinates import Position
from txconsul.records.kv.replication import KeyReplicationStatus
from txconsul.records.mesh.ca import CAConfiguration
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.operator.raft import AutopilotHealthReply, AutopilotState
from txconsul.records.peer_stream import ExchangeSecretRequest
from txconsul.records.peering import Peering, PeeringEstablishRequest, PeeringGenerateTokenRequest
from txconsul.records.query import ITSELF, Context
from txconsul.records.raft.log import Configuration
from txconsul.serf.coordinate import ORIGIN
from txconsul.state.catalog.overview import Overview
from txconsul.state.kv_events.publisher import Feed
from txconsul.state.store import Store

#: Seconds for all long reads together, in one turn of the reactor.
SLICE_SECONDS = 0.004

#: Calls a method of the door: C{(method, request, context)}; see L{ICaller.call<txconsul.interfaces.ICaller.call>}.
Ask = Callable[[str, Any, Context], Any]


class Consensus(Protocol):
    """What endpoints use of Raft; L{txconsul.consensus.Consensus} implements it."""

    @property
    def leader_id(self) -> str:
        """The leader's ID, or empty."""

    @property
    def leader_address(self) -> str:
        """The leader's Raft address, or empty."""

    @property
    def configuration(self) -> Configuration:
        """The members of the Raft group."""

    @property
    def last_index(self) -> int:
        """The index of the last log entry."""

    @property
    def obstacle(self) -> str:
        """Why this server can neither lead nor apply entries; empty if it can."""

    def propose(self, data: bytes, record: object) -> Deferred[Any]:
        """Commit a command and apply it; see L{txconsul.consensus.Consensus.propose}."""

    def verify(self) -> Deferred[Any] | None:
        """Make sure that this server is still the leader; None if that is certain now."""

    def lease_valid(self) -> bool:
        """Whether no other leader can exist at this moment."""

    def last_contact(self) -> float | None:
        """Seconds since the last contact with the leader; None if there was none."""

    def stats(self) -> dict[str, str]:
        """Statistics of the log, under hashicorp/raft's names."""

    def remove(self, id: str) -> Deferred[int]:
        """Remove a server from the group; see L{txconsul.consensus.Consensus.remove}."""

    def transfer_leadership(self, to: str | None = None) -> Deferred[None]:
        """Transfer leadership; see L{txconsul.consensus.Consensus.transfer_leadership}."""


class Autopilot(Protocol):
    """The health of the group of servers; L{txconsul.leader.autopilot.Autopilot} implements it."""

    def last_index(self, id: str) -> int:
        """The last log index that a server reported; 0 if it reported none."""

    def reply(self) -> AutopilotHealthReply:
        """The group's health."""

    def state(self) -> AutopilotState:
        """Everything that is known of the group."""


class Authority(Protocol):
    """The mesh's certificate authority; L{txconsul.leader.mesh.ca.CertificateAuthority} implements it."""

    async def wanted(self, csr: str) -> LeafSubject:
        """
        Read a certificate signing request.

        @param csr: as PEM.
        @raise InvalidRequest: no such certificate can be signed.
        """

    async def sign(self, wanted: LeafSubject) -> IssuedCert:
        """Sign a leaf certificate."""

    async def sign_intermediate(self, csr: str) -> str:
        """
        Sign the intermediate certificate of a secondary datacenter.

        @param csr: the signing request of its leader, as PEM. @return: the certificate, as PEM.
        @raise InvalidRequest: the request is not from this cluster.
        """

    async def vouch(self, id: SpiffeID, name: str) -> tuple[str, str]:
        """
        Make a certificate for this server itself, leader or not. @return: certificate and key, as PEM.

        @param name: the DNS name in it.
        @raise InvalidRequest: the authority is not initialized yet.
        """

    def configure(self, wanted: CAConfiguration) -> Deferred[None]:
        """Change the configuration. That may make a new root certificate."""


class PeeringDesk(Protocol):
    """Peering tokens on the leader; L{txconsul.leader.peering.tokens.PeeringTokens} implements it."""

    def generate_token(self, request: PeeringGenerateTokenRequest) -> Deferred[str]:
        """
        Make a token for a peer. Its earlier tokens become invalid.

        @return: fails with L{InvalidRequest} if the name is in use for a peering that this cluster dials.
        """

    async def establish(self, request: PeeringEstablishRequest) -> None:
        """
        Establish a peering with a token from the other cluster.

        @raise InvalidRequest: the token is not valid, or the other cluster does not answer.
        """

    async def exchange_secret(self, request: ExchangeSecretRequest) -> str:
        """
        Exchange the one-time secret of a token for that of the stream. @raise PermissionDenied: it is wrong, or was
        used.
        """

    def shown(self, peering: Peering) -> Peering:
        """A peering with the state of its stream."""


class Saved(msgspec.Struct, frozen=True):
    """
    A snapshot archive that is being sent.

    @ivar index: the index of the state in it.
    @ivar pieces: the archive, made as the receiver takes it.
    @ivar last_contact: seconds since the last contact with the leader of the server that took it.
    @ivar known_leader: whether that server had a leader.
    """

    index: int
    pieces: Iterator[bytes]
    last_contact: float = 0.0
    known_leader: bool = True


class SnapshotArchives(Protocol):
    """Saves and restores the state as Consul's snapshot archives."""

    def save(self) -> Deferred[Saved]:
        """Take a snapshot now."""

    def restore(self, archive: BinaryIO) -> Deferred[None]:
        """
        Replace the state of all servers. It fails with L{txconsul.errors.InvalidRequest} if this is no valid archive;
        the state is then unchanged.
        """


#: While ACLs are disabled and C{acl.default_policy} is C{deny}: all requests are permitted, but a connection in the
#: mesh needs an intention.
_ONLY_INTENTIONS_DENY = Authorizer()
_ONLY_INTENTIONS_DENY.default = False


class ServerContext:
    """
    What endpoints need of their server.

    @ivar status: replaced when the role changes.
    @ivar slices: runs long reads in time slices.
    @ivar views: the cached values of reads.
    @ivar selections: the cached results of prepared queries.
    @ivar overview: the cached health of the whole catalog.
    @ivar closing: the server stops: no blocking query may wait.
    @ivar searching_until: until then, a client agent that has just started may not have found its servers yet, and
        requests wait for them.
    @ivar default_query_time: seconds that a blocking query waits by default; C{max_query_time}: at most.
    @ivar hold_timeout: seconds that a request waits for a leader (Consul's C{rpc_hold_timeout}).
    @ivar primary: the name of the primary datacenter; empty in that datacenter, and for clients.
    @ivar node_name: C{server ID -> node name}; empty if it is not known.
    @ivar own_name: the name of this server's node.
    @ivar metrics: the agent's metrics.
    @ivar blocking: the number of blocking queries that wait.
    @ivar forwarder: the way to other servers; None if there are none.
    @ivar other_datacenters: returns the names of the other datacenters, the nearest first.
    @ivar ask: calls a method of the door around this context.
    @ivar token_resolver: finds the rights of a token; None while ACLs are disabled.
    @ivar acl: what the ACL methods need.
    @ivar agent: the agent around this server. Its parts use the door, so it is set when the agent is complete.
    @ivar autopilot: the health of the group of servers. Clients have none.
    @ivar authority: signs the mesh's certificates. Only servers with a mesh have one.
    @ivar peering: makes and uses peering tokens. Only servers that may have cluster peers have it.
    @ivar kv_events: the events of the key-value store; None without C{kv_events.enabled}.
    @ivar key_replications: the state of C{kv_replication}, on the leader.
    """

    autopilot: Autopilot
    authority: Authority
    peering: PeeringDesk

    def __init__(
        self,
        *,
        status: AgentStatus,
        ask: Ask,
        store: Store,
        consensus: Consensus,
        clock: IReactorTime,
        rng: Random,
        leader: LeaderContext,
        default_query_time: float,
        max_query_time: float,
        hold_timeout: float,
        node_name: Callable[[str], str],
        facts: Facts,
        snapshots: SnapshotArchives,
        own_name: str = "",
        position: Position | None = ORIGIN,
        metrics: Metrics | None = None,
        primary: str = "",
        autopilot: Autopilot | None = None,
        authority: Authority | None = None,
        peering: PeeringDesk | None = None,
        forwarder: RequestForwarder | None = None,
        other_datacenters: Callable[[], list[str]] = list,
        token_resolver: TokenResolver | None = None,
        acl: ACLContext | None = None,
    ) -> None:
        self.status = status
        self.ask = ask
        self.closing = False
        self.searching_until = 0.0
        self.agent = AgentContext()
        self.store = store
        self.slices = TimeSlicer(clock, SLICE_SECONDS)
        self.views = Views(store, self.slices)
        self.selections = Selections()
        self.overview = Overview(clock.seconds())
        self.consensus = consensus
        self.clock = clock
        self.rng = rng
        self.leader = leader
        self.default_query_time = default_query_time
        self.max_query_time = max_query_time
        self.hold_timeout = hold_timeout
        self.node_name = node_name
        self.facts = facts
        self.snapshots = snapshots
        self.own_name = own_name
        self.primary = primary
        if autopilot is not None:
            self.autopilot = autopilot
        if authority is not None:
            self.authority = authority
        if peering is not None:
            self.peering = peering
        self.forwarder = forwarder
        self.other_datacenters = other_datacenters
        self.token_resolver = token_resolver
        self.acl = acl or ACLContext()
        #: Whether C{acl.default_policy} is C{allow}. For intentions it counts also while ACLs are disabled.
        self.acl_default_allow = True
        self.kv_events: Feed | None = None
        self.key_replications: Callable[[], Sequence[KeyReplicationStatus]] = list
        self._position = position
        self.metrics = metrics or Metrics()
        self.blocking = 0

    @property
    def position(self) -> Position | None:
        """The network coordinate of this server; None if C{disable_coordinates} is set."""
        if self._position is None or self.agent.pools is None:
            return self._position
        return self.agent.pools.position or self._position

    @position.setter
    def position(self, position: Position | None) -> None:
        self._position = position

    def authorizer(self, token: str) -> Authorizer:
        """The rights of a token. @raise PermissionDenied: there is no such token."""
        authorizer = ALLOW_ALL if self.token_resolver is None else self.token_resolver.authorizer(token)
        return _ONLY_INTENTIONS_DENY if authorizer is ALLOW_ALL and not self.acl_default_allow else authorizer

    def authorize(self, context: Context, endpoint: Endpoint) -> Authorizer:
        """What the token of a request permits. @raise PermissionDenied: there is no such token, and it matters."""
        if context is ITSELF or not endpoint.checks_token:
            return ALLOW_ALL
        return self.authorizer(context.token)

    def answer(self, index: int, value: Any, view: View | None = None, hidden: bool = False) -> Answer:
        """The answer of a read, with what is known of its freshness. Its index is at least 1."""
        if self.status.is_leader:
            return Answer(index or 1, value, 0.0, True, view, None, False, hidden)
        contact = self.consensus.last_contact() or 0.0
        return Answer(index or 1, value, contact, self.status.leader_known, view, None, False, hidden)
