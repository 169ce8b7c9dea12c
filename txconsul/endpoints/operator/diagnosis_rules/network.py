"""Rules about the connections between agents: failed clients, ports, gossip and encryption."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.endpoints.operator.diagnosis_rules.server_summary import best_report
from txconsul.endpoints.operator.diagnosis_rules.wording import NAMES_MAX, force_leave, join_names, only_name
from txconsul.language.go.time import unpack_time
from txconsul.records.operator.doctor import (
    CRITICAL,
    NODES,
    SERVERS,
    WAN_REMEDIES,
    WARNING,
    AgentReport,
    Examination,
    FailedClient,
    Finding,
)

#: Single packets may get lost.
PINGS_MIN = 3
#: The transports that are known to send gossip by UDP. Older agents name none.
_UDP_TRANSPORTS = ("", "direct", "twisted")


def check_network(examination: Examination) -> Iterator[Finding]:
    """All rules of this module. Servers that do not report have a finding of their own."""
    silent = {server.node for server in examination.silent}
    yield from _check_clients(examination)
    for report in examination.reports:
        yield from _check_ports(report, silent)
        yield from _check_gossip(report, silent)
    yield from _check_wan_encryption(examination)


def check_datacenters(examination: Examination) -> Iterator[Finding]:
    """Report other datacenters that the leader does not reach by WAN gossip."""
    for name in best_report(examination).failed_datacenters:
        commands = ("txconsul members -wan", "txconsul force-leave -wan -prune")
        yield Finding(
            problem="failed-datacenter",
            title=f"Datacenter {name} cannot be reached",
            cause=f"No server of the datacenter {name} answers WAN gossip, so requests for it fail.",
            action=f"Ask an agent of {name} itself, and check the WAN link. If it is gone for good, run at a server "
            f"here {commands[0]}, and {commands[1]} with each of its servers.",
            commands=commands[:1],
            severity=CRITICAL,
            area=SERVERS,
        )


def witnesses_of_clients(examination: Examination) -> list[AgentReport]:
    """The reports whose failed clients count. To an agent that is cut off, all others seem to have failed."""
    best = best_report(examination)
    if not best.address:
        return []
    return [report for report in examination.reports if report.leader or not report.address or not best.leader]


def _check_clients(examination: Examination) -> Iterator[Finding]:
    """One finding for each failed client agent, or one for all if they are many or may not be named."""
    reports = witnesses_of_clients(examination)
    seen = [client for report in reports for client in report.failed_clients]
    earliest = {client.node: client for client in sorted(seen, key=lambda client: -unpack_time(client.failed_at))}
    count = max([len(earliest), *[report.failed_client_count for report in reports]])
    if earliest.pop(examination.reports[0].node, None):  # it has come back a moment ago
        count -= 1
    names = sorted(earliest)
    if count == len(names) <= NAMES_MAX:
        yield from [_failed_client(earliest[name]) for name in names]
        return
    title = "1 client agent has failed" if count == 1 else f"{count} client agents have failed"
    command = "txconsul members -status=failed"
    yield Finding(
        problem="failed-node",
        title=title,
        cause=f"{title}: {join_names(names, count)}." if names else f"{title}. Names need the permission node:read.",
        action=f"Start the agents, or force those to leave that will not come back. This lists them: {command}",
        commands=(command,),
        severity=WARNING,
        area=NODES,
    )


def _failed_client(client: FailedClient) -> Finding:
    command = force_leave(client.node)
    return Finding(
        problem="failed-node",
        title=f"Client agent {client.node} has failed",
        cause=f"Client agent {client.node} does not answer gossip, so its services count as critical.",
        action=f"Check that its agent runs, is not paused, and can be reached. If it will not come back: {command}",
        commands=(command,),
        severity=WARNING,
        area=NODES,
        subject=client.node,
        since=client.failed_at,
    )


def _check_ports(report: AgentReport, silent: set[str]) -> Iterator[Finding]:
    for port in report.closed:
        if port.node not in silent:
            yield Finding(
                problem="closed-port",
                title=f"{report.node} cannot connect to {port.node}",
                cause=f"{report.node} cannot connect to {port.node} at TCP {port.address} ({port.purpose}): "
                f"{port.error}",
                action=f"Allow TCP from {report.node} to {port.address} in firewalls and security groups.",
                severity=WARNING,
                area=SERVERS,
                subject=port.node,
            )


def _check_gossip(report: AgentReport, silent: set[str]) -> Iterator[Finding]:
    names = [node for node, pings in report.unanswered.items() if pings >= PINGS_MIN and node not in silent]
    if not names:
        return
    pings = min(report.unanswered[node] for node in names)
    if report.lan_transport in _UDP_TRANSPORTS:
        problem, blocked, symptom = "blocked-udp", "UDP", "gossip pings got no answer by UDP"
        action = "Allow UDP in both directions at the gossip port (ports.serf_lan, 8301 by default)."
    else:
        problem, blocked = "blocked-gossip", "Gossip"
        symptom = f"pings by the transport {report.lan_transport} got no response"
        action = (
            "Allow this transport's traffic in both directions at the gossip port (ports.serf_lan, 8301 by default), "
            "and look for errors in the logs of both agents."
        )
    yield Finding(
        problem=problem,
        title=f"{blocked} is blocked at {report.node}",
        cause=f"{blocked} is blocked between {report.node} and {join_names(names)}: the last {pings} {symptom}, but "
        "the other side is alive.",
        action=action,
        severity=WARNING,
        area=NODES,
        subject=report.node,
    )


def _check_wan_encryption(examination: Examination) -> Iterator[Finding]:
    """One finding for all servers, since they usually share their configuration."""
    reports = [report for report in examination.reports if report.unencrypted_wan]
    traffic = [name for name in WAN_REMEDIES if any(name in report.unencrypted_wan for report in reports)]
    if traffic:
        names = [report.node for report in reports]
        yield Finding(
            problem="wan-without-tls",
            title="The WAN link has no TLS",
            cause=f"The WAN link of {join_names(names)} has no TLS, so others can read and change its "
            f"{' and '.join(traffic)}.",
            action=" ".join(WAN_REMEDIES[name] for name in traffic),
            severity=WARNING,
            area=SERVERS,
            subject=only_name(names),
        )
