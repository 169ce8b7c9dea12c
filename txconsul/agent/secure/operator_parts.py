"""Connects the removal of agents and the rotation of roots with a secured server."""

from __future__ import annotations

from functools import partial

from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.tags import wan_name_of
from txconsul.agent.secure.guards import SecuredGuards
from txconsul.agent.secure.renewal import VERSION_TAG
from txconsul.agent.secure.setup_service import SetupService
from txconsul.agent.server.server import ServerService
from txconsul.leader.catalog.member_index import node_id_of
from txconsul.leader.guards import Admission
from txconsul.leader.secure.removal import AgentRemoval
from txconsul.leader.secure.root_rotation import RootRotation
from txconsul.records.secure.cluster import AgentRecord
from txconsul.serf.messages import MemberStatus
from txconsul.serf.node import SerfNode


def add_operator_parts(server: ServerService, guards: SecuredGuards, setup: SetupService, pools: Pools) -> None:
    """Add the removal of agents and the rotation of roots to a secured server. Call it before the server starts."""
    writer, remove = guards.writer, server.duties.membership.remove
    force_leave = partial(_force_leave, pools, server.context.status.datacenter)
    writer.removal = removal = AgentRemoval(writer, server.consensus.id, guards.identify, force_leave, remove)
    writer.rotation = rotation = RootRotation(writer, partial(_outdated_agents, pools, guards.admission))
    setup.add_duty(removal)
    setup.add_duty(rotation)


def _force_leave(pools: Pools, datacenter: str, agent: AgentRecord) -> None:
    """Mark an agent as left. One that is alive refutes that, and leaves when it learns of its removal."""
    for pool, name in ((pools.lan, agent.name), (pools.wan, wan_name_of(agent.name, datacenter))):
        member = None if pool is None or pool.node is None else pool.core.members.get(name)
        if pool is not None and member is not None and node_id_of(member) == agent.node_id.lower():
            pool.do(partial(_expel, name))


def _expel(name: str, node: SerfNode, now: float) -> None:
    node.expel(name, now)


def _outdated_agents(pools: Pools, admission: Admission, version: int) -> list[str]:
    """The names of the alive agents whose tag has another version."""
    members = () if pools.lan.node is None else pools.lan.core.members
    return [
        member.name
        for member in members
        if member.status is MemberStatus.ALIVE
        and member.tags.get(VERSION_TAG) != str(version)
        and admission.is_admitted(member)
    ]
