"""What an examination has checked, and what it could not, in words."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.basics.wording import join_names, plain_error
from txconsul.features.doctor.rules.clients import checked_members, unchecked_members
from txconsul.features.doctor.rules.measured_links import checked_links, unchecked_links
from txconsul.features.doctor.rules.network import witnesses_of_clients
from txconsul.features.doctor.rules.wording import counted
from txconsul.records.operator.doctor import PEERING_JOB, Examination, JobSummary, Summary
from txconsul.records.operator.jobs import BACKUPS, RETRYING, WAITING

_OF_AGENTS = "disk, clock, certificate files, connections, jobs and permissions"
#: Jobs that are named, since operators look for them.
_NAMED_JOBS = {
    "backup": "backups",
    "replication": "replication from the primary datacenter",
    "kv_replication": "replication of keys",
    PEERING_JOB: "cluster peers",
}


def checked(examination: Examination, summary: Summary) -> Iterator[str]:
    """Yield phrases that tell the operator what the doctor has checked, such as "3 certificates"."""
    if best_report(examination).address:
        yield f"quorum, leader and {counted(len(summary.servers), 'server')}"
    if best_report(examination).zone_tag:
        yield "redundancy zones"
    if witnesses_of_clients(examination):
        yield "gossip status of client agents"
    yield from checked_members(examination)
    names = [report.node for report in examination.reports if not report.partial]
    yield f"disk, clock, connections and permissions of {join_names(names)}"
    yield from checked_links(examination)
    if summary.certificates:
        yield counted(len(summary.certificates), "certificate")
    # Only what exists is named, so a datacenter without backups does not appear to have good backups.
    decided_jobs = {job.name for job in summary.jobs if job.state not in (WAITING, RETRYING)}
    yield from [words for name, words in _NAMED_JOBS.items() if name in decided_jobs]
    if summary.jobs:
        yield counted(len(summary.jobs), "background job")


def not_checked(examination: Examination, summary: Summary) -> Iterator[str]:
    """Yield phrases that tell the operator what the doctor could not check, each with the reason."""
    reports, best = examination.reports, best_report(examination)
    if silent := [server.node for server in examination.silent]:
        yield f"{_OF_AGENTS} of {join_names(silent)}: no response"
    if consul := [report.node for report in reports if report.partial and not report.error]:
        yield f"{_OF_AGENTS} of {join_names(consul)}. Only servers of txconsul report them, not those of Consul"
    yield from [f"{_OF_AGENTS} of {report.node}: {report.error}" for report in reports if report.error]
    if best.leader != best.address or best.jobs is None:
        reason = "the leader does not report them" if best.leader else "there is no leader"
        yield f"backups, replication and cluster peers: {reason if best.address else 'no server responds'}"
    elif all(job.area != BACKUPS for job in summary.jobs):
        yield "backups: the leader has no snapshot_agent"
    yield from _undecided_jobs(summary)
    if not best.address:
        yield "client agents and removed servers: no server responds"
    elif all(report.jobs is None for report in reports if report.address):
        yield "servers that were removed: no server reports them"
    servers = [report for report in reports if report.address and not report.partial]
    if servers and all(report.object_warnings is None for report in servers):
        yield (
            "stored tokens, binding rules and config entries: no server has searched them in time. The servers are"
            " overloaded, are catching up, or run Consul"
        )
    yield from unchecked_members(examination)
    yield from unchecked_links(examination)
    if examination.ignoring_error:
        yield f"mesh settings that older agents ignore: {examination.ignoring_error}"


def retrying(summary: Summary) -> Iterator[str]:
    """
    Yield a line of text for each background job that is being retried, but has not failed for long enough to count as a
    problem.

    The line names the job, the agents at which it is being retried, and one of their errors.
    """
    jobs_by_title: dict[str, list[JobSummary]] = {}
    for job in summary.jobs:
        if job.state == RETRYING:
            jobs_by_title.setdefault(job.title, []).append(job)
    for title, jobs in jobs_by_title.items():
        subjects = join_names(sorted({job.subject for job in jobs if job.subject}))
        nodes = join_names(sorted({job.node for job in jobs}))
        yield f"{title}{f' ({subjects})' if subjects else ''} at {nodes}: {plain_error(jobs[0].last_error)}"


def _undecided_jobs(summary: Summary) -> Iterator[str]:
    """Yield a phrase for each named job that is not known to work, and does not count as failing yet."""
    for name, words in _NAMED_JOBS.items():
        jobs = [job for job in summary.jobs if job.name == name]
        if errors := [job.last_error for job in jobs if job.state == RETRYING]:
            yield f"{words}: the last attempt has failed, and will be repeated: {plain_error(errors[0])}"
        elif jobs and all(job.state == WAITING for job in jobs):
            yield f"{words}: there is no result yet"
