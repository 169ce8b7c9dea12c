"""What the doctor's report says about an agent's own jobs, registrations and warnings."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice

from msgspec.structs import replace

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.stored.items import StoredItems
from txconsul.api.methods.operator.datacenter_links import replication_of_jobs
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.authorizer import Authorizer
from txconsul.features.doctor.reports.reporter import ROWS_MAX, ReportRequest, ReportSection, Sign, present_signs
from txconsul.language.duration import SECOND
from txconsul.records.operator.client_problems import REMOVED_AGENT
from txconsul.records.operator.datacenter_links import NOTHING_TO_COPY, ReplicationState
from txconsul.records.operator.doctor import AgentReport
from txconsul.records.operator.jobs import CATALOG, PEERS, JobStatus

#: What stands for an error that the token may not read.
_HIDDEN_ERROR = "the error is hidden, since the token of this request lacks {}"


@dataclass
class WorkSection(ReportSection):
    """
    Lists the jobs, the refused writes, the warnings, and the stored items that no server has confirmed.

    @ivar refused: the errors of the registrations that the catalog refuses.
    """

    configuration: AgentConfiguration
    jobs: Callable[[], Sequence[JobStatus]]
    refused: Mapping[str, str]
    warnings: AgentWarnings
    stored: StoredItems

    def state(self, request: ReportRequest) -> AgentReport:
        """Return the jobs, refused writes and warnings, without the names that the token may not read."""
        return AgentReport(
            refused=self._refused_writes(request.authorizer),
            jobs=tuple([self._readable_job(job, request.authorizer) for job in self.jobs()]),
            warnings=self.warnings.codes,
            unapplied_settings=self.warnings.unapplied_settings,
        )

    async def without_servers(self) -> AgentReport:
        """Return the warnings."""
        return AgentReport(warnings=self.warnings.codes)

    def public(self) -> AgentReport:
        """Return the transports that the agent has lost, how many stored items are in use, and their age."""
        stored, report = self.stored, AgentReport(former_transports=self.warnings.former_transports)
        if not stored.in_use:
            return report
        age, max_age = round(stored.age() * SECOND), round(stored.limits.max_age * SECOND)
        return replace(report, stored_items=stored.in_use, stored_age=age, stored_max_age=max_age)

    def signs(self) -> list[Sign]:
        """Return a sign for each warning and failing job, and for refused writes."""
        return [
            *present_signs({"refused": self.refused}),
            *[("warning", code) for code in self.warnings.codes],
            *[("job", job.name, job.subject) for job in self.jobs() if job.is_failing],
        ]

    @property
    def primary(self) -> str:
        """Return the name of the configured primary datacenter, or of this agent's datacenter if none is configured."""
        return self.configuration.primary_datacenter or self.configuration.datacenter

    @property
    def is_removed(self) -> bool:
        """Return whether this agent was removed from a secured cluster."""
        return REMOVED_AGENT in self.warnings.codes

    def replication(self) -> ReplicationState:
        """Return whether this datacenter replicates from the primary datacenter. Only the leader knows the answer."""
        if self.primary == self.configuration.datacenter:
            return ReplicationState(state=NOTHING_TO_COPY)
        return replication_of_jobs(self.jobs(), self.primary)

    def _refused_writes(self, authorizer: Authorizer) -> dict[str, str]:
        """
        Return the refused registrations, or one placeholder for a token that may not read all services. They name
        services and checks by their IDs, which ACL rules do not match.
        """
        refused = dict(islice(self.refused.items(), ROWS_MAX))
        if authorizer.reads_every("service") or all(about.startswith("node=") for about in refused):
            return refused
        return {"a service or check": _HIDDEN_ERROR.format("service:read for all services")}

    def _readable_job(self, job: JobStatus, authorizer: Authorizer) -> JobStatus:
        """Return a job's status, without its subject and error if these may have names that the token may not read."""
        if job.area == PEERS and job.subject and not authorizer.may("read", "peering"):
            missing_permission = "peering:read"
        elif job.name == "watch" and not authorizer.may("read", "agent", self.configuration.node_name):
            missing_permission = "agent:read"
        elif job.name == "leaf_certificates" and not authorizer.reads_every("service"):
            missing_permission = "service:read for all services"
        elif job.area == CATALOG and not authorizer.reads_catalog:
            missing_permission = "node:read and service:read for all names"
        else:
            return job
        return replace(job, subject="", last_error=_HIDDEN_ERROR.format(missing_permission) if job.last_error else "")
