"""Rules about the Raft group: its quorum and leader, and servers that are missing."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.basics.wording import join_names
from txconsul.errors import is_tls_error
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.links import explained_silence
from txconsul.features.doctor.rules.measured_links import behind_bad_links
from txconsul.features.doctor.rules.separate_clusters import check_separate_clusters
from txconsul.features.doctor.rules.server_summary import failure_tolerance, is_secured, lags, voters_of
from txconsul.features.doctor.rules.warnings import WARNINGS
from txconsul.features.doctor.rules.wording import only_name
from txconsul.language.go.time import unpack_time
from txconsul.records.operator.client_problems import OUTSIDE_GROUP
from txconsul.records.operator.doctor import (
    ALIVE,
    CRITICAL,
    FAILED,
    LEADER,
    NON_VOTER,
    PORTS_TRIED,
    READ_REPLICA,
    REMOVED,
    SERVERS,
    STANDBY,
    WARNING,
    AgentReport,
    Examination,
    Finding,
    NodeLink,
    ServerSummary,
)
from txconsul.remedies import membership

_LIST_PEERS = "txconsul operator raft list-peers"
_IF_IT_RUNS = "If it runs, ask its own doctor, and check its advertise_addr."
START_SERVERS = (
    "Start the servers. If they run, check the network to them, and retry_join. A server that twist has started alone"
    " needs --bind ADDRESS, or other machines cannot reach it."
)
START_MISSING_SERVERS = membership.regain_quorum()


def check_servers(examination: Examination, servers: Sequence[ServerSummary]) -> Iterator[Finding]:
    """
    Yield the findings about the Raft group: separate clusters, a lost quorum or leader, servers that are down, removed
    or behind, a group of only two voters, and problems of read replicas.
    """
    separate = check_separate_clusters(examination)
    if separate is not None:  # the other rules are about one Raft group
        yield separate
        return
    outage = _check_quorum(examination, servers)
    if outage is not None:
        yield outage
    severity = WARNING if failure_tolerance(servers) else CRITICAL
    replicas = {lost.node for report in examination.reports for lost in report.lost_servers if lost.read_replica}
    if outage is None or outage.problem not in ("lost-quorum", "no-servers"):  # these name the silent servers
        explained = explained_silence(examination)
        for server in servers:
            if server.status != ALIVE and server.role != REMOVED and server.name not in explained:
                yield _server_down(examination, server, WARNING if server.role == READ_REPLICA else severity)
    removed = [server for server in servers if server.role == REMOVED]
    for server in removed:
        if server.name in replicas:
            yield _removed_server(examination, server, "Read replica", 0, WARNING)
        else:
            voters = len(voters_of(servers)) if outage is None else 0
            yield _removed_server(examination, server, "Server", voters, severity)
    if all(server.name in replicas for server in removed):
        yield from _check_two_voters(examination, servers)
    yield from _check_gossip(examination, servers)
    yield from _check_followers(examination, servers)
    yield from _check_read_replicas(examination)


def _describe(server: ServerSummary) -> str:
    return server.name if server.name == server.address else f"{server.name} ({server.address})"


def _time_of_failure(servers: Sequence[ServerSummary], count: int) -> bytes | None:
    """When so many of these servers had failed; None if that is not known."""
    times = sorted([server.failed_at for server in servers if server.failed_at], key=unpack_time)
    return times[count - 1] if 0 < count <= len(times) else None


def _check_quorum(examination: Examination, servers: Sequence[ServerSummary]) -> Finding | None:
    best, voters = best_report(examination), voters_of(servers)
    if not best.address:
        if behind_bad_links(examination):  # a server runs, and nothing is known of the quorum
            return None
        tried = [f"{silent.node} ({silent.address}): {silent.error}" for silent in examination.silent]
        return Finding(
            problem="no-servers",
            title="No server responds",
            cause=f"{examination.reports[0].node} reaches no server"
            + (f": {join_names(tried)}" if tried else ", and knows none."),
            action=START_SERVERS,
            severity=CRITICAL,
            area=SERVERS,
            since=_time_of_failure(servers, len(servers)),
            **_without(examination, [silent.node for silent in examination.silent]),
        )
    if not voters:
        return Finding(
            problem="no-cluster",
            title="The servers have not formed a cluster",
            cause=f"The servers have not formed a cluster: {best.node} knows no voting server.",
            action=WARNINGS[OUTSIDE_GROUP].action
            if OUTSIDE_GROUP in best.warnings and not is_secured(examination)
            else membership.form_cluster(is_secured=is_secured(examination)),
            severity=CRITICAL,
            area=SERVERS,
            breaks=(conditions.COMMITS,),
            needs=conditions.connected([server.name for server in servers]),
        )
    if best.leader:
        return None
    missing = [server for server in voters if server.status != ALIVE]
    needed, alive = len(voters) // 2 + 1, len(voters) - len(missing)
    if alive < needed:
        blocked = _with_blocked_port(examination.reports[0], missing)
        return Finding(
            problem="lost-quorum",
            title="The quorum is lost",
            cause=f"The quorum is lost: {alive} of {len(voters)} voting servers answer, and {needed} are needed. "
            f"No answer from {join_names([_describe(server) for server in missing])}."
            + (blocked and f" The gossip port is open, but the RPC port is blocked: {blocked}."),
            action=(blocked and f"Allow TCP to {blocked} in firewalls and security groups. ") + START_MISSING_SERVERS,
            severity=CRITICAL,
            area=SERVERS,
            since=_time_of_failure(missing, len(voters) - needed + 1),
            **_without(examination, [server.name for server in missing]),
        )
    return Finding(
        problem="no-leader",
        title="There is no leader",
        cause=f"There is no leader, although {alive} of {len(voters)} voting servers answer.",
        action="Wait for the election, which takes some seconds. If there is still no leader, look for other findings "
        "here, and for errors in the servers' logs.",
        severity=CRITICAL,
        area=SERVERS,
        breaks=(conditions.COMMITS,),
        needs=conditions.working([server.name for server in voters]),
    )


def _with_blocked_port(report: AgentReport, servers: Sequence[ServerSummary]) -> str:
    """Return the addresses of the servers that accept gossip, but no connection for RPC."""
    closed = [port.node for port in report.closed]
    only = {port.address for port in report.closed if closed.count(port.node) == 1 and not is_tls_error(port.error)}
    return ", ".join([server.address for server in servers if server.address in only])


def _without(examination: Examination, missing: Sequence[str]) -> dict[str, Any]:
    """Return the fields of an outage of these servers. If no other agent responds, the local one may be cut off."""
    local_node = examination.reports[0].node
    unreachable = tuple(map(conditions.reachable, [*missing, local_node] if len(examination.reports) == 1 else missing))
    return {
        "nodes": tuple(missing),
        "links": tuple([NodeLink(source=local_node, target=name) for name in missing]),
        "breaks": (conditions.COMMITS, *unreachable),
        "needs": (*unreachable, *[conditions.link(local_node, name) for name in missing]),
    }


def _is_unknown_to_leader(server: ServerSummary, examination: Examination) -> bool:
    """Return whether there is a leader that has the server neither in its Raft group nor among its failed servers."""
    best = best_report(examination)
    known_ids = [member.id for member in best.group] + [lost.id for lost in best.lost_servers]
    return bool(best.group) and best.leader == best.address and server.id not in known_ids


def _server_down(examination: Examination, server: ServerSummary, severity: str) -> Finding:
    """Return the finding for a server that does not report, whichever of its ports are closed."""
    local, name = examination.reports[0], server.name
    closed_ports = [port for port in local.closed if port.node == name]
    error = next((silent.error for silent in examination.silent if silent.node == name), "")
    title, start = f"Server {name} does not respond", f"Server {_describe(server)}"
    commands: tuple[str, ...] = ()
    needs = [conditions.reachable(name), conditions.disk(name), conditions.cpu(name)]
    if not error:
        needs.append(conditions.reachable(local.node))  # the asked agent may be the one without gossip
        cause = f"{start} is in the Raft group, but not a member of the gossip pool."
        action, commands = membership.remove_peer(server.address, is_secured=is_secured(examination))
    elif server.status == FAILED:
        title, cause = f"Server {name} has failed", f"{start} has failed: {error}"
        if not local.address and _is_unknown_to_leader(server, examination):
            action, commands = membership.remove_former_server(name, local.node, is_secured=is_secured(examination))
        else:
            commands = (membership.removal_command(name, is_secured=is_secured(examination)),)
            action = f"Start {name}. {_IF_IT_RUNS} If it will not come back: {commands[0]}"
    elif len(closed_ports) == PORTS_TRIED:
        cause = f"{start} does not answer {local.node} at any port: {error}"
        action = f"Start {name}. {_IF_IT_RUNS} Allow TCP from {local.node} to it in firewalls and security groups."
    else:
        cause = f"{start} does not answer {local.node}: {error}"
        action = (
            f"Check that {name} runs, and is not paused or overloaded. If so, allow TCP from {local.node} to "
            f"{server.address} in firewalls and security groups."
        )
    return Finding(
        problem="server-down",
        title=title,
        cause=cause,
        action=action,
        commands=commands,
        severity=severity,
        area=SERVERS,
        subject=name,
        since=server.failed_at,
        nodes=(name,),
        links=() if server.status == FAILED else (NodeLink(source=local.node, target=name),),
        breaks=(conditions.reachable(name),),
        needs=tuple(needs),
    )


def _removed_server(examination: Examination, server: ServerSummary, kind: str, voters: int, severity: str) -> Finding:
    """
    Return the finding for a server that has failed and was removed.

    @param voters: how many voting servers remain; 0 if that does not matter, or an outage's finding counts them.
    """
    secured = is_secured(examination)
    command = membership.removal_command(server.name, is_secured=secured)
    cause = f"{kind} {server.name} has failed and was removed. Its address was {server.address}."
    if voters:
        cause += " 1 voting server remains" if voters == 1 else f" {voters} voting servers remain"
        cause += "; the next failure would cause an outage." if severity == CRITICAL else "."
    return Finding(
        problem="removed-server",
        title=f"{kind} {server.name} has failed and was removed",
        cause=cause,
        action=f"Start {server.name}, or another one in its place. {membership.add_server(is_secured=secured)} "
        f"If it is no longer needed: {command}",
        commands=(command,),
        severity=severity,
        area=SERVERS,
        subject=server.name,
        since=server.failed_at,
        nodes=(server.name,),
        breaks=(conditions.reachable(server.name),),
        needs=(conditions.reachable(server.name),),
    )


def _check_gossip(examination: Examination, servers: Sequence[ServerSummary]) -> Iterator[Finding]:
    """Report the servers that follow the leader, but have failed in gossip. Autopilot does not remove them."""
    best = best_report(examination)
    failed = {lost.node for lost in best.lost_servers if not lost.dismissed and not lost.removed_at}
    for name in [server.name for server in servers if server.healthy and server.name in failed]:
        yield Finding(
            problem="failed-node",
            title=f"Server {name} has failed in gossip",
            cause=f"Server {name} runs and has a leader, but gossip fails between it and {best.node}.",
            action="Allow TCP and UDP between the gossip ports (8301 by default), and compare the gossip keys.",
            severity=WARNING,
            area=SERVERS,
            subject=name,
            nodes=(name,),
            breaks=(conditions.follows(name),),
            needs=conditions.connected([name, best.node]),
        )


def _check_two_voters(examination: Examination, servers: Sequence[ServerSummary]) -> Iterator[Finding]:
    """Warn of exactly two voters, since neither may fail. One voter is a choice; two are left by a failure."""
    voters = voters_of(servers)
    waiting = [server.name for server in servers if server.role in (NON_VOTER, STANDBY)]
    if len(voters) == 2 and best_report(examination).leader:
        yield Finding(
            problem="two-voters",
            title="Only 2 servers have a vote",
            cause=f"There are only 2 voting servers, {join_names([_describe(server) for server in voters])}: without "
            "one of them, there is no leader." + (f" Still without a vote: {join_names(waiting)}." if waiting else ""),
            action="Start a third server, and restart none before it has a vote. This takes about 10 s, as "
            f"{_LIST_PEERS} shows. {membership.add_server(is_secured=is_secured(examination))}",
            commands=(_LIST_PEERS,),
            severity=WARNING,
            area=SERVERS,
            nodes=tuple(waiting),
            needs=tuple(map(conditions.follows, waiting)),
        )


def _check_followers(examination: Examination, servers: Sequence[ServerSummary]) -> Iterator[Finding]:
    """Report servers that know no leader although there is one, or that do not keep up with it."""
    best = best_report(examination)
    leaders = [server.name for server in servers if server.role == LEADER]
    for report in examination.reports:
        needs = (*conditions.connected([report.node, *leaders]), conditions.disk(report.node))
        if report.address and best.leader and not report.leader:
            yield Finding(
                problem="no-leader",
                title=f"Server {report.node} has no leader",
                cause=f"{report.node} hears nothing from the leader, which is {best.leader} according to {best.node}.",
                action=f"Look for lines about Raft in the logs of {report.node} and of the leader.",
                severity=WARNING,
                area=SERVERS,
                subject=report.node,
                nodes=(report.node,),
                breaks=(conditions.follows(report.node),),
                needs=needs,
            )
        elif lags(report, best):
            yield Finding(
                problem="lagging-server",
                title=f"Server {report.node} is behind the leader",
                cause=f"The Raft log of {report.node} is {best.last_index - report.last_index} entries behind that of "
                f"the leader, {best.node}.",
                action=f"A new server needs time to catch up. Otherwise look at the disk and load of {report.node}.",
                severity=WARNING,
                area=SERVERS,
                subject=report.node,
                nodes=(report.node,),
                breaks=(conditions.follows(report.node),),
                needs=needs,
            )


def _check_read_replicas(examination: Examination) -> Iterator[Finding]:
    """Yield findings if older servers do not support the read replicas, or a read replica still has a vote."""
    replicas = [report for report in examination.reports if report.read_replica and report.address]
    if examination.older_servers and (replicas or examination.waiting_replicas):
        older = join_names(examination.older_servers)
        cause = f"These servers do not support read replicas: {older}."
        if examination.waiting_replicas:
            cause += f" So {join_names(examination.waiting_replicas)} cannot join."
        if replicas:
            names = join_names([report.node for report in replicas])
            cause += f" While one of them leads, {names} will forward reads to it."
        yield Finding(
            problem="replica-unsupported",
            title="Older servers do not support read replicas",
            cause=cause,
            action=f"Upgrade or remove {older}, one at a time. {membership.remove_running_server()}.",
            severity=WARNING,
            area=SERVERS,
            subject=only_name(examination.older_servers),
            nodes=examination.older_servers,
        )
    for report in replicas:
        if report.address in report.voters:
            yield Finding(
                problem="voting-replica",
                title=f"Read replica {report.node} has a vote",
                cause=f"{report.node} is configured as a read replica, but still has a vote.",
                action="The leader takes it within about 10 s, if a healthy majority and min_quorum voters remain. "
                "Otherwise start another voting server.",
                severity=WARNING,
                area=SERVERS,
                subject=report.node,
                nodes=(report.node,),
            )
