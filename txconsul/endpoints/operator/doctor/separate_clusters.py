"""The rule about servers of one datacenter that belong to different Raft groups."""

from __future__ import annotations

from txconsul.endpoints.operator.doctor import conditions
from txconsul.endpoints.operator.doctor.wording import join_names
from txconsul.records.operator.doctor import CRITICAL, SERVERS, AgentReport, Examination, Finding

#: The advice of the doctor, and of the log.
WAY_OUT = (
    "Choose the cluster whose data you keep. Stop the servers of the other one, move their data directories away, and "
    "start them with --retry-join for a remaining server, without --bootstrap and --bootstrap-expect. See 'Two "
    "clusters in one datacenter' in the documentation on troubleshooting."
)


def check_separate_clusters(examination: Examination) -> Finding | None:
    """
    Return a finding if the servers form separate Raft clusters, which each have a leader and have no voter in common.
    Otherwise return None.
    """
    groups: list[list[AgentReport]] = []
    for report in sorted(examination.reports, key=lambda report: report.node):
        if report.address and report.leader and report.voters:
            related = [group for group in groups if any(_share_a_server(report, other) for other in group)]
            groups = [group for group in groups if group not in related]
            groups.append([*[other for group in related for other in group], report])
    if len(groups) < 2:
        return None
    names = sorted([join_names([report.node for report in group]) for group in groups])
    return Finding(
        problem="separate-clusters",
        title="The servers form separate clusters",
        cause=f"The servers form {len(groups)} separate clusters, each with its own leader and data: "
        f"{'; '.join(names)}. Client agents may use any of them.",
        action=WAY_OUT,
        severity=CRITICAL,
        area=SERVERS,
        nodes=tuple(sorted(report.node for group in groups for report in group)),
        breaks=(conditions.COMMITS,),
    )


def _share_a_server(one: AgentReport, other: AgentReport) -> bool:
    """Return whether two servers' Raft groups overlap. Addresses count only if a report has no IDs."""
    if one.group and other.group:
        return not {member.id for member in one.group}.isdisjoint(member.id for member in other.group)
    return not {one.address, *one.voters}.isdisjoint({other.address, *other.voters})
