"""Connects the removal of agents, the rotation of roots and the replacement of all secrets with a secured server."""

from __future__ import annotations

from functools import partial

from twisted.application.service import Service

from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.tags import wan_name_of
from txconsul.agent.secure.guards import SecuredGuards
from txconsul.agent.secure.renewal import VERSION_TAG, version_of
from txconsul.agent.secure.setup_service import SetupService
from txconsul.agent.server.server import ServerService
from txconsul.gossip.pool import GossipPool
from txconsul.leader.catalog.member_index import node_id_of
from txconsul.leader.guards import Admission
from txconsul.leader.secure.removal import AgentRemoval
from txconsul.leader.secure.replacement.phases import SecretReplacement
from txconsul.leader.secure.replacement.status import AgentInPool
from txconsul.leader.secure.root_rotation import RootRotation
from txconsul.metrics.jobs import NoJob
from txconsul.records.secure.cluster import SERVER, AgentRecord, RemovedKey
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.node import SerfNode
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import release_of


def add_operator_parts(server: ServerService, guards: SecuredGuards, setup: SetupService, pools: Pools) -> None:
    """
    Give a secured server the parts that remove agents, and replace the root certificate and the other secrets. Call
    this before the server starts.
    """
    writer, remove = guards.writer, server.duties.membership.remove
    force_leave = partial(_force_leave, pools, server.context.status.datacenter)
    writer.removal = removal = AgentRemoval(writer, server.consensus.id, guards.identify, force_leave, remove)
    writer.rotation = rotation = RootRotation(writer, partial(_outdated_agents, pools, guards.admission))
    writer.replacement = replacement = SecretReplacement(writer, partial(_find_member, pools.lan, guards.admission))
    setup.add_duty(replacement)
    setup.add_duty(removal)
    setup.add_duty(rotation)
    unadmitted = UnadmittedMembers(pools.lan, guards.admission)
    pools.listen(unadmitted.on_event)
    setup.add_duty(unadmitted)


class UnadmittedMembers(Service):
    """
    Changes the gossip status of members from failed to left, if the secured cluster has never admitted them. It runs
    only at the leader.

    Nobody misses such members, and an operator cannot remove them, since the servers have no record of them.
    """

    jobs = NoJob("it only sends gossip messages, which cannot fail")

    def __init__(self, lan: GossipPool, admission: Admission) -> None:
        """Keep the LAN pool, and the guard that says which of its members are admitted."""
        self._lan = lan
        self._admission = admission

    def startService(self) -> None:
        """
        Mark each failed gossip member as left unless it is an admitted agent of the secured cluster.

        This runs when this server becomes the leader, and covers the members that failed earlier.
        """
        super().startService()
        if self._lan.node is not None:
            members = self._lan.core.members
            for name in [*members.failed]:
                self._check(members.get(name))

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """
        When a member of the LAN pool fails, mark it as left if the secured cluster has not admitted it. Ignore all
        other events.
        """
        if self.running and pool is self._lan and isinstance(event, MemberEvent) and event.kind is EventKind.FAILED:
            self._check(event.member)

    def _check(self, member: Member | None) -> None:
        if member is not None and not self._admission.is_admitted(member):
            self._lan.do(partial(_expel, member.name))


def _force_leave(pools: Pools, datacenter: str, agent: AgentRecord | RemovedKey) -> None:
    """
    Mark an agent as left. One that is alive refutes that, and leaves when it learns of its removal.

    After a restore or a recovery, other members remember a failed server that this one does not know.
    """
    for pool, name in ((pools.lan, agent.name), (pools.wan, wan_name_of(agent.name, datacenter))):
        if pool is None or pool.node is None:
            continue
        member = pool.core.members.get(name)
        is_meant = agent.role == SERVER if member is None else node_id_of(member) == agent.node_id.lower()
        if is_meant:
            pool.do(partial(_expel, name))


def _expel(name: str, node: SerfNode, now: float) -> None:
    node.expel(name, now)


def _find_member(lan: GossipPool, admission: Admission, agent: AgentRecord) -> AgentInPool | None:
    member = None if lan.node is None else lan.core.members.get(agent.name)
    if member is None or not admission.is_admitted(member):
        return None
    return AgentInPool(member.status, release_of(member.tags.get("build", "")), version_of(member))


def _outdated_agents(pools: Pools, admission: Admission, version: int) -> list[str]:
    """Return the names of the alive, admitted agents whose gossip tag has another version than C{version}."""
    members = () if pools.lan.node is None else pools.lan.core.members
    return [
        member.name
        for member in members
        if member.status is MemberStatus.ALIVE
        and member.tags.get(VERSION_TAG) != str(version)
        and admission.is_admitted(member)
    ]
