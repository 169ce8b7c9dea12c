"""Connects the removal of agents, the rotation of roots, Raft's admission and the restore with a secured server."""

from __future__ import annotations

from functools import partial

from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.tags import wan_name_of
from txconsul.agent.secure.open_connections import OpenConnections
from txconsul.agent.secure.renewal import VERSION_TAG
from txconsul.agent.secure.server_addresses import ConfirmedAddresses, identify
from txconsul.agent.secure.setup_service import SetupService
from txconsul.agent.server.delegate import ServerDelegate
from txconsul.leader.catalog.member_index import node_id_of
from txconsul.leader.secure.admission import Admission
from txconsul.leader.secure.removal import AgentRemoval
from txconsul.leader.secure.restore import SecuredRestore
from txconsul.leader.secure.root_rotation import RootRotation
from txconsul.records.secure.cluster import AgentRecord
from txconsul.rpc.dialer import Dialer
from txconsul.serf.messages import MemberStatus
from txconsul.serf.node import SerfNode


def add_operator_parts(
    delegate: ServerDelegate, setup: SetupService, pools: Pools, dialer: Dialer, connections: OpenConnections
) -> None:
    """Call this before the server starts."""
    server, writer = delegate.server, setup.writer
    context, duties = server.context, server.duties
    datacenter = context.status.datacenter
    ask = partial(identify, dialer, context.clock, datacenter)
    addresses = ConfirmedAddresses(ask, server.consensus, context.clock)
    addresses.setServiceParent(delegate)
    delegate.port.check_address = addresses.address_for_raft
    admission = Admission(context, ask)
    duties.membership.refusal = admission.refusal
    duties.reconcile.is_admitted = writer.is_admitted = admission.is_admitted
    force_leave = partial(_force_leave, pools, datacenter)
    writer.removal = removal = AgentRemoval(writer, server.consensus.id, ask, force_leave, duties.membership.remove)
    writer.rotation = rotation = RootRotation(writer, partial(_outdated_agents, pools, admission))
    setup.add_duty(removal)
    setup.add_duty(rotation)
    connections.is_recorded = lambda key: writer.state.agent_with_key(key) is not None
    server.archives.rewriter = SecuredRestore(writer)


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
