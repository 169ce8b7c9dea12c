"""The interfaces of the parts that only the servers of a secured cluster have. The leader's duties implement them."""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred

from txconsul.basics.steps import Steps
from txconsul.records.operator.keyring import KeyringResponse
from txconsul.records.secure.gossip import PoolRotation
from txconsul.state.history.authors import ChangeAuthor

if TYPE_CHECKING:
    from txconsul.records.acl.objects import ACLToken
    from txconsul.records.secure.cluster import AgentRecord
    from txconsul.records.secure.invitation import InvitationInfo, InvitationRequest
    from txconsul.records.secure.operator import AuthorityStatus, ListedAgent, RemovedAgent
    from txconsul.records.secure.replacement import ReplacementStatus
    from txconsul.state.secure import Row


class StoredGossipKeys(typing.Protocol):
    """The keys of a secured cluster; L{txconsul.leader.secure.gossip_keys.GossipKeys} implements it."""

    async def rotate(self, local_only: bool) -> None:
        """On the leader: begin a rotation."""

    def progress(self) -> list[PoolRotation]:
        """On the leader: the progress of the last rotation."""

    async def change(self, operation: str, key: bytes) -> list[KeyringResponse]:
        """On the leader: install, use or remove a key."""

    def listed(self, wan: bool) -> KeyringResponse:
        """The keys of one pool."""

    def other_datacenters(self) -> list[str]:
        """The names of the other datacenters, also of those that are off."""


class InvitationAccess(typing.Protocol):
    """Invitations at the leader; L{txconsul.leader.secure.invitations.Invitations} implements it."""

    async def create(self, request: InvitationRequest, creator: ChangeAuthor) -> InvitationInfo:
        """Create an invitation."""

    def listed(self) -> list[InvitationInfo]:
        """The invitations that have not expired."""

    async def delete(self, id: str, author: ChangeAuthor) -> None:
        """Delete an invitation."""


class DatacenterAccess(typing.Protocol):
    """The other datacenters of a secured cluster, at the leader of the primary one."""

    async def forget(self, name: str) -> None:
        """End the trust in a datacenter. The others learn that by the exchange."""


class RemovalAccess(typing.Protocol):
    """The admitted agents; L{txconsul.leader.secure.removal.AgentRemoval} implements it."""

    def listed(self) -> Steps[list[ListedAgent]]:
        """All of them, by name."""

    async def remove(self, name: str) -> RemovedAgent:
        """At the leader: store the first phase of an agent's removal."""

    async def shut_out(self, agent: AgentRecord) -> None:
        """In the writer's exclusive work: store the first phase of a client agent's removal."""


class TakeoverAccess(typing.Protocol):
    """The presence of client agents; L{txconsul.leader.secure.name_takeover.NameTakeover} implements it."""

    async def report(self, name: str, accessor: str, is_leaving: bool) -> None:
        """At the leader: take the report that an agent has sent with the token of this accessor ID."""


class RotationAccess(typing.Protocol):
    """The roots of the agents; L{txconsul.leader.secure.root_rotation.RootRotation} implements it."""

    def status(self) -> AuthorityStatus:
        """The trusted roots, and the work that is not finished."""

    async def rotate(self, distrust: bool) -> AuthorityStatus:
        """At the leader: store a new root. With C{distrust}, the earlier ones leave the trust within seconds."""


class ReplacementAccess(typing.Protocol):
    """The replacement of all secrets; L{txconsul.leader.secure.replacement.phases.SecretReplacement} implements it."""

    async def begin(self, secret: str, author: ChangeAuthor) -> ReplacementStatus:
        """At the primary's leader: make C{secret} that of the only token with C{acl:write}, and begin."""

    async def status(self, caller: str) -> ReplacementStatus:
        """At the leader: return the progress for the token with this accessor ID."""


class SecureAccess(typing.Protocol):
    """Writes the state of a secured cluster; see L{txconsul.leader.secure.writer.SecureWriter}."""

    invitations: InvitationAccess
    datacenters: DatacenterAccess
    removal: RemovalAccess
    takeover: TakeoverAccess
    rotation: RotationAccess
    replacement: ReplacementAccess
    gossip_keys: StoredGossipKeys

    def global_token_for(self, local: ACLToken) -> str:
        """The secret that stands for a local token in other datacenters; empty for none."""

    def exclusively[T](self, work: Callable[[], Awaitable[T]]) -> Deferred[T]:
        """Run a function at the leader, while no other one writes."""

    async def put(self, row: Row) -> None:
        """Store a record."""
