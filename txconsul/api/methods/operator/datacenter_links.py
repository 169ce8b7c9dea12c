"""The states of all datacenters, from a diagnosis."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from txconsul.basics.wording import join_names, plain_error
from txconsul.errors import NoLeader
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.operator.datacenter_links import (
    COPIES,
    COPYING_UNKNOWN,
    LEADERLESS,
    NOT_COPYING,
    NOT_TRIED,
    NOTHING_TO_COPY,
    RESPONDS,
    UNREACHABLE,
    DatacenterLink,
    DatacenterLinks,
    ReplicationState,
)
from txconsul.records.operator.doctor import (
    ALIVE,
    REMOVED,
    AgentReport,
    Diagnosis,
    Examination,
)
from txconsul.records.operator.jobs import OK, JobStatus
from txconsul.records.operator.probes import DATACENTER, PROBE_FAILED, PROBE_OK, ProbeResult

NO_RESULT = "there is no result yet"


def best_report(examination: Examination) -> AgentReport:
    """
    Return the report of the server that knows the Raft group best: the leader's, or else a follower's. If no server has
    reported, return an empty report.
    """
    return max(
        [report for report in examination.reports if report.address],
        key=lambda report: (
            report.leader == report.address,
            bool(report.leader),
            report.last_index,
            len(report.voters),
        ),
        default=AgentReport(),
    )


def replication_of_jobs(statuses: Sequence[JobStatus], primary: str) -> ReplicationState:
    """
    Return the state of a secondary datacenter's replication from the datacenter C{primary}, such as working or failing.

    @param statuses: the statuses of the background jobs of the secondary datacenter's leader.
    """
    jobs = [job for job in statuses if job.name == "replication"]
    paused = [job for job in statuses if (job.name, job.subject) == ("replication_source", primary) and job.is_failing]
    failing = paused or [job for job in jobs if job.is_failing]
    last_success = min([job.last_success for job in jobs], default=0)
    state = ReplicationState(state=COPIES, last_success=pack_time(last_success * SECOND) if last_success else None)
    if failing:
        # Only the errors of ACL replication are quoted, since these are public in Consul too.
        errors = [plain_error(job.last_error) for job in failing if job.subject.startswith("ACL ")]
        error = ": ".join([f"it cannot copy {join_names([job.subject for job in failing])}", *errors[:1]])
        error = "it has paused, because it would lose data; the doctor there has the details" if paused else error
        since = pack_time(min(job.failing_since for job in failing) * SECOND)
        return replace(state, state=NOT_COPYING, error=error, since=since)
    if not jobs or any(job.state != OK for job in jobs):
        has_failed = any(job.failures for job in jobs)
        error = "the last attempt has failed, and will be repeated" if has_failed else NO_RESULT
        return replace(state, state=COPYING_UNKNOWN, error=error)
    return state


def other_datacenters(examination: Examination) -> list[DatacenterLink]:
    """
    Return a record of each other datacenter's state, including whether the doctor's test request reached that
    datacenter.
    """
    # The records are from the leader's report, or else from the first report that has any.
    reports = [best_report(examination), *examination.reports]
    report = next((report for report in reports if report.datacenters), reports[0])
    probes = {probe.subject: probe for probe in report.probes if probe.name == DATACENTER}
    return [_with_probe(link, probes.get(link.name, ProbeResult())) for link in report.datacenters]


def _with_probe(link: DatacenterLink, probe: ProbeResult) -> DatacenterLink:
    if probe.state == PROBE_OK:
        return replace(link, state=RESPONDS, round_trip=probe.duration)
    if probe.state != PROBE_FAILED:
        return replace(link, state=NOT_TRIED if link.alive_servers else UNREACHABLE, error=probe.error)
    lacks_leader = str(NoLeader()) in probe.error or 0 < 2 * link.alive_servers <= link.servers
    return replace(link, state=LEADERLESS if lacks_leader else UNREACHABLE, error=probe.error)


def list_datacenters(diagnosis: Diagnosis) -> DatacenterLinks:
    """
    Return the state of each datacenter that a diagnosis covers, beginning with the local datacenter.

    No datacenters are listed if the diagnosis is marked as limited, as when no server could check the caller's ACL
    token.
    """
    examination, summary = diagnosis.examination, diagnosis.summary
    links = DatacenterLinks(datacenter=diagnosis.datacenter, primary=examination.primary, time=diagnosis.time)
    if diagnosis.limited:
        return replace(links, limited=True)
    is_primary = examination.primary == diagnosis.datacenter
    alive = sum(server.status == ALIVE for server in summary.servers)
    replication = replication_of_jobs(best_report(examination).jobs or (), examination.primary)
    local = DatacenterLink(
        name=diagnosis.datacenter,
        local=True,
        primary=examination.primary,
        is_primary=is_primary,
        state=RESPONDS if summary.leader else LEADERLESS if alive else UNREACHABLE,
        servers=sum(server.role != REMOVED for server in summary.servers),
        alive_servers=alive,
        replication=ReplicationState(state=NOTHING_TO_COPY) if is_primary else replication,
    )
    closed = {name for report in examination.reports if report.dial_out for name in report.dial_out.closed}
    listed = [replace(link, dials_out=link.name in closed) for link in (local, *other_datacenters(examination))]
    return replace(links, datacenters=tuple(listed))
