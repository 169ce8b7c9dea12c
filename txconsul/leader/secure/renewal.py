"""Gives recorded agents their certificates, keys and tokens. Any server does this, and writes nothing."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from txconsul.connect.ca.agents_authority import credentials_for, sign_agent
from txconsul.leader.secure.tokens import secret_of
from txconsul.leader.secure.writer import NotYetFounded, SecureWriter
from txconsul.records.secure.cluster import AgentRecord, SecureCluster, ServerAddresses, ServerCopy
from txconsul.records.secure.replacement import WRITING
from txconsul.records.secure.setup import Credentials, SetupRefused, SetupRequest
from txconsul.remedies.invitations import invite_again
from txconsul.rpc.setup.server import SetupCaller
from txconsul.state.secure import SecureState


def refuse_removed(state: SecureState, key: str) -> None:
    """
    Raise an error if C{key}, the fingerprint of a public key, belongs to an agent that was removed from the cluster.

    @raise SetupRefused: the agent was removed.
    """
    removed = state.removed.get(key)
    if removed is not None:
        raise SetupRefused(
            f"the agent {removed.name} was removed from the cluster: to return, it must be invited again. "
            f"{invite_again(is_removed=True)}",
            is_removed=True,
        )


class CredentialsIssuer:
    """Signs certificates for the agents of this datacenter, and gives the agents their gossip keys and tokens."""

    def __init__(
        self,
        writer: SecureWriter,
        copy: Callable[[], ServerCopy | None],
        servers: Callable[[], Sequence[ServerAddresses]],
    ) -> None:
        """
        Keep the sources from which credentials are made.

        @param copy: returns the copy of the state that this server's file has.
        """
        self._writer = writer
        self._copy = copy
        self._servers = servers

    def newest_cluster(self) -> SecureCluster:
        """
        Return the record with the datacenter's certificate authority and gossip keys. It comes from the Raft state,
        unless the copy in this server's file C{secure/agent.json} is newer.

        @raise NotYetFounded: neither the Raft state nor the file has the record.
        """
        stored, copy = self._writer.state.cluster, self._copy()
        if copy is not None and (stored is None or stored.authority.version < copy.cluster.authority.version):
            return copy.cluster
        if stored is None:
            raise NotYetFounded()
        return stored

    def renew(self, request: SetupRequest, caller: SetupCaller) -> Credentials:
        """
        Return new credentials for an agent that already belongs to the secured cluster. Its key decides, and not its
        token: that may have leaked, or may have been replaced while the agent was off.

        @raise SetupRefused: the caller's public key or node name is not that of an admitted agent.
        """
        state, server, cluster = self._writer.state, self._writer.server, self.newest_cluster()
        refuse_removed(state, caller.key)
        agent, is_leader = state.agent_with_key(caller.key), server.status.is_leader
        if cluster is not state.cluster or (agent is None and not server.status.caught_up):
            return self._renew_from_copy(cluster, caller)
        if agent is None or not agent.is_complete:
            raise SetupRefused("this agent is not known here: it was removed, or is of another cluster", is_leader)
        if request.node_name != agent.name:
            raise SetupRefused(f"this agent was invited as {agent.name}: another node name needs a new invitation")
        return self.issue(agent, caller)

    def _renew_from_copy(self, cluster: SecureCluster, caller: SetupCaller) -> Credentials:
        """
        Renew credentials from this server's file, while its Raft state is outdated and could lack a removal. Only the
        servers in that file get credentials, since they may be needed to elect a leader.
        """
        copy = self._copy()
        for agent in copy.servers if copy is not None else ():
            if agent.key == caller.key and agent.key not in cluster.authority.removed_keys:
                return self._credentials(cluster, agent, caller, "", "")
        raise SetupRefused("this server has not yet caught up with a leader", is_final=False)

    def issue(self, agent: AgentRecord, caller: SetupCaller) -> Credentials:
        """
        Sign a new certificate for an agent, and return it with the agent's tokens and gossip keys. The agent must
        already have proven who it is.

        @raise SetupRefused: the agent's token was deleted.
        """
        store = self._writer.server.store
        token = secret_of(store, agent.token_accessor)
        if not token and self._writer.cluster.replacement.phase == WRITING:
            raise SetupRefused(f"the new token of the node {agent.name} has not been written yet", is_final=False)
        if not token:
            raise SetupRefused(
                f"the token of the node {agent.name} was deleted: invite it again. {invite_again(agent.name)}"
            )
        return self._credentials(self._writer.cluster, agent, caller, token, secret_of(store, agent.dns_accessor))

    def _credentials(
        self, cluster: SecureCluster, agent: AgentRecord, caller: SetupCaller, token: str, dns_token: str
    ) -> Credentials:
        writer = self._writer
        certificate = sign_agent(
            cluster, agent.role, agent.name, caller.public_key, [caller.host], writer.now(), writer.entropy
        )
        primary = writer.server.primary or cluster.authority.datacenter
        credentials = credentials_for(cluster, agent.role, certificate, primary, token, dns_token, self._servers())
        return replace(credentials, take_over_after=agent.take_over_after)
