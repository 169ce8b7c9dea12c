"""The agents that a server misses, for its report."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.features.doctor.reports.member_history import MemberHistory
from txconsul.features.doctor.reports.problem_groups import ProblemGroups
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.operator.client_problems import AWAITED_AGENT, MISSING_AGENT, ClientProblem, ProblemGroup
from txconsul.records.operator.doctor import LostServer
from txconsul.state.secure import secure_state

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: Seconds after which an unseen agent is a finding. An agent tries to join every 30 s.
AWAITED_SECONDS = 60.0


def unseen_agents(server: ServerContext, authorizer: Authorizer, now: float) -> Steps[tuple[ProblemGroup, ...]]:
    """
    Return the agents that should be in the gossip pool, but that the leader has not seen there. Servers of the Raft
    group are not included.

    The agents form up to two groups: "awaited" if they have been expected for less than L{AWAITED_SECONDS}, and
    otherwise "missing".

    @param now: the present time, in seconds since 1970.
    """
    groups, raft_ids = ProblemGroups(authorizer), {one.id.lower() for one in server.consensus.configuration.servers}
    for name in server.unseen.candidates():
        state = secure_state(server.store)
        agent, since = state.agent(name), server.unseen.since(name)
        # Other rules of the doctor report the servers of the Raft group.
        if since and (agent is None or not (agent.node_id.lower() in raft_ids or agent.key in state.removed)):
            code = AWAITED_AGENT if abs(now - since) < AWAITED_SECONDS else MISSING_AGENT
            groups.add(name, ClientProblem(code=code), int(min(since, now)))
        yield
    return groups.result()


def lost_servers(history: MemberHistory, server: ServerContext | None) -> tuple[LostServer, ...]:
    """
    Return the servers that have failed and not come back, according to C{history}.

    The servers that an operator has removed from a secured cluster are marked as dismissed, also in C{history}, so that
    no doctor reports them. That includes those which only other agents have seen fail, as before a restore.
    """
    if server is None or server.secure is None:
        return history.lost_servers()
    state = secure_state(server.store)
    for lost in history.lost_servers():
        if state.was_removed(lost.node, lost.id) and state.agent_with_id(lost.id) is None:
            history.dismiss(lost.node)
    known = history.lost_servers()
    names = {lost.node for lost in known}
    rows = map(state.removed.get, state.cluster.authority.removed_keys if state.cluster else ())
    removed = [row for row in rows if row and row.name not in names and state.agent(row.name) is None]
    return known + tuple(
        LostServer(node=row.name, id=row.node_id, failed_at=pack_time(int(row.removed) * SECOND), dismissed=True)
        for row in removed
    )
