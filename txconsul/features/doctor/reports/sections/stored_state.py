"""What a server's report for the doctor says about the objects in its state."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred

from txconsul.agent.timed_calls import within
from txconsul.api.methods.catalog.check_changes import changed_checks
from txconsul.api.methods.catalog.external_checks import checks_not_run
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.authorizer import Authorizer
from txconsul.errors import CallTimedOut
from txconsul.features.doctor.reports.reporter import ROWS_MAX, ReportRequest, ReportSection, Sign, present_signs
from txconsul.features.doctor.reports.stored_objects import find_object_warnings
from txconsul.records.catalog.check_changes import ChangedChecks
from txconsul.records.catalog.failing import FailingRequest
from txconsul.records.operator.checks_not_run import ChecksNotRun
from txconsul.records.operator.client_problems import KEYS_FROM_OLD_PRIMARY
from txconsul.records.operator.doctor import AgentReport, FlappingCheck
from txconsul.records.operator.object_problems import ObjectWarnings
from txconsul.state.descent import promoted_without

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.features.doctor.object_check.after_restore import RestoredObjects

#: The most seconds for the search of stored objects. The rest of an overloaded server's report must arrive in time.
_SEARCH_SECONDS = 2.5


@dataclass
class StateSection(ReportSection):
    """Searches for checks that flap or are not run, and for stored objects that are broken or have no effect."""

    configuration: AgentConfiguration
    server: ServerContext
    restored: RestoredObjects
    wall_ns: Callable[[], int]

    async def examine(self, request: ReportRequest) -> AgentReport:
        """Search the state in steps, and return what the token may read of the results."""
        object_warnings = Deferred.fromCoroutine(self._object_warnings(request.authorizer))
        flapping = await self._flapping(request.authorizer)
        return AgentReport(
            flapping=tuple(
                FlappingCheck(node=one.node, check_id=one.check_id, service=one.service_name, status=one.status)
                for one in flapping.checks
            ),
            flapping_count=flapping.total,
            not_run=await self._not_run(request.authorizer),
            warnings=self._warnings_of_replication(),
            object_warnings=await object_warnings,
        )

    def state(self, request: ReportRequest) -> AgentReport:
        """Return the broken objects of a restored snapshot."""
        return AgentReport(broken_objects=self.restored.report(request.authorizer))

    def signs(self) -> list[Sign]:
        """Return a sign while a restored object is broken."""
        return present_signs({"restored objects": self.restored.has_failures})

    async def _object_warnings(self, authorizer: Authorizer) -> ObjectWarnings | None:
        server = self.server
        if not server.status.caught_up:
            return None
        search = server.slices.run(find_object_warnings(server.store, authorizer, self.configuration.acl.enabled))
        try:
            return await within(_SEARCH_SECONDS, server.clock, search)
        except CallTimedOut:
            return None

    def _warnings_of_replication(self) -> tuple[str, ...]:
        """Return a warning at the leader of a promoted datacenter that still waits for keys of the old primary."""
        server, here = self.server, self.configuration.datacenter
        if not server.status.is_leader:
            return ()
        waits = any(promoted_without(server.store, here, row.source_datacenter) for row in server.key_replications())
        return (KEYS_FROM_OLD_PRIMARY,) * waits

    async def _flapping(self, authorizer: Authorizer) -> ChangedChecks:
        server, now = self.server, self.wall_ns()
        if not server.store.check_history.flapping(now):
            return ChangedChecks()
        return await server.slices.run(changed_checks(server.store, FailingRequest(limit=ROWS_MAX), authorizer, now))

    async def _not_run(self, authorizer: Authorizer) -> ChecksNotRun | None:
        server = self.server
        if not server.status.is_leader:
            return None
        steps = checks_not_run(server, FailingRequest(limit=ROWS_MAX), authorizer, only_faults=True)
        checks = await server.slices.run(steps)
        return checks if checks.total else None
