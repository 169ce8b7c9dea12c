"""What the doctor's report says about an agent's connections to servers, datacenters and its clients."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import Deferred

from txconsul.door.authorizer import Authorizer
from txconsul.features.doctor.reports.link_meter import LinkMeter
from txconsul.features.doctor.reports.other_datacenters import OtherDatacenters
from txconsul.features.doctor.reports.port_probes import PortProbes
from txconsul.features.doctor.reports.probes import Probes
from txconsul.features.doctor.reports.reporter import ReportRequest, ReportSection, Sign, present_signs
from txconsul.records.operator.doctor import AgentReport
from txconsul.records.operator.entrances import EntranceFailure
from txconsul.serf.messages import MemberStatus

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@dataclass
class ConnectionSection(ReportSection):
    """Tries the ports of the servers, measures the links to them, and runs the probes."""

    server: ServerContext | None
    ports: PortProbes
    links: LinkMeter
    probes: Probes
    datacenters: OtherDatacenters
    entrances: Callable[[Authorizer], Coroutine[Any, Any, tuple[EntranceFailure, ...]]]
    unencrypted_wan: Callable[[], tuple[str, ...]]

    async def examine(self, request: ReportRequest) -> AgentReport:
        """Run all probes and measurements at once, and return their results."""
        entrances = Deferred.fromCoroutine(self.entrances(request.authorizer))
        links = self.links.measure(request.skipped)
        probes = self.probes.run(request.skipped)
        datacenters = self.datacenters.links(request.skipped)
        same_named = Deferred.fromCoroutine(self.datacenters.same_named())
        closed = await self.ports.closed_ports(
            [one for one in request.servers if one.name != request.node and one.status is MemberStatus.ALIVE],
            "" if self.server is None else self.server.consensus.leader_address,
        )
        await links
        return AgentReport(
            closed=tuple(closed),
            datacenters=tuple(await datacenters),
            same_named=await same_named,
            probes=await probes,
            entrances=await entrances,
        )

    def state(self, request: ReportRequest) -> AgentReport:
        """Return what is known of the links now."""
        links = self.links
        return AgentReport(
            links=links.results(), outside_wan=links.outside_wan(), unencrypted_wan=self.unencrypted_wan()
        )

    def signs(self) -> list[Sign]:
        """Return a sign if a probe fails."""
        return present_signs({"probe": self.probes.failing()})
