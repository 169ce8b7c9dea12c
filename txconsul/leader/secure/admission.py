"""
Decides which members of the gossip pool belong to a secured datacenter, and which servers Raft takes.

Any member can forge gossip, also a removed one. So gossip only suggests a change. The records say who belongs to the
cluster, and a server confirms its address and its leave over TLS.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.defer import Deferred

from txconsul.door.server_context import ServerContext
from txconsul.errors import RemoteError, TxconsulError
from txconsul.leader.catalog.member_index import node_id_of
from txconsul.raft.autopilot import ChangeKind, ServerChange
from txconsul.records.raft.status import ServerIdentity
from txconsul.records.secure.cluster import SERVER, AgentRecord
from txconsul.remedies.membership import remove_running_server
from txconsul.serf.members import Member
from txconsul.state.secure import SecureState, secure_state

#: Asks the server at an address who it is. It fails with L{RemoteError} for a server of Consul, which cannot say that.
Identify = Callable[[str], Deferred[ServerIdentity]]


def is_being_removed(state: SecureState, agent: AgentRecord) -> bool:
    """Return whether the removal of an agent from the cluster has begun."""
    return agent.key in state.removed or (state.cluster is not None and state.cluster.leaving == agent.key)


def agents_being_removed(state: SecureState) -> list[AgentRecord]:
    """Return the agents whose removal has begun, and that still have a record."""
    keys = dict.fromkeys([*([state.cluster.leaving] if state.cluster else ()), *state.removed])
    return [agent for agent in map(state.agent_with_key, keys) if agent is not None]


async def address_problem(identify: Identify, id: str, address: str) -> str:
    """
    Ask the server at C{address} whether its node ID is C{id}. Return an empty string if so, and otherwise a text that
    says what is wrong.

    A server that runs Consul cannot answer this question, and passes if its certificate is valid.
    """
    try:
        found = await identify(address)
    except RemoteError:  # it has a server's certificate, and runs Consul with exported files
        return ""
    except TxconsulError as error:
        return f"no server of this cluster responds at {address}: {error}"
    return "" if found.id == id else f"another server responds at {address}"


class SecuredAdmission:
    """
    Decides which gossip members belong to a secured cluster, and which changes of its Raft group are allowed. It
    implements L{Admission<txconsul.leader.guards.Admission>}.
    """

    def __init__(self, server: ServerContext, identify: Identify) -> None:
        """Keep the server whose records decide, and the function that asks the server at an address who it is."""
        self._server = server
        self._identify = identify

    def is_admitted(self, member: Member) -> bool:
        """
        Return whether a gossip member belongs to the secured cluster.

        The servers must have admitted an agent with the member's name and node ID, and must not be removing that agent.
        A member that claims to be a server must have been admitted as a server.
        """
        state = secure_state(self._server.store)
        agent = state.agent(member.name)
        return (
            agent is not None
            and agent.node_id.lower() == node_id_of(member)
            and (agent.role == SERVER or member.tags.get("role") != "consul")
            and not is_being_removed(state, agent)
        )

    async def refusal(self, change: ServerChange) -> str:
        """Return why a change of the Raft group must not be made, or an empty string if the change is allowed."""
        if change.kind in (ChangeKind.REMOVE, ChangeKind.FORCE_LEAVE):
            return await self._removal_problem(change)
        if change.kind not in (ChangeKind.ADD_NONVOTER, ChangeKind.ADD_VOTER):
            return ""
        if self._address_of(change.id) == change.address:
            return self._record_problem(change)
        problem = self._record_problem(change) or await address_problem(self._identify, change.id, change.address)
        return problem or self._record_problem(change)  # it may have been removed meanwhile

    def _address_of(self, id: str) -> str:
        servers = self._server.consensus.configuration.servers
        return next((server.address for server in servers if server.id == id), "")

    def _record_problem(self, change: ServerChange) -> str:
        state = secure_state(self._server.store)
        agent = state.agent_with_id(change.id)
        if agent is None or agent.role != SERVER or is_being_removed(state, agent):
            return (
                f'the server at {change.address} is not admitted as a server: it needs "txconsul invite create -server"'
            )
        return ""

    async def _removal_problem(self, change: ServerChange) -> str:
        address = self._address_of(change.id)
        if not address or self._record_problem(change):
            return ""
        try:
            found = await self._identify(address)
        except TxconsulError:
            return ""
        if found.id != change.id or found.is_leaving:
            return ""
        return f"the server at {address} still responds, whatever gossip says. {remove_running_server()}"
