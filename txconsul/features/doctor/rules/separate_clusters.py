"""The rules about servers of one datacenter that belong to different Raft groups."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.server_summary import is_secured
from txconsul.records.operator.doctor import CRITICAL, SERVERS, AgentReport, Examination, Finding
from txconsul.remedies import membership


def check_separate_clusters(examination: Examination) -> Finding | None:
    """
    Return a finding if the servers form separate Raft clusters, which each have a leader and have no voter in common.
    Otherwise return None.

    The advice gives up data only if the servers of several clusters have joined one gossip pool.
    """
    groups: list[list[AgentReport]] = []
    for report in sorted(examination.reports, key=lambda report: report.node):
        if report.address and report.leader and report.voters:
            overlapping = [group for group in groups if any(_share_a_server(report, other) for other in group)]
            groups = [group for group in groups if group not in overlapping]
            groups.append([*[other for group in overlapping for other in group], report])
    if len(groups) < 2:
        return None
    names = sorted([join_names([report.node for report in group]) for group in groups])
    outside = [group for group in groups if not any(report.node in examination.alive_servers for report in group)]
    effect, action = "Client agents may use any of them.", membership.merge_clusters(is_secured=is_secured(examination))
    if len(groups) - len(outside) < 2:
        former = join_names(sorted(report.node for group in outside for report in group))
        effect = f"This agent does not gossip with {former}, and only knows the addresses as those of failed servers."
        action = membership.separate_from_former_servers(is_server=bool(examination.reports[0].address))
    return Finding(
        problem="separate-clusters",
        title="The servers form separate clusters",
        cause=f"The servers form {len(groups)} separate clusters, each with its own leader and data: "
        f"{'; '.join(names)}. {effect}",
        action=action,
        severity=CRITICAL,
        area=SERVERS,
        nodes=tuple(sorted(report.node for group in groups for report in group)),
        breaks=(conditions.COMMITS,),
    )


def check_datacenter_names(examination: Examination, datacenter: str) -> Iterator[Finding]:
    """Yield a finding for each datacenter name that is used by several clusters in the WAN pool."""
    clusters = max((report.same_named for report in examination.reports), key=len)
    for name in sorted({cluster.datacenter for cluster in clusters}):
        if name == datacenter and check_separate_clusters(examination) is not None:
            continue
        servers = sorted(join_names(cluster.servers) for cluster in clusters if cluster.datacenter == name)
        title = f"{len(servers)} clusters have the datacenter name {name}"
        yield Finding(
            problem="shared-datacenter-name",
            title=title,
            cause=f"{title}, each with its own data: {'; '.join(servers)}. Requests from other datacenters for {name} "
            "may read and write any of them.",
            action=membership.rename_datacenter(name),
            severity=CRITICAL,
            area=SERVERS,
            subject=name,
            datacenters=(name,),
            breaks=(conditions.responds(name),),
        )


def _share_a_server(one: AgentReport, other: AgentReport) -> bool:
    """Return whether two servers' Raft groups overlap. Addresses count only if a report has no IDs."""
    if one.group and other.group:
        return not {member.id for member in one.group}.isdisjoint(member.id for member in other.group)
    return not {one.address, *one.voters}.isdisjoint({other.address, *other.voters})
