"""The interfaces of a server's parts that the door and the methods use. Higher layers implement them."""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, BinaryIO

import msgspec
from twisted.internet.defer import Deferred

from txconsul.connect.ca.leaf_signing_requests import LeafSubject
from txconsul.connect.ca.spiffe import SpiffeID
from txconsul.door.authorizer import Authorizer
from txconsul.records.mesh.ca import CAConfiguration
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.operator.raft import AutopilotHealthReply, AutopilotState
from txconsul.records.operator.snapshot_requests import Notices
from txconsul.records.peer_stream import ExchangeSecretRequest
from txconsul.records.peering import Peering, PeeringEstablishRequest, PeeringGenerateTokenRequest
from txconsul.records.raft.log import Configuration
from txconsul.state.history.authors import LEADER, ChangeAuthor
from txconsul.system.scheduling.core_driver import Waiter

if TYPE_CHECKING:
    from txconsul.records.mesh.calls import CallReceipt, CallReport, ObservedCalls, ObservedCallsRequest
    from txconsul.records.operator.state_comparison import StateComparison, StateDigests


class RaftAccess(typing.Protocol):
    """What methods use of Raft; L{txconsul.raft.runner.Consensus} implements it."""

    group_id: str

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
    def applied_index(self) -> int:
        """The index of the last applied entry."""

    @property
    def term(self) -> int:
        """The newest known term."""

    @property
    def is_running(self) -> bool:
        """Whether this server takes part: it has read its stores and has not stopped."""

    @property
    def is_restoring(self) -> bool:
        """Whether a restore has begun, so that a proposal may be applied to another state than the present one."""

    @property
    def obstacle(self) -> str:
        """Why this server can neither lead nor apply entries; empty if it can."""

    def propose(self, data: bytes, record: object) -> Deferred[Any]:
        """Commit a command and apply it; see L{txconsul.raft.runner.Consensus.propose}."""

    def submit(self, data: bytes, record: object, waiter: Waiter) -> None:
        """Like L{propose}, but C{waiter} gets the outcome."""

    def unapplied(self) -> list[object] | None:
        """Return the records of pending proposals; see L{txconsul.raft.runner.Consensus.unapplied}."""

    def verify(self) -> Deferred[None] | None:
        """Make sure that this server is still the leader; None if that is certain now."""

    def has_lease(self) -> bool:
        """Whether this server leads and no other can have been elected, even if entries wait to be applied."""

    def has_newest_state(self) -> bool:
        """Whether this server has the lease, and has applied everything that is committed."""

    def replaced_index(self, since: float) -> int:
        """Return the index of the snapshot that has replaced the state since a time; 0 if none has."""

    def last_contact(self) -> float | None:
        """Seconds since the last contact with the leader; None if there was none."""

    def state_age(self) -> float | None:
        """Return for how many seconds the state may have been behind the leader's; None before the first contact."""

    def is_frozen(self) -> bool:
        """Return whether this follower has stopped applying committed entries."""

    def stats(self) -> dict[str, str]:
        """Statistics of the log, under hashicorp/raft's names."""

    def remove(self, id: str) -> Deferred[int]:
        """Remove a server from the group; see L{txconsul.raft.runner.Consensus.remove}."""

    def transfer_leadership(self, to: str | None = None) -> Deferred[None]:
        """Transfer leadership; see L{txconsul.raft.runner.Consensus.transfer_leadership}."""


class ReadIndexWaiter(typing.Protocol):
    """Makes a follower's state current; see L{txconsul.raft.runner.read_indexes.ReadIndexes}."""

    def wait(self, consistent: bool) -> Deferred[bool] | None:
        """Fires with whether the state has every write from before this call. None if it will not."""

    def watch(self, forward: Callable[[], object]) -> None:
        """Call C{forward} once if the state is no longer kept current."""

    def unwatch(self, forward: Callable[[], object]) -> None:
        """Undo L{watch}."""


class AutopilotStatus(typing.Protocol):
    """The health of the group of servers; L{txconsul.leader.autopilot.Autopilot} implements it."""

    def last_index(self, id: str) -> int:
        """The last log index that a server reported; 0 if it reported none."""

    def is_read_replica(self, id: str) -> bool:
        """Whether gossip reports a server as a read replica."""

    def missing_in_gossip(self) -> tuple[str, ...]:
        """Return the IDs of the servers of the group that are suspect or not alive in this server's gossip."""

    def zone_of(self, id: str) -> str:
        """The redundancy zone of a server; empty if it has none."""

    def reply(self) -> AutopilotHealthReply:
        """The health of all servers, for C{/v1/operator/autopilot/health}."""

    def state(self) -> AutopilotState:
        """The state of all servers, for C{/v1/operator/autopilot/state}."""


