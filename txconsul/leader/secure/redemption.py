"""
Admits agents with invitations, at the leader.

The first write is the agent's record. It claims the name and one use for the agent's key. The agent can repeat its
request at this or a later leader, which then does the remaining writes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace
from twisted.logger import Logger

from txconsul.leader.secure.datacenters import DatacenterAdmission
from txconsul.leader.secure.failure_limit import FailureLimit
from txconsul.leader.secure.invitations import has_expired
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
    ) -> None:
        """
        Keep the parts that admit agents and datacenters, and begin with no failed attempts.

        @param members: returns the members of the LAN pool.
        """
        self._writer = writer
        self._issuer = issuer
        self._members = members
        self._datacenters = datacenters
        self.failures = FailureLimit(writer.server.clock.seconds)

    def check_rate(self, request: SetupRequest, caller: SetupCaller) -> None:
        """
        Raise an error if the caller's address has presented too many wrong invitations recently. An agent that was
        already admitted with this invitation, and repeats its request, never has to wait.

        @raise SetupRefused: the caller's address must wait.
        """
        if self._claim_of(request, caller) is None:
            self.failures.check(caller.host)

    async def redeem(self, request: SetupRequest, caller: SetupCaller) -> SetupResponse:
        """
        Admit the agent or the new datacenter that presents an invitation. Return a response with the agent's
        credentials, or with the primary datacenter's root certificates and server addresses for a new datacenter. It is
        safe to repeat the request.

        @raise SetupRefused: the invitation or the caller is refused; the text has the cause.
        """
        return await self._writer.exclusively(partial(self._redeem, request, caller))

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
        if not agent.is_complete:
            await self._complete(agent, caller)
        return SetupResponse(credentials=self._issuer.issue(agent, caller))

    def _find(self, request: SetupRequest, caller: SetupCaller) -> StoredInvitation:
        self.failures.check(caller.host)
        invitation = self._writer.state.invitation_with_hash(hash_secret(request.secret))
        if invitation is None:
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
        if problem := node_name_problem(request.node_name) or self._node_problem(request.node_name, request.node_id):
            raise SetupRefused(problem)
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
            created=writer.now(),
            unseen_since=writer.now(),
        )
        await writer.put(agent)
        return agent

    def _node_problem(self, name: str, node_id: str) -> str:
        """Return why a new agent cannot have this name and ID; empty if it can."""
        if not _NODE_ID.fullmatch(node_id):
            return "the node ID is not a UUID"
        state, tables = self._writer.state, self._writer.server.store.tables
        name, node_id = name.lower(), node_id.lower()
        if (agent := state.agent(name)) is not None:
            return (
                f"the node name {agent.name} is in use by another agent: choose another with -node, or free it with"
                f' "txconsul operator remove-agent {agent.name}"'
            )
        if (agent := state.agent_with_id(node_id)) is not None:
            return f"the node ID {node_id} is in use by the agent {agent.name}"
        nodes = [tables.nodes.rows.get(key) for key in (name, *tables.nodes_by_id.keys(node_id))]
        others = [(node.node, node.id) for node in nodes if node is not None]
        others += [
            (member.name, member.tags.get("id", ""))
            for member in self._members()
            if member.status is not MemberStatus.LEFT
            and (member.name.lower() == name or member.tags.get("id", "").lower() == node_id)
        ]
        for other_name, other_id in others:
            if not state.was_removed(other_name, other_id):
                if other_name.lower() == name:
                    return f"the node name {other_name} is in use by an existing node: choose another with -node"
                return f"the node ID {node_id} is in use by an existing node"
        return ""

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
