"""What a server's report for the doctor says about its Raft group, and about other datacenters' servers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from txconsul.agent.pools.pools import Pools
from txconsul.api.methods.operator.feature_gates import unimplemented_gates
from txconsul.errors import NO_SPACE
from txconsul.features.doctor.reports.member_history import zone_tag_of
from txconsul.features.doctor.reports.reporter import ReportRequest, ReportSection, Sign, present_signs, servers_in
from txconsul.features.doctor.rules.agents import SLOW_SYNC
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.records.operator.doctor import AgentReport, GroupMember, PrimaryChoice
from txconsul.records.raft.log import Suffrage
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import server_of, without_extensions

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: Older syncs of the Raft log are ignored: they say nothing about the disk's current speed.
_SYNC_AGE_SECONDS = 600.0
#: If so many syncs in a row were quick, the earlier ones are ignored: the disk was repaired.
_QUICK_SYNCS = 2
#: A server counts as unhealthy when autopilot has said so for so many seconds.
_UNHEALTHY_SECONDS = 10


@dataclass
class RaftSection(ReportSection):
    """
    Describes the server's Raft group and log.

    @ivar recent_syncs: for a maximum age in seconds, returns the durations of the log's recent syncs.
    """

    server: ServerContext
    pools: Pools
    recent_syncs: Callable[[float], Sequence[float]]
    primaries: Callable[[], tuple[PrimaryChoice, ...]]
    wall_ns: Callable[[], int]

    def state(self, request: ReportRequest) -> AgentReport:
        """Return the group, the leader and the speed of the log, as this server sees them."""
        server, servers = self.server, servers_in(self.pools.lan.core.members, self.server.status.datacenter)
        consensus, syncs = server.consensus, self.recent_syncs(_SYNC_AGE_SECONDS)
        if max(syncs[-_QUICK_SYNCS:], default=0.0) * SECOND <= SLOW_SYNC:
            syncs = [seconds for seconds in syncs if seconds * SECOND <= SLOW_SYNC]
        unhealthy_ids = {
            health.id
            for health in (server.autopilot.reply().servers if server.status.is_leader else None) or ()
            if not health.healthy and self.wall_ns() - unpack_time(health.stable_since) > _UNHEALTHY_SECONDS * SECOND
        }
        group = [
            GroupMember(
                id=member.id,
                address=member.address,
                voter=member.suffrage == Suffrage.VOTER,
                unhealthy=member.id in unhealthy_ids,
                zone=server.autopilot.zone_of(member.id),
            )
            for member in consensus.configuration.servers
        ]
        contact, zone_tag = consensus.last_contact(), zone_tag_of(server)
        failed_datacenters = self._failed_datacenters()
        older_servers = without_extensions(servers) if zone_tag else []
        return AgentReport(
            leader=consensus.leader_address,
            voters=tuple([member.address for member in group if member.voter]),
            group=tuple(group),
            zone_tag=zone_tag,
            without_zone_support=tuple(older_servers),
            server_id=next((own.id for own in servers if own.short_name == request.node), ""),
            failed_datacenters=tuple(failed_datacenters),
            datacenters_failed_at=failed_datacenters,
            primaries=self.primaries(),
            last_index=consensus.last_index,
            last_contact=None if contact is None else int(contact * SECOND),
            syncs=len(syncs),
            sync_time=int(sorted(syncs)[len(syncs) // 2] * SECOND) if syncs else 0,
            disk_full=consensus.obstacle == NO_SPACE,
            unimplemented_gates=unimplemented_gates(server.store),
            refusing_limits=tuple(server.refusing_limits()),
        )

    def signs(self) -> list[Sign]:
        """Return the signs of a missing leader, of failing requests, and of failed datacenters."""
        server = self.server
        states = {
            "no leader": not server.status.leader_known,
            "errors": server.metrics.counter("requests.failed").count,
            "entrances": server.metrics.entrances.failures(),
            "obstacle": server.consensus.obstacle,
        }
        return [*present_signs(states), *[("datacenter", name) for name in self._failed_datacenters()]]

    def _failed_datacenters(self) -> dict[str, int]:
        """Return the datacenters without a living server, each with the Unix time at which its last server failed."""
        wan = self.pools.wan
        if wan is None or wan.node is None:
            return {}
        members, offset = wan.node.members, self.wall_ns() / SECOND - wan.clock.seconds()
        servers = [server for server in map(server_of, members) if server is not None]
        alive = {server.datacenter for server in servers if server.status is MemberStatus.ALIVE}
        failures = [(one.datacenter, members.gone_at(one.name)) for one in servers if one.status is MemberStatus.FAILED]
        return {name: int(offset + failed_at) for name, failed_at in sorted(failures) if name not in alive}