class MeshAuthority(typing.Protocol):
    """The mesh's certificate authority; L{txconsul.leader.mesh.ca.CertificateAuthority} implements it."""

    #: Whether a new leader is still writing the first configuration, or the defaults that the stored one lacks.
    is_configuring: bool

    async def parse_request(self, csr: str) -> LeafSubject:
        """
        Read a certificate signing request.

        @param csr: as PEM.
        @raise InvalidRequest: no such certificate can be signed.
        """

    async def sign(self, subject: LeafSubject) -> IssuedCert:
        """Sign a leaf certificate."""

    async def sign_intermediate(self, csr: str) -> str:
        """
        Sign the intermediate certificate of a secondary datacenter.

        @param csr: the signing request of its leader, as PEM.
        @return: the certificate, as PEM.
        @raise InvalidRequest: the request is not from this cluster.
        """

    async def vouch(self, id: SpiffeID, name: str) -> tuple[str, str]:
        """
        Make a certificate for this server itself, leader or not.

        @param name: the DNS name in it.
        @return: certificate and key, as PEM.
        @raise InvalidRequest: the authority is not initialized yet.
        """

    async def probe(self, seconds: float) -> bool:
        """
        On the leader: show that a leaf certificate can be signed, without a change of the state.

        @param seconds: a signature that is not older is evidence enough.
        @return: whether that was one for a user.
        """

    def could_disclose_file(self, configuration: CAConfiguration) -> bool:
        """Return whether this configuration would let its author choose any file of a server, or who receives one."""

    def configure(self, configuration: CAConfiguration) -> Deferred[None]:
        """Change the configuration. That may make a new root certificate."""

    def replace_key(self) -> Deferred[None]:
        """In the primary datacenter: make a root with a new key. The old root stays trusted."""

    def distrust(self, root_id: str, closing_mark: int) -> Deferred[None]:
        """Drop all roots but the active one; see L{txconsul.records.mesh.ca_rotation.DistrustRequest}."""

    def other_datacenters(self) -> list[str]:
        """In the primary datacenter: return the others, also failed ones, unless they have left or are forgotten."""


class PeeringTokenIssuer(typing.Protocol):
    """Peering tokens on the leader; L{txconsul.leader.peering.tokens.PeeringTokens} implements it."""

    def generate_token(self, request: PeeringGenerateTokenRequest) -> Deferred[str]:
        """
        Make a token for a peer. Its earlier tokens become invalid.

        @return: fails with L{InvalidRequest} if the name is in use for a peering that this cluster dials.
        """

    async def establish(self, request: PeeringEstablishRequest) -> None:
        """
        Establish a peering with a token from the other cluster.

        @raise InvalidRequest: the token is not valid, or the other cluster does not respond.
        """

    async def exchange_secret(self, request: ExchangeSecretRequest) -> str:
        """
        Exchange the one-time secret of a token for that of the stream.

        @raise PermissionDenied: it is wrong, or was used.
        """

    def prepare_withdrawal(self, peering: Peering) -> Deferred[None]:
        """Store how the peer is called, so that it can be told if it misses the deletion that follows."""

    def with_stream_status(self, peering: Peering) -> Peering:
        """A peering with the state of its stream."""


class StateComparisons(typing.Protocol):
    """Compares states; L{txconsul.agent.server.raft_data.state_comparison.StateComparer} implements it."""

    async def compare(self, token: str) -> StateComparison:
        """On the leader: compare the states of all servers."""

    def digests(self, index: int) -> Deferred[StateDigests]:
        """Compute the digests of this server's state at the index of a comparison."""


class SnapshotDownload(msgspec.Struct, frozen=True):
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


class ArchiveAccess(typing.Protocol):
    """Saves and restores the state as Consul's snapshot archives."""

    def save(self) -> Deferred[SnapshotDownload]:
        """Take a snapshot now."""

    def restore(self, archive: BinaryIO, caller: ChangeAuthor = LEADER) -> Deferred[Notices]:
        """
        Replace the state of all servers. It fails with L{txconsul.errors.InvalidRequest} if this is no valid archive;
        the state is then unchanged.

        @param caller: the accessor ID of the token that asks for it.
        """


class UnseenAccess(typing.Protocol):
    """The agents that the leader misses in the gossip pool; see L{txconsul.leader.catalog.unseen_agents}."""

    def candidates(self) -> list[str]:
        """Return the names for which L{since} may have a time."""

    def since(self, name: str) -> float:
        """Return the time of day since which an agent is missed; 0 if it is not."""

    def dismiss(self, name: str) -> None:
        """Stop missing an agent."""


class CallAccess(typing.Protocol):
    """The leader's record of the calls in the mesh; see L{txconsul.features.calls.record}."""

    async def take(self, report: CallReport) -> CallReceipt:
        """Record an agent's report."""

    async def page(self, request: ObservedCallsRequest, authorizer: Authorizer, allows: bool) -> ObservedCalls:
        """Return one page of calls."""
