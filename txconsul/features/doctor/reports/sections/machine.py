"""What the doctor's report says about an agent's disk and CPU time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from txconsul.agent.introspection.host_info import DiskUsage
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import as_server
from txconsul.features.doctor.reports.own_problems import HANGING_SECONDS
from txconsul.features.doctor.reports.probes import Probes
from txconsul.features.doctor.reports.reporter import ReportRequest, ReportSection, Sign, present_signs
from txconsul.language.duration import SECOND
from txconsul.records.operator.doctor import AgentReport
from txconsul.records.operator.probes import UnfinishedWork
from txconsul.records.raft.status import ProcessLimits

#: The most seconds from the start of a report for which it waits for the measurement of CPU time.
_CPU_SECONDS = 2.5


@dataclass
class MachineSection(ReportSection):
    """Measures the free disk space and the lack of CPU time, and lists the writes that hang."""

    context: DoorContext
    disk_usage: DiskUsage
    probes: Probes
    limits: Callable[[], ProcessLimits]
    compare_files: Callable[[], None]

    async def examine(self, request: ReportRequest) -> AgentReport:
        """Begin to watch the CPU time, and return the disk's space."""
        self.context.load.watch_cpu()
        self.compare_files()  # runs in the same thread as the disk's measurement, and so ends first
        space = await self.disk_usage.measure()
        return AgentReport(disk_free=space["free"], disk_total=space["total"]) if space else AgentReport()

    async def settle(self, request: ReportRequest) -> None:
        """Wait until it is known whether CPU time is short."""
        await self.context.load.wait_for_shortage(request.started_at + _CPU_SECONDS)

    def state(self, request: ReportRequest) -> AgentReport:
        """Return the writes that hang, and the process's limits if CPU time is short."""
        shortage = self.context.load.shortage
        return AgentReport(unfinished=self._unfinished(), shortage=shortage, limits=self.limits() if shortage else None)

    def signs(self) -> list[Sign]:
        """Return a sign if a write hangs."""
        return present_signs({"hanging disk": self._unfinished(), "disk": self.probes.unfinished()})

    def _unfinished(self) -> tuple[UnfinishedWork, ...]:
        """What hangs on a server's disk. A client agent sends that with its other problems."""
        work, waited = self.probes.unfinished(), self.disk_usage.seconds_waiting()
        if as_server(self.context) is not None and waited > HANGING_SECONDS:
            work += (UnfinishedWork(work="an access to a file in data_dir", age=int(waited * SECOND)),)
        return work
