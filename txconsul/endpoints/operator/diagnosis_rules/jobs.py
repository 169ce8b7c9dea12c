"""The rule about background jobs: backups, cluster peers, replication and all others."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import asdict

from txconsul.endpoints.operator.diagnosis_rules.server_summary import best_report
from txconsul.endpoints.operator.diagnosis_rules.wording import format_age, join_names, only_name, plain_error
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.operator.doctor import CRITICAL, JOBS, PEERING_JOB, WARNING, Examination, Finding, JobSummary
from txconsul.records.operator.jobs import BACKUPS, CATALOG, CERTIFICATES, CLUSTER, PEERS, REPLICATION

#: The areas whose failing jobs are critical. Their findings have the same area.
_CRITICAL_AREAS = (BACKUPS, REPLICATION, PEERS, CERTIFICATES)
#: The jobs of this kind all read from the primary datacenter, so they share one finding.
_OF_ONE_SOURCE = "replication"
#: The job that fails while replication is paused, and the error of the other jobs then.
_PAUSE, _PAUSED_ERROR = "replication_source", "replication is paused, because"


def summarize_jobs(examination: Examination) -> list[JobSummary]:
    """The jobs of all agents that have reported."""
    return [JobSummary(node=report.node, **asdict(job)) for report in examination.reports for job in report.jobs or ()]


def check_jobs(examination: Examination, jobs: Sequence[JobSummary]) -> Iterator[Finding]:
    """
    One finding for each failing job, on however many agents. Jobs are left out where another finding has their cause:
    servers are missing and there is no leader, the agent's token lacks a permission, or replication is paused.
    """
    outage = bool(examination.silent) and not best_report(examination).leader
    refused = {report.node for report in examination.reports if report.refused}
    is_paused = any(job.name == _PAUSE and job.is_failing for job in jobs)
    failing: dict[tuple[str, str], list[JobSummary]] = {}
    for job in jobs:
        explained = (outage and job.area in (CATALOG, CLUSTER)) or (job.area == CATALOG and job.node in refused)
        if job.is_failing and not explained and not (is_paused and job.last_error.startswith(_PAUSED_ERROR)):
            failing.setdefault((job.name, "" if job.name == _OF_ONE_SOURCE else job.subject), []).append(job)
    for same in failing.values():
        yield _failing_job(same, examination.reports[0].time // SECOND)


def _failing_job(same: Sequence[JobSummary], now: int) -> Finding:
    """@param now: in seconds since 1970."""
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
    )
