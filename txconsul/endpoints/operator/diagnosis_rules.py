"""
The rules of C{txconsul operator doctor}: from what agents report to what is wrong.

Each rule is a pure function. A rule says nothing about a healthy datacenter.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from txconsul.language.duration import SECOND
from txconsul.records.operator.doctor import MESH_ROOT, PORTS_TRIED, WAN_REMEDIES, AgentReport, Examination, Finding

#: A healthy disk syncs in a few milliseconds, a busy hard disk in some ten.
SLOW_SYNC = SECOND // 10
#: So many syncs are enough to judge a disk.
SYNCS_MIN = 3
#: Clocks that are synchronized by NTP differ by milliseconds.
CLOCK_MAX = 2 * SECOND
#: Single packets may get lost.
PINGS_MIN = 3
#: A disk is nearly full if less than this share and less than this number of bytes is free.
FREE_SHARE, FREE_BYTES = 0.05, 1 << 30
_DAY = 86400
#: A certificate should be replaced this long before its end, or in the last part of its life if that is shorter.
RENEW_SECONDS, RENEW_SHARE = 28 * _DAY, 0.4
#: The transports that are known to send gossip by UDP. Older agents name none.
_UDP_TRANSPORTS = ("", "direct", "twisted")
#: The most names in one sentence.
_NAMES_MAX = 5


def diagnose(examination: Examination) -> list[Finding]:
    """The problems that the agents' reports show, the most urgent first; empty if there are none."""
    findings = [*_check_quorum(examination), *_check_two_voters(examination), *_check_leader_known(examination)]
    if all(
        finding.problem not in ("lost-quorum", "no-servers") for finding in findings
    ):  # these name the silent servers
        findings += _check_silent_servers(examination)
    findings += _check_read_replicas(examination)
    findings += _check_clocks(examination)
    for rule in (
        _check_disk_space,
        _check_disk_speed,
        _check_ports,
        _check_gossip,
        _check_certificates,
        _check_permissions,
    ):
        for report in examination.reports:
            findings += rule(report, examination)
    findings += _check_wan_encryption(examination)
    findings += _check_ignored_settings(examination)
    return findings


def _check_quorum(examination: Examination) -> Iterator[Finding]:
    reports = examination.reports
    servers = [report for report in reports if report.address]
    voters = max((report.voters for report in servers), key=len, default=())
    names = {silent.address: silent.node for silent in examination.silent}
    missing = [address for address in voters if address not in {server.address for server in servers}]
    missing_names = _join_names(
        [f"{names[address]} ({address})" if address in names else address for address in missing]
    )
    if not servers:
        tried = [f"{silent.node} ({silent.address}): {silent.error}" for silent in examination.silent]
        cause = f"{reports[0].node} reaches no server" + (f": {_join_names(tried)}" if tried else ", and knows none.")
        yield Finding(problem="no-servers", cause=cause, action="Start the servers, and check retry_join.")
    elif not voters:
        yield Finding(
            problem="no-cluster",
            cause=f"The servers have not formed a cluster: {servers[0].node} knows no voting server.",
            action="Start as many servers as bootstrap_expect says, and check retry_join.",
        )
    elif not any(server.leader for server in servers):
        needed, alive = len(voters) // 2 + 1, len(voters) - len(missing)
        if alive < needed:
            yield Finding(
                problem="lost-quorum",
                cause=f"The quorum is lost: {alive} of {len(voters)} voting servers answer, and {needed} are needed. "
                f"No answer from {missing_names}.",
                action="Start the missing servers. If their data is lost, see 'Most servers are lost' in the "
                "documentation.",
            )
        else:
            yield Finding(
                problem="no-leader",
                cause=f"There is no leader, although {alive} of {len(voters)} voting servers answer.",
                action="Wait for the election, which takes some seconds. If there is still no leader, look for "
                "other findings here, and for errors in the servers' logs.",
            )


def _check_two_voters(examination: Examination) -> Iterator[Finding]:
    """Report a group of two voters: it cannot lose one. A single voter is a choice; two are left by a failure."""
    report = max(examination.reports, key=lambda report: len(report.voters))
    if len(report.voters) == 2 and report.leader:
        yield Finding(
            problem="two-voters",
            cause=f"There are only 2 voting servers, {_join_names(list(report.voters))}: without one of them, there is "
            "no leader.",
            action="Start a third server, and restart none before it has a vote. This takes about 10 s, as txconsul "
            "operator raft list-peers shows.",
        )


def _check_leader_known(examination: Examination) -> Iterator[Finding]:
    """Report servers that know no leader, although there is one."""
    servers = [report for report in examination.reports if report.address]
    witness = next((server for server in servers if server.leader), None)
    for server in servers:
        if witness is not None and not server.leader:
            yield Finding(
                problem="no-leader",
                cause=f"{server.node} hears nothing from the leader, which is {witness.leader} according to "
                f"{witness.node}.",
                action=f"Look for lines about Raft in the logs of {server.node} and of the leader.",
            )


