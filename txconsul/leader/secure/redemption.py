"""
Admits agents with invitations, at the leader.

The first write is the agent's record. It claims the name and one use for the agent's key. The agent can repeat its
request at this or a later leader, which then does the remaining writes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.leader.catalog.member_index import node_id_of
from txconsul.leader.secure.admission import is_being_removed
from txconsul.leader.secure.datacenters import DatacenterAdmission
from txconsul.leader.secure.failure_limit import FailureLimit
from txconsul.leader.secure.invitations import has_expired
from txconsul.leader.secure.name_takeover import NameTakeover, takeover_problem
from txconsul.leader.secure.removal import DEREGISTER_SECONDS
from txconsul.leader.secure.renewal import CredentialsIssuer, refuse_removed
from txconsul.leader.secure.tokens import new_id, write_agent_tokens
from txconsul.leader.secure.writer import SecureWriter
from txconsul.records.secrets import same_secret
from txconsul.records.secure.cluster import CLIENT, DATACENTER, SERVER, AgentRecord, StoredInvitation
from txconsul.records.secure.invitation import hash_secret, node_name_problem
from txconsul.records.secure.setup import SetupRefused, SetupRequest, SetupResponse
from txconsul.rpc.setup.server import SetupCaller
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus

_NODE_ID = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_ROLES = {CLIENT: "a client agent", SERVER: "a server", DATACENTER: "the first server of a new datacenter"}
_NEW_ONE = 'create another with "txconsul invite create"'
#: Seconds for which a request waits for the removal of the agent that has its name. After that, it must be repeated.
REMOVAL_SECONDS = DEREGISTER_SECONDS + 0.3


class _NameNotYetFree(SetupRefused):
    """The agent that has a name is being removed."""

    def __init__(self, holder: AgentRecord) -> None:
        super().__init__(f"the earlier agent with the node name {holder.name} is still being removed", is_final=False)


class Redemption:
    """
    Admits the agents and datacenters that present an invitation, at the leader.

    @ivar failures: counts the wrong secrets of each address.
    """

    _log = Logger("txconsul.leader")

    def __init__(
        self,
        writer: SecureWriter,
        issuer: CredentialsIssuer,
        members: Callable[[], Iterable[Member]],
        datacenters: DatacenterAdmission,
        takeover: NameTakeover,
    ) -> None:
        """
        Keep the parts that admit agents and datacenters, and begin with no failed attempts.

        @param members: returns the members of the LAN pool.
        """
        self._writer = writer
        self._issuer = issuer
        self._members = members
        self._datacenters = datacenters
        self._takeover = takeover
        self.failures = FailureLimit(writer.server.clock.seconds)

    def check_rate(self, request: SetupRequest, caller: SetupCaller) -> None:
        """
        Raise an error if the secret is wrong, and the caller's address has presented too many wrong ones recently.

        A right secret never waits, since other machines may share the address. The limit only spares the leader work:
        a secret is too long to be guessed.

        @raise SetupRefused: the caller's address must wait.
        """
        is_known = self._writer.state.invitation_with_hash(hash_secret(request.secret)) is not None
        if not is_known and self._claim_of(request, caller) is None:
            self.failures.check(caller.host)

    async def redeem(self, request: SetupRequest, caller: SetupCaller) -> SetupResponse:
        """
        Admit the agent or the new datacenter that presents an invitation. Return a response with the agent's
        credentials, or with the primary datacenter's root certificates and server addresses for a new datacenter. It is
        safe to repeat the request.

        @raise SetupRefused: the invitation or the caller is refused; the text has the cause.
        """
        work = partial(self._redeem, request, caller)
        with suppress(_NameNotYetFree):
            return await self._writer.exclusively(work)
        await deferLater(self._writer.server.clock, REMOVAL_SECONDS)
        return await self._writer.exclusively(work)

    def _claim_of(self, request: SetupRequest, caller: SetupCaller) -> AgentRecord | None:
        """The record that the caller got with this invitation."""
        agent = self._writer.state.agent_with_key(caller.key)
        return agent if agent and same_secret(agent.invitation_hash, hash_secret(request.secret)) else None

    async def _redeem(self, request: SetupRequest, caller: SetupCaller) -> SetupResponse:
        writer = self._writer
        refuse_removed(writer.state, caller.key)
        if (known := self._datacenters.admitted(request, caller.key)) is not None:
            _check_role(DATACENTER, known.name, request)
            return await self._datacenters.respond(known, request)
        agent = self._claim_of(request, caller)
        if agent is None:
            invitation = self._find(request, caller)
            if invitation.role == DATACENTER:
                return await self.redeem_datacenter(invitation, request, caller)
            self.check_open(invitation)
            _check_role(invitation.role, invitation.datacenter, request)
            agent = writer.state.agent_with_key(caller.key) or await self._claim(invitation, request, caller)
            if invitation.id not in agent.invitations:  # its removal must name this one too
                others = [id for id in agent.other_invitations if id in writer.state.invitations]
                await writer.put(agent := replace(agent, other_invitations=(*others, invitation.id)))
        _check_role(agent.role, writer.cluster.authority.datacenter, request)
        if (agent.name, agent.node_id.lower()) != (request.node_name, request.node_id.lower()):
            raise SetupRefused(
                f"this agent was already admitted with the node name {agent.name} and the node ID {agent.node_id}"
            )
        self._takeover.hear(agent)
        if not agent.is_complete:
            await self._complete(agent, caller)
        return SetupResponse(credentials=self._issuer.issue(agent, caller))

    def _find(self, request: SetupRequest, caller: SetupCaller) -> StoredInvitation:
        invitation = self._writer.state.invitation_with_hash(hash_secret(request.secret))
        if invitation is None:
            self.failures.check(caller.host)
            self.failures.add(caller.host)
            raise SetupRefused(f"the invitation is not known: it was deleted, or expired long ago; {_NEW_ONE}")
        return invitation

    def check_open(self, invitation: StoredInvitation) -> None:
        """
        Raise an error unless an invitation can still admit an agent.

        @raise SetupRefused: the invitation has expired, or has no use left.
        """
        if has_expired(invitation, self._writer.now()):
            raise SetupRefused(f"the invitation has expired: {_NEW_ONE}")
        if self._writer.state.used(invitation) >= invitation.uses:
            agents = "one agent" if invitation.uses == 1 else f"{invitation.uses} agents"
            raise SetupRefused(f"the invitation is used up: it was for {agents}; {_NEW_ONE}")

    async def redeem_datacenter(
        self, invitation: StoredInvitation, request: SetupRequest, caller: SetupCaller
    ) -> SetupResponse:
        """
        Admit a new datacenter whose first server presents an invitation, and return a response with the primary
        datacenter's root certificates, server addresses, WAN gossip keys and replication token.
        """
        self.check_open(self._datacenters.with_uses(invitation))
        _check_role(invitation.role, invitation.datacenter, request)
        known = await self._datacenters.admit(invitation, request, caller.key, caller.host)
        return await self._datacenters.respond(known, request)

    async def _claim(self, invitation: StoredInvitation, request: SetupRequest, caller: SetupCaller) -> AgentRecord:
        writer = self._writer
        if problem := node_name_problem(request.node_name):
            raise SetupRefused(problem)
        if not _NODE_ID.fullmatch(request.node_id):
            raise SetupRefused("the node ID is not a UUID")
        await self._require_free(request.node_name.lower(), request.node_id.lower(), invitation)
        agent = AgentRecord(
            name=request.node_name,
            node_id=request.node_id.lower(),
            role=invitation.role,
            key=caller.key,
            token_accessor=new_id(writer),
            dns_accessor=new_id(writer),
            invitation_id=invitation.id,
            invitation_hash=invitation.hash,
            use=writer.state.used(invitation) + 1,
            take_over_after=invitation.take_over_after,
            created=writer.now(),
            unseen_since=writer.now(),
        )
        await writer.put(agent)
        return agent

    async def _require_free(self, name: str, node_id: str, invitation: StoredInvitation) -> None:
        """
        Raise an error unless a new agent can have a name and an ID, both in lower case. If the invitation may take over
        the name, and nothing else is in the way, begin to remove the agent that has it.
        """
        state, tables = self._writer.state, self._writer.server.store.tables
        holder = state.agent(name)
        if holder is not None and is_being_removed(state, holder):
            raise _NameNotYetFree(holder)
        if holder is not None and (problem := takeover_problem(holder, invitation)):
            raise SetupRefused(problem)
        if (agent := state.agent_with_id(node_id)) is not None and agent != holder:
            raise SetupRefused(f"the node ID {node_id} is in use by the agent {agent.name}")
        nodes = [tables.nodes.rows.get(key) for key in (name, *tables.nodes_by_id.keys(node_id))]
        members = [
            member
            for member in self._members()
            if member.status is not MemberStatus.LEFT and (member.name.lower() == name or node_id_of(member) == node_id)
        ]
        registered_nodes = [(node.node, node.id) for node in nodes if node is not None]
        for other_name, other_id in registered_nodes + [(member.name, node_id_of(member)) for member in members]:
            has_name = other_name.lower() == name
            is_holder = has_name and holder is not None and other_id.lower() == holder.node_id
            if not is_holder and not state.was_removed(other_name, other_id):
                raise SetupRefused(
                    f"the node name {other_name} is in use by an existing node: choose another with -node"
                    if has_name
                    else f"the node ID {node_id} is in use by an existing node"
                )
        if holder is not None:
            is_alive = any(member.status is MemberStatus.ALIVE for member in members)
            await self._takeover.remove(holder, invitation, is_alive)
            raise _NameNotYetFree(holder)

    async def _complete(self, agent: AgentRecord, caller: SetupCaller) -> None:
        writer = self._writer
        invitation = writer.state.invitations.get(agent.invitation_id)
        if invitation is not None and invitation.used < (used := writer.state.used(invitation)):
            await writer.put(replace(invitation, used=used))
        await write_agent_tokens(writer, agent, new_id(writer), new_id(writer))
        await writer.put(replace(agent, is_complete=True))
        self._log.info(
            "Admitted an agent: node={node} role={role} address={address} invitation={id}",
            node=agent.name,
            role=agent.role,
            address=caller.host,
            id=agent.invitation_id,
        )


def _check_role(role: str, datacenter: str, request: SetupRequest) -> None:
    """
    Check that a request matches the role and the datacenter of its invitation.

    @raise SetupRefused: the agent wants another role or datacenter than its invitation gives.
    """
    if request.role != role:
        wanted = _ROLES.get(request.role, "this role")
        raise SetupRefused(f"the invitation is for {_ROLES[role]}, not for {wanted}")
    if request.datacenter.lower() not in ("", datacenter):
        raise SetupRefused(f"the invitation is for the datacenter {datacenter}, not for {request.datacenter[:64]!a}")
