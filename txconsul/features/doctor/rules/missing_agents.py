"""Rules about the agents and datacenters that have not been seen since a start or a restore."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from txconsul.api.methods.operator.datacenter_links import best_report, other_datacenters
from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.server_summary import is_secured
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.operator.client_problems import AWAITED_AGENT, MISSING_AGENT, ProblemGroup
from txconsul.records.operator.doctor import NODES, WARNING, Examination, Finding
from txconsul.remedies import membership

_SINCE = "since a start of the servers, a restore, or an admission"


def _groups(examination: Examination, code: str) -> Iterator[ProblemGroup]:
    """Yield the leader's groups of unseen agents with C{code}, except failed agents, which have their own finding."""
    failed = {client.node for report in examination.reports for client in report.failed_clients}
    failed |= {lost.node for report in examination.reports for lost in report.lost_servers if not lost.dismissed}
    for group in best_report(examination).unseen:
        nodes = tuple(node for node in group.nodes if node not in failed)
        if group.code == code and (count := group.count - len(group.nodes) + len(nodes)):
            yield replace(group, nodes=nodes, count=count)


def _counted(group: ProblemGroup) -> str:
    return "1 agent" if group.count == 1 else f"{group.count} agents"


def _names(group: ProblemGroup) -> str:
    return join_names(group.nodes, group.count) if group.nodes else f"{_counted(group)} (names need node:read)"


def not_seen(examination: Examination) -> Iterator[str]:
    """
    Yield phrases for the doctor's output that name agents and datacenters which should be in gossip, but have not
    appeared there yet.

    This happens after the servers have started, after a snapshot was restored, or after an admission to a secured
    cluster. Until they appear, the doctor cannot tell that this datacenter is healthy.
    """
    for group in _groups(examination, AWAITED_AGENT):
        yield f"{_names(group)}: not seen {_SINCE}"
    if names := [link.name for link in other_datacenters(examination) if not link.servers]:
        yield f"{'datacenter' if len(names) == 1 else 'datacenters'} {join_names(names)}: not seen {_SINCE}"


def check_missing_agents(examination: Examination) -> Iterator[Finding]:
    """
    Yield a finding that lists the agents which should be in the gossip pool, but for which the leader has waited too
    long.

    The leader waits for agents after the servers have started, after a snapshot was restored, and after it has admitted
    an agent to a secured cluster.
    """
    for group in _groups(examination, MISSING_AGENT):
        only = group.nodes[0] if group.count == len(group.nodes) == 1 else ""
        action, commands = membership.find_missing_agent(only or "NAME", is_secured=is_secured(examination))
        yield Finding(
            problem=MISSING_AGENT,
            title=f"Agent {only} is missing"
            if only
            else f"{_counted(group)} {'is' if group.count == 1 else 'are'} missing",
            cause=f"The leader has not seen {_names(group)} {_SINCE}. The catalog does not keep the services of such "
            "an agent.",
            action=action,
            commands=commands,
            severity=WARNING,
            area=NODES,
            subject=only,
            since=pack_time(group.since * SECOND),
            nodes=group.nodes,
            breaks=tuple(map(conditions.reachable, group.nodes)),
            needs=(conditions.reachable(only),) if only else (),
        )