def _check_silent_servers(examination: Examination) -> Iterator[Finding]:
    """Report servers that do not respond. If only one port is closed, L{_check_ports} reports it."""
    local = examination.reports[0]
    unreachable = _unreachable_servers(examination)
    for silent in examination.silent:
        server, start = f"Server {silent.node} ({silent.address})", f"Start {silent.node}"
        if not silent.alive:
            cause = f"{server} has failed: {silent.error}"
            action = f"{start}. If it will not come back: txconsul force-leave {silent.node}"
        elif silent.node in unreachable:
            cause = f"{server} does not answer {local.node} at any port: {silent.error}"
            action = f"{start}. If it runs, allow TCP from {local.node} to it in firewalls and security groups."
        elif all(port.node != silent.node for port in local.closed):
            cause = f"{server} does not report to {local.node}, although its ports are open: {silent.error}"
            action = f"Look at the log and the load of {silent.node}."
        else:
            continue
        yield Finding(problem="server-down", cause=cause, action=action)


def _unreachable_servers(examination: Examination) -> set[str]:
    """Servers that do not report, and whose ports are all closed to the examining agent."""
    closed = Counter(port.node for port in examination.reports[0].closed)
    return {silent.node for silent in examination.silent if closed[silent.node] == PORTS_TRIED}


def _check_read_replicas(examination: Examination) -> Iterator[Finding]:
    """Report read replicas that older servers hinder, and those that still have a vote."""
    replicas = [report for report in examination.reports if report.read_replica and report.address]
    if examination.older_servers and (replicas or examination.waiting_replicas):
        older = _join_names(list(examination.older_servers))
        cause = f"These servers do not support read replicas: {older}."
        if examination.waiting_replicas:
            cause += f" So {_join_names(list(examination.waiting_replicas))} cannot join."
        if replicas:
            names = _join_names([report.node for report in replicas])
            cause += f" While one of them leads, {names} will forward reads to it."
        yield Finding(problem="replica-unsupported", cause=cause, action=f"Upgrade or remove {older}.")
    for report in replicas:
        if report.address in report.voters:
            yield Finding(
                problem="voting-replica",
                cause=f"{report.node} is configured as a read replica, but still has a vote.",
                action="The leader takes it within about 10 s, if a healthy majority and min_quorum voters remain. "
                "Otherwise start another voting server.",
            )


