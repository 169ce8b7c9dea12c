"""The doctor's rule that reports failing background jobs: backups, cluster peers, replication and all others."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence

from msgspec.structs import asdict, replace

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.basics.wording import join_names, plain_error
from txconsul.errors import DatacenterUnreachable, NoLeader, NoPathToDatacenter
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.dial_out import link_advice, uses_control_connections
from txconsul.features.doctor.rules.server_summary import responding_datacenters
from txconsul.features.doctor.rules.wording import format_age, only_name
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.metrics.jobs import KINDS
from txconsul.records.operator.doctor import (
    CRITICAL,
    JOBS,
    PEERING_JOB,
    WARNING,
    AgentReport,
    Examination,
    Finding,
    JobSummary,
)
from txconsul.records.operator.jobs import (
    AGENT,
    BACKUPS,
    CATALOG,
    CERTIFICATES,
    PEERS,
    REPLICATION,
    RETRYING,
    JobStatus,
)

#: The areas whose failing jobs are critical. Their findings have the same area.
_CRITICAL_AREAS = (BACKUPS, REPLICATION, PEERS, CERTIFICATES)
#: The jobs of this kind all read from the primary datacenter, so they share one finding.
_OF_ONE_SOURCE = "replication"
#: The error of the other jobs while C{replication_source} fails.
_PAUSED_ERROR = "replication is paused, because"
#: The jobs that need the primary datacenter, the datacenter at the end of their subject, or the data directory.
_FROM_PRIMARY = ("replication", "federation_state", "primary_gateways", "secondary_ca")
_FROM_SUBJECT = ("kv_replication", "datacenter_exchange", "replication_source")
_ON_DISK = ("raft_snapshot", "kv_history", "stored_data", "server_metadata", "secure_credentials")
#: Parts of the errors of calls that have not got as far as a datacenter's leader.
_NOT_REACHED = (NoLeader.text, NoPathToDatacenter.text, DatacenterUnreachable.text, "failed to get conn")


def _unreached_source(job: JobStatus, primary: str) -> str:
    """Return the datacenter that a failing job reads from, if its last attempt has not reached the leader there."""
    if not job.is_failing or job.overdue or not any(text in job.last_error for text in _NOT_REACHED):
        return ""
    if job.name == "kv_replication":
        return job.subject.rpartition(" ")[2]
    return primary if job.name in _FROM_PRIMARY else ""


def as_retrying(jobs: Sequence[JobStatus], primary: str, reached: Container[str]) -> tuple[JobStatus, ...]:
    """
    Return jobs, with those as retrying that have failed to reach a datacenter whose leader responds by now. Their error
    is from before its return, and their next attempt is seconds away.
    """
    return tuple([replace(job, state=RETRYING) if _unreached_source(job, primary) in reached else job for job in jobs])


def without_ended_outages(examination: Examination) -> Examination:
    """Return an examination in which L{as_retrying} is applied to each agent, with the results of its own probes."""

    def judge(report: AgentReport) -> AgentReport:
        reached = responding_datacenters(report)
        return replace(report, jobs=report.jobs and as_retrying(report.jobs, examination.primary, reached))

    return replace(examination, reports=tuple(map(judge, examination.reports)))


def summarize_jobs(examination: Examination) -> list[JobSummary]:
    """Return the background jobs from all agents' reports, each with the name of its agent."""
    return [_summary(job, one, examination.primary) for one in examination.reports for job in one.jobs or ()]


def _summary(job: JobStatus, report: AgentReport, primary: str) -> JobSummary:
    kind = KINDS.get(job.name)  # a newer release may have more
    if report.is_secured and kind is not None and kind.secured_action:
        job = replace(job, action=kind.secured_action)
    if (other := _linked_datacenter(job, primary)) and uses_control_connections(report, other):
        job = replace(job, action=link_advice(report, [other], primary))
    return JobSummary(node=report.node, **asdict(job))


def _linked_datacenter(job: JobStatus, primary: str) -> str:
    """Return the datacenter to which a job keeps up the link; empty for other jobs."""
    if (job.name, job.subject) == ("retry_join", "WAN"):
        return primary
    return job.subject.rpartition(" ")[2] if job.name in ("datacenter_exchange", "dial_out") else ""


def check_jobs(examination: Examination, jobs: Sequence[JobSummary]) -> Iterator[Finding]:
    """Yield one finding for each failing background job, however many agents it fails at."""
    failing: dict[tuple[str, str], list[JobSummary]] = {}
    for job in jobs:
        if job.is_failing:
            failing.setdefault((job.name, "" if job.name == _OF_ONE_SOURCE else job.subject), []).append(job)
    for same_job_at_agents in failing.values():
        yield _failing_job(same_job_at_agents, examination)


def _needs(job: JobSummary, examination: Examination) -> Iterator[str]:
    """Yield the labels of the conditions that must hold for a background job to succeed at its agent."""
    if job.name in _ON_DISK:
        yield conditions.disk(job.node)
    if job.area == AGENT or job.name == "raft_snapshot":
        return
    yield from (conditions.COMMITS, conditions.reachable(job.node), conditions.follows(job.node))
    if job.area == CATALOG:
        yield conditions.registers(job.node)
        yield from [conditions.link(job.node, server.node) for server in examination.servers]
    if job.area == CERTIFICATES:
        yield conditions.SIGNING
    if job.name in _FROM_PRIMARY:
        yield from (conditions.PRIMARY, conditions.ONE_PRIMARY, conditions.responds(examination.primary))
    elif job.name in _FROM_SUBJECT:
        yield conditions.responds(job.subject.rpartition(" ")[2])
    elif (job.name, job.subject) == ("retry_join", "WAN"):
        yield from map(conditions.responds, best_report(examination).failed_datacenters)
    if other := _linked_datacenter(job, examination.primary):
        yield conditions.control_connections(other)
    if job.last_error.startswith(_PAUSED_ERROR):
        yield conditions.PRIMARY


def _breaks(job: JobSummary) -> tuple[str, ...]:
    return {
        "anti_entropy": (conditions.registers(job.node),),
        "ca_maintenance": (conditions.SIGNING,),
        "ca_provider": (conditions.SIGNING,),
        "replication": (conditions.PRIMARY,),
        "replication_source": (conditions.PRIMARY,),
    }.get(job.name, ())


def _failing_job(same: Sequence[JobSummary], examination: Examination) -> Finding:
    now = examination.reports[0].time // SECOND
    job = min(same, key=lambda job: job.failing_since)
    nodes = sorted({job.node for job in same})
    subjects = join_names(sorted({job.subject for job in same}))
    name = f"{job.title} ({subjects})" if subjects else job.title
    success = f" Its last success was {format_age(now - job.last_success)} ago." if job.last_success else ""
    return Finding(
        problem="failing-job",
        title=f"{name} is failing",
        cause=f"{name} is failing at {join_names(nodes)}: {plain_error(job.last_error)}.{success}",
        action=job.action,
        severity=CRITICAL if job.area in _CRITICAL_AREAS else WARNING,
        area=job.area if job.area in _CRITICAL_AREAS else JOBS,
        subject=job.subject if job.name == PEERING_JOB else only_name(nodes),
        job=job.name,
        since=pack_time(job.failing_since * SECOND) if job.failing_since else None,
        nodes=tuple(nodes) if job.area in (AGENT, CATALOG) else (),
        breaks=tuple([condition for summary in same for condition in _breaks(summary)]),
        needs=tuple({condition: None for summary in same for condition in _needs(summary, examination)}),
    )
