"""Rules about failed client agents, failed datacenters, and the encryption of the WAN link."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.basics.wording import NAMES_MAX, join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.server_summary import is_secured, responding_datacenters
from txconsul.features.doctor.rules.wording import only_name
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator.doctor import (
    CRITICAL,
    NODES,
    SERVERS,
    WAN_CALLS,
    WAN_GOSSIP,
    WARNING,
    AgentReport,
    Examination,
    FailedClient,
    Finding,
)
from txconsul.remedies.datacenters import WAN_COMMANDS, remove_failed_datacenter
from txconsul.remedies.membership import removal_command
from txconsul.remedies.settings import encrypt_wan_link


def check_network(examination: Examination) -> Iterator[Finding]:
    """
    Yield the findings about failed client agents, gossip members that were not admitted, and a WAN link without TLS.
    """
    yield from _check_clients(examination)
    for report in examination.reports:
        yield from _check_admission(report)
    yield from _check_wan_encryption(examination)


def check_datacenters(examination: Examination) -> Iterator[Finding]:
    """Yield a finding for each other datacenter that the leader does not reach by WAN gossip."""
    report = best_report(examination)
    for name in report.failed_datacenters:
        failed_at = report.datacenters_failed_at.get(name)
        works = name in responding_datacenters(report)  # after a restart, gossip notices the servers later than RPC
        effect = "but requests for it work, as just after its restart" if works else "so requests for it fail"
        yield Finding(
            problem="failed-datacenter",
            title=f"Datacenter {name} {'does not answer WAN gossip' if works else 'cannot be reached'}",
            cause=f"No server of the datacenter {name} answers WAN gossip, {effect}.",
            action=remove_failed_datacenter(name),
            commands=WAN_COMMANDS,
            severity=WARNING if works else CRITICAL,
            area=SERVERS,
            since=pack_time(failed_at * SECOND) if failed_at else None,
            datacenters=(name,),
            breaks=(conditions.responds(name),),
            needs=(conditions.responds(name),),
        )


def witnesses_of_clients(examination: Examination) -> list[AgentReport]:
    """
    Return those of the agents' reports to the doctor that are reliable about which client agents have failed.

    Reports from agents that are cut off from the cluster are left out. If no server has sent a report, the list is
    empty.
    """
    best = best_report(examination)
    if not best.address:
        return []
    # To an agent that is cut off, all other members seem to have failed.
    reports = [report for report in examination.reports if not report.obstacle]
    return [report for report in reports if report.leader or not report.address or not best.leader]


def _check_clients(examination: Examination) -> Iterator[Finding]:
    """Yield a finding for each failed client agent, or one for all if they are many or may not be named."""
    reports = witnesses_of_clients(examination)
    seen = [client for report in reports for client in report.failed_clients]
    first_failures = {client.node: client for client in sorted(seen, key=lambda client: -unpack_time(client.failed_at))}
    count = max([len(first_failures), *[report.failed_client_count for report in reports]])
    # The agent that runs the doctor has just recovered, unless the leader still lists it as failed.
    own = examination.reports[0].node
    if own in first_failures and all(client.node != own for client in best_report(examination).failed_clients):
        del first_failures[own]
        count -= 1
    names = sorted(first_failures)
    observers = (conditions.reachable(reports[0].node),) if len(reports) == 1 else ()
    secured = is_secured(examination)
    if count == len(names) <= NAMES_MAX:
        yield from [_failed_client(first_failures[name], observers, secured) for name in names]
        return
    title = "1 client agent has failed" if count == 1 else f"{count} client agents have failed"
    command, removal = "txconsul members -status=failed", removal_command(is_secured=secured)
    yield Finding(
        problem="failed-node",
        title=title,
        cause=f"{title}: {join_names(names, count)}." if names else f"{title}. Names need the permission node:read.",
        action=f"Start the agents. This lists them: {command}. For each that will not come back: {removal}",
        commands=(command, removal),
        severity=WARNING,
        area=NODES,
        since=min([client.failed_at for client in first_failures.values()], key=unpack_time, default=None),
        nodes=tuple(names),
        breaks=tuple(map(conditions.reachable, names)),
        needs=observers,
    )


def _failed_client(client: FailedClient, observers: tuple[str, ...], secured: bool) -> Finding:
    """
    Return the finding for one failed client agent.

    @param observers: what must hold so that the failure is not only the view of an agent that is cut off.
    """
    command = removal_command(client.node, is_secured=secured)
    where = f" at {client.address}, which it advertises (advertise_addr)" if client.address else ""
    return Finding(
        problem="failed-node",
        title=f"Client agent {client.node} has failed",
        cause=f"Client agent {client.node} does not answer gossip, so its services count as critical.",
        action=f"Check that its agent runs, is not paused, and can be reached{where}. If it runs, ask its own doctor. "
        f"If it will not come back: {command}",
        commands=(command,),
        severity=WARNING,
        area=NODES,
        subject=client.node,
        since=client.failed_at,
        nodes=(client.node,),
        breaks=(conditions.reachable(client.node),),
        needs=(conditions.reachable(client.node), *observers),
    )


def _check_admission(report: AgentReport) -> Iterator[Finding]:
    if names := sorted(report.unadmitted):
        command = "txconsul operator rotate-gossip-key"
        yield Finding(
            problem="unadmitted-member",
            title="An agent that is not admitted has the gossip key",
            cause="These members of the gossip pool were removed or never invited, or have another node ID or role"
            f" than their invitation gave them: {join_names(names, len(names))}. They stay out of the catalog, but can"
            " forge gossip.",
            action=f"Stop these agents. If that is not possible, replace the key: {command}",
            commands=(command,),
            severity=WARNING,
            area=NODES,
            subject=only_name(names),
            nodes=tuple(names),
        )


def _check_wan_encryption(examination: Examination) -> Iterator[Finding]:
    """Yield one finding for all servers whose WAN link has no TLS, since they usually share their configuration."""
    reports = [report for report in examination.reports if report.unencrypted_wan]
    traffic = [name for name in (WAN_CALLS, WAN_GOSSIP) if any(name in report.unencrypted_wan for report in reports)]
    if traffic:
        names = [report.node for report in reports]
        yield Finding(
            problem="wan-without-tls",
            title="The WAN link has no TLS",
            cause=f"The WAN link of {join_names(names)} has no TLS, so others can read and change its "
            f"{' and '.join(traffic)}.",
            action=encrypt_wan_link(traffic),
            severity=WARNING,
            area=SERVERS,
            subject=only_name(names),
            nodes=tuple(names),
        )