def _check_clocks(examination: Examination) -> Iterator[Finding]:
    """Report clocks that differ too much from the median."""
    clocks = examination.clocks
    if not clocks:
        return
    middle = sorted(clocks.values())[(len(clocks) - 1) // 2]
    reference = next(node for node, ahead in clocks.items() if ahead == middle)
    for node, ahead in clocks.items():
        seconds = abs(ahead - middle) / SECOND
        if abs(ahead - middle) > CLOCK_MAX:
            direction = "ahead of" if ahead > middle else "behind"
            yield Finding(
                problem="clock-skew",
                cause=f"The clock of {node} is {seconds:.1f} s {direction} that of {reference}.",
                action="Synchronize the clocks of both machines with NTP. Certificates and logins depend on them.",
            )


def _check_disk_space(report: AgentReport, examination: Examination) -> Iterator[Finding]:
    free, total = report.disk_free, report.disk_total
    left = f" {_format_size(free)} of {_format_size(total)} are free." if total else ""
    action = f"Make space on the disk of {report.node}. No restart is needed."
    if report.disk_full:
        cause = f"The disk of {report.node} is full: its last write to the Raft log was refused.{left}"
        yield Finding(problem="full-disk", cause=cause, action=action)
    elif total and free < min(FREE_BYTES, total * FREE_SHARE):
        yield Finding(problem="full-disk", cause=f"The disk of {report.node} is nearly full:{left}", action=action)


def _check_disk_speed(report: AgentReport, examination: Examination) -> Iterator[Finding]:
    if report.syncs >= SYNCS_MIN and report.sync_time > SLOW_SYNC:
        yield Finding(
            problem="slow-disk",
            cause=f"The disk of {report.node} is slow: half of the last {report.syncs} syncs of the Raft log took "
            f"{_format_milliseconds(report.sync_time)} or more. Less than {_format_milliseconds(SLOW_SYNC)} is usual.",
            action="Move data_dir to a faster disk, or stop what else uses this disk.",
        )


def _check_ports(report: AgentReport, examination: Examination) -> Iterator[Finding]:
    unreachable = _unreachable_servers(examination)
    for port in [port for port in report.closed if port.node not in unreachable]:
        yield Finding(
            problem="closed-port",
            cause=f"{report.node} cannot connect to {port.node} at TCP {port.address} ({port.purpose}): {port.error}",
            action=f"Allow TCP from {report.node} to {port.address} in firewalls and security groups.",
        )


def _check_gossip(report: AgentReport, examination: Examination) -> Iterator[Finding]:
    names = [node for node, pings in report.unanswered.items() if pings >= PINGS_MIN]
    if not names:
        return
    pings = min(report.unanswered[node] for node in names)
    if report.lan_transport not in _UDP_TRANSPORTS:
        yield Finding(
            problem="blocked-gossip",
            cause=f"Gossip is blocked between {report.node} and {_join_names(names)}: the last {pings} pings by the "
            f"transport {report.lan_transport} got no response, but the other side is alive.",
            action="Allow this transport's traffic in both directions at the gossip port (ports.serf_lan, 8301 by "
            "default), and look for errors in the logs of both agents.",
        )
    else:
        yield Finding(
            problem="blocked-udp",
            cause=f"UDP is blocked between {report.node} and {_join_names(names)}: the last {pings} gossip pings got "
            "no answer by UDP, but the other side is alive.",
            action="Allow UDP in both directions at the gossip port (ports.serf_lan, 8301 by default).",
        )


def _check_wan_encryption(examination: Examination) -> Iterator[Finding]:
    """One finding for all servers, since they usually share their configuration."""
    reports = [report for report in examination.reports if report.unencrypted_wan]
    traffic = [name for name in WAN_REMEDIES if any(name in report.unencrypted_wan for report in reports)]
    if traffic:
        yield Finding(
            problem="wan-without-tls",
            cause=f"The WAN link of {_join_names([report.node for report in reports])} has no TLS, so others can read "
            f"and change its {' and '.join(traffic)}.",
            action=" ".join(WAN_REMEDIES[name] for name in traffic),
        )


def _check_ignored_settings(examination: Examination) -> Iterator[Finding]:
    for feature, agents in examination.ignoring_agents.items():
        yield Finding(
            problem="ignored-mesh-setting",
            cause=f"Config entries ask for {feature}, which the proxies of {_join_names(list(agents))} do not get: "
            "these agents run Consul, or an older release.",
            action="Replace these agents with this release of txconsul, or remove the setting.",
        )


def expires_soon(not_before: float, not_after: float, now: float) -> bool:
    """
    Whether a certificate should be replaced, or has expired. All times are in seconds.

    >>> expires_soon(0, 365 * 86400, 300 * 86400), expires_soon(0, 365 * 86400, 340 * 86400)
    (False, True)
    """
    return not_after - now < min(RENEW_SECONDS, RENEW_SHARE * (not_after - not_before))


def _check_certificates(report: AgentReport, examination: Examination) -> Iterator[Finding]:
    now = (report.time or examination.reports[0].time) // SECOND  # a partial report has no time
    for certificate in report.certificates:
        left = certificate.ends - now
        if not expires_soon(certificate.begins, certificate.ends, now):
            continue
        when = f"expires in {_format_age(left)}" if left > 0 else f"expired {_format_age(-left)} ago"
        yield Finding(
            problem="expiring-certificate",
            cause=f"The {certificate.name} of {report.node} {when}.",
            action="Change the mesh's root certificate: txconsul connect ca set-config"
            if certificate.name == MESH_ROOT
            else "Replace the certificate, and run txconsul reload on this agent.",
        )


def _check_permissions(report: AgentReport, examination: Examination) -> Iterator[Finding]:
    if report.refused:
        subject, message = next(iter(report.refused.items()))
        error = message.removeprefix("rpc error making call: ").rstrip(".")
        more = f" {len(report.refused) - 1} more were refused." if len(report.refused) > 1 else ""
        yield Finding(
            problem="missing-permission",
            cause=f"{report.node} may not write {subject} to the catalog: {error}.{more}",
            action=f"Create a token with txconsul acl token create -node-identity {report.node}:DATACENTER, then run "
            f"on {report.node}: txconsul acl set-agent-token agent SECRET_ID"
            if error.partition(": ")[2].startswith("anonymous token")
            else "Give the agent's token this permission, or the agent another token: txconsul acl set-agent-token",
        )


# ---- formatting ----


def _join_names(names: list[str]) -> str:
    more = len(names) - _NAMES_MAX
    return ", ".join(names[:_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")


def _format_milliseconds(nanoseconds: int) -> str:
    return f"{nanoseconds * 1000 // SECOND} ms"


def _format_size(count: int) -> str:
    return f"{count / (1 << 30):.1f} GiB" if count >= 1 << 30 else f"{count / (1 << 20):.0f} MiB"


def _format_age(seconds: int) -> str:
    for size, unit in ((_DAY, "day"), (3600, "hour"), (60, "minute")):
        if seconds >= size:
            count = seconds // size
            return f"{count} {unit}{'' if count == 1 else 's'}"
    return "less than a minute"
