"""Rules about single agents: their disks, clocks, tokens and releases."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.basics.wording import join_names, plain_error
from txconsul.errors import is_acl_not_found
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.wording import NODES_MAX, format_age, format_size, only_name
from txconsul.language.duration import SECOND
from txconsul.records.operator.doctor import (
    AGENT,
    CRITICAL,
    MESH,
    NEWER_SETTINGS,
    SERVERS,
    WARNING,
    AgentReport,
    Examination,
    Finding,
)
from txconsul.remedies import tokens
from txconsul.serf.server_members import OLDEST_RELEASE

#: A healthy disk syncs in a few milliseconds, a busy hard disk in some ten.
SLOW_SYNC = SECOND // 10
#: So many syncs are enough to judge a disk.
SYNCS_MIN = 3
#: Clocks that are synchronized by NTP differ by milliseconds.
CLOCK_MAX = 2 * SECOND
#: From this difference on, a new certificate may not be valid yet.
CLOCK_HARMFUL = 60 * SECOND
#: A disk is nearly full if less than this share and less than this number of bytes is free.
FREE_SHARE, FREE_BYTES = 0.05, 1 << 30
#: These jobs fail as a whole if the agent's token does not exist.
_WITH_AGENT_TOKEN = ("anti_entropy", "coordinates_send")


def check_agents(examination: Examination, datacenter: str) -> Iterator[Finding]:
    """
    Yield the doctor's findings about individual agents.

    The rules look for a wrong clock, an incomplete report to the doctor, a full or slow disk, and a refused token. They
    also find agents that run on unconfirmed data from their disks, and agents that are too old.
    """
    yield from _check_clocks(examination)
    for report in examination.reports:
        yield from _check_report(report, examination.reports[0].node)
    for rule in (_check_disk_space, _check_disk_speed, check_stored_data):
        for report in examination.reports:
            yield from rule(report)
    for report in examination.reports:
        yield from _check_permissions(report, datacenter)
    yield from _check_releases(examination)
    yield from _check_ignored_settings(examination)


def _area(report: AgentReport) -> str:
    return SERVERS if report.address else AGENT


def check_stored_data(report: AgentReport) -> Iterator[Finding]:
    """
    Yield a warning if a client agent runs on data that it stored before its last start, and that no server has
    confirmed.
    """
    if report.stored_items:
        name = report.node or "This agent"
        age, left = report.stored_age // SECOND, max(report.stored_max_age - report.stored_age, 0) // SECOND
        yield Finding(
            problem="stored-data",
            title=f"{name} runs on stored data",
            cause=f"{name} uses stored certificates, permissions or responses that no server has confirmed"
            f" ({report.stored_items} in all). Its last contact with a server was {format_age(age)} ago. Without"
            f" another, it deletes them in {format_age(left)}.",
            action="Start the servers, or repair the connection to them and to the datacenters of upstreams. The agent"
            " then updates its data by itself.",
            severity=WARNING,
            area=AGENT,
            subject=report.node,
        )


def _check_clocks(examination: Examination) -> Iterator[Finding]:
    """Report clocks that differ too much from the median."""
    clocks = examination.clocks
    if not clocks:
        return
    median = sorted(clocks.values())[(len(clocks) - 1) // 2]
    reference = next(node for node, ahead in clocks.items() if ahead == median)
    for report in examination.reports:
        ahead = clocks.get(report.node, median) - median
        if abs(ahead) > CLOCK_MAX:
            direction = "ahead of" if ahead > 0 else "behind"
            yield Finding(
                problem="clock-skew",
                title=f"The clock of {report.node} differs",
                cause=f"The clock of {report.node} is {abs(ahead) / SECOND:.1f} s {direction} that of {reference}.",
                action="Synchronize the clocks of both machines with NTP. Certificates and logins depend on them.",
                severity=WARNING,
                area=_area(report),
                subject=report.node,
                nodes=(report.node,),
                breaks=(conditions.clock(report.node),) if abs(ahead) > CLOCK_HARMFUL else (),
            )


def _check_report(report: AgentReport, asked: str) -> Iterator[Finding]:
    """
    Report a server that has a leader, but gave no full report. A server without a leader cannot check the token, and
    has another finding.
    """
    if report.error and report.leader:
        yield Finding(
            problem="unexamined-server",
            title=f"Server {report.node} could not be examined",
            cause=f"Server {report.node} runs and has a leader, but does not report its state: {report.error}.",
            action=f"Ask again: a server that has just started must catch up first. If this stays, read the log of "
            f"{report.node}, and compare its acl settings with those of the other agents.",
            severity=WARNING,
            area=SERVERS,
            subject=report.node,
            nodes=(report.node,),
            needs=(*conditions.working([report.node]), conditions.link(asked, report.node), conditions.PRIMARY),
        )


def is_nearly_full(free: int, total: int) -> bool:
    """
    Return whether a disk's free space is below both L{FREE_BYTES} and the share L{FREE_SHARE} of its size.

    @param free, total: the free space and the size in bytes; both 0 if they are not known.
    """
    return free < min(FREE_BYTES, total * FREE_SHARE)


def _check_disk_space(report: AgentReport) -> Iterator[Finding]:
    free, total = report.disk_free, report.disk_total
    if not report.disk_full and not is_nearly_full(free, total):
        return
    title = f"The disk of {report.node} is {'full' if report.disk_full else 'nearly full'}"
    refused = " its last write to the Raft log was refused." if report.disk_full else ""
    left = f" {format_size(free)} of {format_size(total)} are free." if total else ""
    yield Finding(
        problem="full-disk",
        title=title,
        cause=f"{title}:{refused}{left}",
        action=f"Make space on the disk of {report.node}: it lacks bytes or inodes. No restart is needed.",
        severity=CRITICAL if report.disk_full else WARNING,
        area=_area(report),
        subject=report.node,
        nodes=(report.node,),
        breaks=(conditions.disk(report.node),) if report.disk_full or not free else (),
    )


def _check_disk_speed(report: AgentReport) -> Iterator[Finding]:
    if report.syncs >= SYNCS_MIN and report.sync_time > SLOW_SYNC:
        title = f"The disk of {report.node} is slow"
        yield Finding(
            problem="slow-disk",
            title=title,
            cause=f"{title}: half of the last {report.syncs} syncs of the Raft log took "
            f"{_format_milliseconds(report.sync_time)} or more. Less than {_format_milliseconds(SLOW_SYNC)} is usual.",
            action="Move data_dir to a faster disk, or stop what else uses this disk.",
            severity=WARNING,
            area=SERVERS,
            subject=report.node,
            nodes=(report.node,),
            breaks=(conditions.disk(report.node),),
            needs=(conditions.disk(report.node),),
        )


def _format_milliseconds(nanoseconds: int) -> str:
    return f"{nanoseconds * 1000 // SECOND} ms"


def _check_permissions(report: AgentReport, datacenter: str) -> Iterator[Finding]:
    """
    Report the writes to the catalog that were refused for their token. The advice differs, because the node is written
    with the agent's token, and each service and check with its own.
    """
    refused = dict(report.refused)
    for job in report.jobs or ():
        if job.name in _WITH_AGENT_TOKEN and job.is_failing and is_acl_not_found(job.last_error):
            refused.setdefault(f"node={report.node}", job.last_error)
    node_subjects = [subject for subject in refused if subject.startswith("node=")]
    for subjects in (node_subjects, [subject for subject in refused if subject not in node_subjects]):
        if not subjects:
            continue
        error = plain_error(refused[subjects[0]])
        token = [conditions.token(report.node)] if subjects is node_subjects else []
        more = f" {len(subjects) - 1} more were refused." if len(subjects) > 1 else ""
        if subjects is node_subjects:
            title = f"The token of {report.node}"
            has_token = not is_acl_not_found(error) and not error.partition(": ")[2].startswith("anonymous token")
            steps = tokens.give_agent_token(report.node, datacenter, is_secured=report.is_secured, has_token=has_token)
        else:
            title = f"The token of a service or check at {report.node}"
            has_check = any(subject.startswith("check=") for subject in subjects)
            steps = tokens.give_registration_token(report.node, datacenter, may_be_of_node=has_check)
        yield Finding(
            problem="missing-permission",
            title=f"{title} {'does not exist' if is_acl_not_found(error) else 'lacks a permission'}",
            cause=f"{report.node} may not write {subjects[0]} to the catalog: {error}.{more}",
            action=steps.text,
            commands=steps.commands,
            severity=WARNING,
            area=_area(report),
            subject=report.node,
            nodes=(report.node,),
            breaks=(conditions.registers(report.node), *token),
            needs=(conditions.PRIMARY, *token),
        )


def _check_releases(examination: Examination) -> Iterator[Finding]:
    if names := tuple(sorted(examination.old_agents)):
        oldest = ".".join(map(str, OLDEST_RELEASE))
        releases = [f"{name} ({examination.old_agents[name]})" for name in names]
        yield Finding(
            problem="old-release",
            title="Some agents are too old for this cluster",
            cause=f"Only txconsul {oldest} and later can share a cluster with this release. Features that need all"
            f" servers may be refused, and these agents are not examined fully: {join_names(releases)}.",
            action=f"Upgrade them to txconsul {oldest} or later, one server at a time.",
            severity=WARNING,
            area=AGENT,
            subject=only_name(names),
            nodes=names[:NODES_MAX],
        )


def _check_ignored_settings(examination: Examination) -> Iterator[Finding]:
    for feature, agents in examination.ignoring_agents.items():
        yield Finding(
            problem="ignored-mesh-setting",
            title=f"Some proxies do not get {feature}",
            cause=f"Config entries ask for {feature}, which the proxies of {join_names(agents)} do not get: "
            "these agents run Consul."
            + (
                " An API gateway there with TLS, SDS or Invert keeps its ports closed."
                if feature == NEWER_SETTINGS
                else ""
            ),
            action="Replace these agents with this release of txconsul, or remove the setting.",
            severity=WARNING,
            area=MESH,
            subject=only_name(agents),
            nodes=agents[:NODES_MAX],
        )
