"""
Rules about all members: what client agents report, why some cannot, and their gossip keys.

Agents send only codes, names and figures. All words and commands are from here.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.certificates import check_certificates
from txconsul.features.doctor.rules.early_certificates import OF_AGENTS, early_certificate, is_early
from txconsul.features.doctor.rules.network import witnesses_of_clients
from txconsul.features.doctor.rules.server_summary import is_secured
from txconsul.features.doctor.rules.warnings import WARNINGS, warning_finding
from txconsul.features.doctor.rules.wording import format_size
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.metrics.jobs import KINDS
from txconsul.records.operator import client_problems as codes
from txconsul.records.operator.client_problems import FIGURE_MAX, GROUP_NAMES_MAX, ClientProblem, ProblemGroup
from txconsul.records.operator.doctor import (
    AGENT_CERTIFICATE,
    AUTHORITY,
    CERTIFICATES,
    CRITICAL,
    ISSUED_CERTIFICATE,
    LISTENER_AUTHORITY,
    NODES,
    WARNING,
    AgentReport,
    CertificateSummary,
    Examination,
    Finding,
)
from txconsul.records.operator.entrances import FAILING_REQUESTS, FAILURE_KINDS
from txconsul.records.operator.jobs import AGENT
from txconsul.remedies import gossip_keys, invitations, membership, tokens

#: The purposes of a client agent's certificates, by their names in reports.
CERTIFICATE_NAMES = {
    "agent": AGENT_CERTIFICATE,
    "authority": AUTHORITY,
    **{protocol.lower(): f"{protocol} certificate" for protocol in ("HTTPS", "gRPC")},
    **{f"{protocol.lower()}-authority": LISTENER_AUTHORITY.format(protocol) for protocol in ("HTTPS", "gRPC")},
}
_OF_CERTIFICATES = (codes.EXPIRING_CERTIFICATE, codes.EXPIRED_CERTIFICATE, codes.EARLY_CERTIFICATE)
_RENEW = (
    "The agent renews it by itself. Check its clock, and read in its log why the renewal fails. In a secured cluster, "
    "it may need a new invitation."
)

#: For the codes whose words have no figure: title, cause and action. The first two get the names of the agents.
_WORDS = {
    codes.HANGING_DISK: (
        "The disk of {} hangs",
        "The data directory of {} does not respond. New registrations and tokens cannot be stored.",
        "Repair the disk, or restart the machine.",
    ),
    codes.REFUSED_CERTIFICATE: (
        "TLS fails between {} and the servers",
        "The servers refuse the certificate of {}, or theirs is refused there. Changes of services and checks do not "
        "reach the catalog.",
        "Check the clock there, and that the certificate is valid and from the servers' CA. Correct cert_file "
        "or ca_file in tls.internal_rpc, and reload the agent.",
    ),
    codes.UNREACHABLE_SERVERS: (
        "No server can be reached from {}",
        "Gossip works at {}, but no server responds to its calls. Changes of services and checks do not reach the "
        "catalog.",
        "Allow TCP from there to the servers' RPC port (8300 by default), and compare tls.internal_rpc with theirs.",
    ),
    codes.UNSYNCED_NODE: (
        "The writes of {} do not reach the catalog",
        "Gossip works at {}, but the leader has accepted no network coordinate from there for a long time. Changes of "
        "services and checks may not reach the catalog either.",
        "Such an agent runs Consul, so read its log. Check that its agent token has node:write, "
        "that its certificate is valid, and that it reaches the servers' RPC port. If you have just set "
        "disable_coordinates there, this ends with the next leader.",
    ),
    codes.WRONG_GOSSIP_KEY: (
        "The gossip key of {} is wrong",
        "The agent runs at {}, but with another gossip key than the other members. So it counts as failed.",
        gossip_keys.correct_gossip_key(),
    ),
    codes.SECOND_FOUNDER: (
        "{} has founded a second cluster",
        "{} is the only member of its own secured cluster, and tries to join agents of another one. A server that "
        "starts with -secure and no invitation founds a new cluster, and two such clusters never merge.",
        f"If it is to stay apart, correct its retry_join. {invitations.join_as_second_founder()}",
    ),
    codes.WRONG_ADDRESS: (
        "The advertised address of {} is wrong",
        "{} reaches other members, but cannot be reached at the address that it advertises, not even by itself. So "
        "its gossip pings get no response, and the others take it for failed.",
        "Correct advertise_addr there, and restart the agent. If txconsul members shows the right address, forward "
        "and allow TCP and UDP from it to the agent's gossip port (8301 by default).",
    ),
}
#: The condition that each of them breaks at its agent, unless that is C{registers}.
_BROKEN = {
    codes.HANGING_DISK: conditions.disk,
    codes.REFUSED_CERTIFICATE: conditions.reachable,
    codes.WRONG_GOSSIP_KEY: conditions.reachable,
    codes.SECOND_FOUNDER: conditions.reachable,
    codes.WRONG_ADDRESS: conditions.reachable,
}


def is_known_problem(problem: ClientProblem) -> bool:
    """
    Return whether a problem that a client agent has reported is valid, which means that an agent of this release could
    have sent it.

    Servers accept only valid problems, so that a client agent cannot cause an unlimited number of findings.
    """
    if problem.code in _OF_CERTIFICATES:
        return problem.name in CERTIFICATE_NAMES and 0 <= problem.figure <= FIGURE_MAX
    if problem.code == FAILING_REQUESTS:
        return problem.name in FAILURE_KINDS and 0 <= problem.figure <= 100
    if problem.code == codes.FAILING_JOB:
        return problem.name in KINDS
    if problem.code == codes.UNAPPLIED_SETTINGS:  # all names share one finding
        return True
    if problem.code in (codes.CLOCK_SKEW, codes.FULL_DISK, codes.HANGING_DISK, *WARNINGS):
        return not problem.name
    return problem.code in codes.OF_SERVICES


def worst_figure(code: str, one: int, other: int) -> int:
    """
    Return the worse of two measurements, C{one} and C{other}, of the problem C{code}.

    For a wrong clock, the value that is further from zero is worse. For any other problem the smaller value is worse,
    such as less free disk space.
    """
    return max(one, other, key=abs) if code == codes.CLOCK_SKEW else min(one, other)


def with_member_findings(findings: Sequence[Finding], examination: Examination, datacenter: str) -> list[Finding]:
    """
    Return C{findings}, plus one new finding for each kind of problem that gossip members have.

    If C{findings} already covers the same kind of problem, the two findings may be linked as cause and consequence.
    """
    own_report, result, added = examination.reports[0], list(findings), list[Finding]()
    for group in merge_groups(examination):
        if group.code == FAILING_REQUESTS:  # it has a rule of its own
            continue
        new = _to_finding(group, own_report.time, datacenter, is_secured(examination))
        if group.code in (codes.REFUSED_CERTIFICATE, codes.UNREACHABLE_SERVERS):  # the servers may be at fault
            servers = [report.node for report in examination.reports if report.address]
            links = [conditions.link(new.subject, server) for server in servers]
            new = replace(new, needs=(*new.needs, *map(conditions.reachable, servers), *links))
        kind = f"kind {group.code} {group.name}"
        for index, old in enumerate(findings):
            if not _is_same_kind(old, new):
                continue
            if old.nodes != (own_report.node,) or own_report.address:
                # The new finding is a consequence of a finding about a job or a certificate of servers.
                if old.job or old.area == CERTIFICATES:
                    result[index] = replace(result[index], breaks=(*result[index].breaks, kind))
                    new = replace(new, needs=(*new.needs, kind))
            elif group.count == 1 and group.nodes in ((), (own_report.node,)):
                break
            else:
                # The old finding is only about the client agent that was asked. It becomes a part of the new one.
                result[index] = replace(result[index], needs=(*result[index].needs, kind))
                new = replace(new, breaks=(*new.breaks, kind))
        else:
            added.append(new)
    # A refused certificate and a failed member explain each other, and the first is taken for the cause.
    refusals = [finding for finding in added if finding.problem == codes.REFUSED_CERTIFICATE]
    obstacles = [finding for report in examination.reports for finding in check_obstacle(report)]
    return [*refusals, *result, *[finding for finding in added if finding not in refusals], *obstacles]


def _is_same_kind(one: Finding, other: Finding) -> bool:
    if other.problem == codes.REFUSED_TOKEN:
        return conditions.token(one.subject) in one.needs
    if (one.problem, one.job) != (other.problem, other.job):
        return False
    return one.problem not in _OF_CERTIFICATES or one.title == other.title


def check_obstacle(report: AgentReport) -> Iterator[Finding]:
    """Yield a finding if an agent's report says why the servers do not accept the agent, such as a wrong gossip key."""
    if report.obstacle in _WORDS:
        group = ProblemGroup(code=report.obstacle, nodes=(report.node,), count=1)
        yield _to_finding(group, report.time, "", report.is_secured)


def check_cut_off_agent(report: AgentReport) -> Iterator[Finding]:
    """
    Yield the findings that explain why an agent cannot reach the servers: certificates that have expired or are not
    valid yet, and a wrong gossip key or address. Only the agent's own report is needed.
    """
    for life in report.certificates:
        if life.name in (AGENT_CERTIFICATE, AUTHORITY, ISSUED_CERTIFICATE) and life.ends * SECOND <= report.time:
            ends = pack_time(life.ends * SECOND)
            expired = CertificateSummary(name=life.name, nodes=(report.node,), ends=ends, expiring=True)
            for finding in check_certificates([expired], report.time):
                blocking = replace(finding, breaks=(conditions.reachable(report.node),))
                yield replace(blocking, action=_RENEW, commands=()) if life.name == ISSUED_CERTIFICATE else blocking
        elif life.name in OF_AGENTS and is_early(life.begins, report.time / SECOND):
            yield early_certificate(life.name, (report.node,), life.begins - report.time // SECOND)
    yield from check_obstacle(report)


def merge_groups(examination: Examination) -> list[ProblemGroup]:
    """
    Combine what all servers have reported about gossip members' problems, and return one group of affected members for
    each kind of problem.

    A group is left out if all its members have already reported that problem to the doctor themselves.
    """
    merged: dict[tuple[str, str], ProblemGroup] = {}
    self_reported = {(report.obstacle, report.node) for report in examination.reports}
    for report in witnesses_of_clients(examination):
        for group in report.members.groups if report.members else ():
            if group.count == len(group.nodes) and all((group.code, node) in self_reported for node in group.nodes):
                continue
            # The lists overlap, since client agents report to every server. Only a server that has just started lacks
            # some reports.
            earlier = merged.get((group.code, group.name), group)
            nodes = sorted({*group.nodes, *earlier.nodes})
            merged[group.code, group.name] = replace(
                group,
                nodes=tuple(nodes[:GROUP_NAMES_MAX]),
                count=max(group.count, earlier.count, len(nodes)),
                services=tuple(sorted({*group.services, *earlier.services})[:GROUP_NAMES_MAX]),
                addresses=tuple(sorted({*group.addresses, *earlier.addresses})[:GROUP_NAMES_MAX]),
                settings=tuple(sorted({*group.settings, *earlier.settings})[:GROUP_NAMES_MAX]),
                figure=worst_figure(group.code, group.figure, earlier.figure),
                since=min(group.since or earlier.since, earlier.since or group.since),
            )
    return list(merged.values())


def _to_finding(group: ProblemGroup, now: int, datacenter: str, secured: bool) -> Finding:
    """
    Return the finding for a group of members that have the same problem.

    @param now: in nanoseconds since 1970.
    """
    only = group.nodes[0] if group.count == len(group.nodes) == 1 else ""
    counted = "1 agent" if group.count == 1 else f"{group.count} agents"
    names = join_names(group.nodes, group.count) if group.nodes else f"{counted} (names need node:read)"
    if group.code in _OF_CERTIFICATES:
        finding = _certificate(group, names, now)
    elif group.code in (*codes.OF_SERVICES, codes.REFUSED_TOKEN):
        finding = _token(group, only or counted, names, only, datacenter, secured)
    elif group.code == codes.FAILING_JOB:
        finding = _job(group, only or counted, names)
    elif group.code in WARNINGS:
        finding = warning_finding(group.code, only or counted, names, group.nodes, group.settings)
    else:
        finding = _other(group, only or counted, names, secured)
    return replace(
        finding,
        problem=finding.problem or group.code,
        severity=finding.severity or WARNING,
        area=finding.area or NODES,
        subject=only,
        nodes=group.nodes,
        since=finding.since or (pack_time(group.since * SECOND) if group.since else None),
        # The fault of one agent does not explain the problem of the others.
        needs=(*finding.needs, *(_needs(group, only) if only else ())),
    )


def _needs(group: ProblemGroup, node: str) -> tuple[str, ...]:
    if group.code == codes.REFUSED_TOKEN:  # the agent's own report has the error
        return (conditions.token(node),)
    if group.code == codes.FAILING_JOB:
        return conditions.reachable(node), conditions.registers(node), conditions.disk(node), conditions.clock(node)
    if group.code in (codes.REFUSED_CERTIFICATE, codes.UNREACHABLE_SERVERS):
        return conditions.reachable(node), conditions.clock(node)
    return ()


def _certificate(group: ProblemGroup, names: str, now: int) -> Finding:
    purpose, ends = CERTIFICATE_NAMES.get(group.name, "certificate"), pack_time(group.figure * SECOND)
    if group.code == codes.EARLY_CERTIFICATE:
        return early_certificate(purpose, (names,), group.figure - now // SECOND)
    [finding] = check_certificates([CertificateSummary(name=purpose, nodes=(names,), ends=ends, expiring=True)], now)
    earliest_note = " That is the earliest end." if group.count > 1 else ""
    breaks = tuple(map(conditions.reachable, group.nodes)) if finding.breaks else ()
    return replace(finding, cause=finding.cause + earliest_note, breaks=breaks)


def _token(group: ProblemGroup, who: str, names: str, only: str, datacenter: str, secured: bool) -> Finding:
    if group.code == codes.REFUSED_TOKEN:
        action, commands = tokens.give_agent_token(only, datacenter, is_secured=secured)
        finding = Finding(
            title=f"The agent token of {who} is refused",
            cause=f"The agent token of {names} does not exist, or lacks node:write. Changes of services and checks may "
            "not reach the catalog, and other problems are not reported.",
            action=action,
            commands=commands,
            breaks=tuple(map(conditions.token, group.nodes)),
        )
    else:
        fault = "does not exist" if group.code == codes.UNKNOWN_TOKEN else "lacks a permission"
        what = join_names(group.services) or "a service or check"
        action, commands = tokens.give_registration_token(only, datacenter, may_be_of_node=True)
        finding = Finding(
            problem=codes.MISSING_PERMISSION,
            title=f"The token of a service or check at {who} {fault}",
            cause=f"The catalog does not get the registration or the checks of {what} from {names}: the token {fault}.",
            action=action,
            commands=commands,
        )
    return replace(
        finding, breaks=(*finding.breaks, *map(conditions.registers, group.nodes)), needs=(conditions.PRIMARY,)
    )


def _job(group: ProblemGroup, who: str, names: str) -> Finding:
    kind = KINDS.get(group.name)
    title = "Something that this release does not know" if kind is None else kind.title
    advice = "" if kind is None else f"{kind.action} "
    is_renewal = kind is not None and kind.area == CERTIFICATES
    needs = () if kind is None or kind.area == AGENT else (conditions.COMMITS,)
    return Finding(
        title=f"{title} is failing at {who}",
        cause=f"{title} is failing at {names}.",
        action=f"{advice}The doctor of such an agent, and its log, have the error.",
        severity=CRITICAL if is_renewal else WARNING,
        area=CERTIFICATES if is_renewal else NODES,
        job=group.name,
        breaks=tuple(map(conditions.registers, group.nodes)) if group.name == "anti_entropy" else (),
        needs=(*needs, conditions.SIGNING) if is_renewal else needs,
    )


def _other(group: ProblemGroup, who: str, names: str, secured: bool) -> Finding:
    several = group.count > 1
    if group.code == codes.CLOCK_SKEW:
        direction = "ahead of" if group.figure > 0 else "behind"
        return Finding(
            title=f"The clock of {who} differs",
            cause=f"The clock of {names} is {'up to ' if several else ''}{abs(group.figure) / 1000:.1f} s {direction} "
            "those of the servers.",
            action="Synchronize the clocks with NTP. Certificates and logins depend on them.",
            breaks=tuple(map(conditions.clock, group.nodes)),
        )
    if group.code == codes.FULL_DISK:
        state = "nearly full" if group.figure > 0 else "full"
        left = f": {'as little as ' if several else ''}{format_size(group.figure)} are free" if group.figure > 0 else ""
        return Finding(
            title=f"The disk of {who} is {state}",
            cause=f"The disk of {names} is {state}{left}.",
            action="Make space on the disk of the data directory. No restart is needed.",
            breaks=tuple(map(conditions.disk, group.nodes)),
        )
    if group.code == codes.DUPLICATE_AGENT:
        where = f", at {join_names(group.addresses)}" if group.addresses else ""
        return Finding(
            title=f"More than one agent runs as {who}",
            cause=f"More than one agent runs as {names}{where}. A data directory may have been copied, as with the "
            "image of a machine. Such agents can remove each other's services and checks from the catalog.",
            action=membership.replace_copied_agent(is_secured=secured),
            breaks=tuple(map(conditions.registers, group.nodes)),
        )
    if group.code == codes.MISSING_GOSSIP_KEY:
        return _missing_key(group, who, names)
    title, cause, action = _WORDS.get(group.code, ("A problem at {}", "A newer server reports {}.", "Ask that server."))
    return Finding(
        title=title.format(who),
        cause=cause.format(names),
        action=action,
        area=CERTIFICATES if group.code == codes.REFUSED_CERTIFICATE else NODES,
        breaks=tuple(map(_BROKEN.get(group.code, conditions.registers), group.nodes)),
        needs=(conditions.COMMITS, conditions.PRIMARY) if group.code == codes.UNSYNCED_NODE else (),
    )


def _missing_key(group: ProblemGroup, who: str, names: str) -> Finding:
    title = f"A gossip key is missing at {who}"
    if group.name.endswith(codes.FETCHED_KEYS):
        return Finding(
            title=title,
            cause=f"The present keys of the {group.name.removesuffix(codes.FETCHED_KEYS)} pool have not arrived at "
            f"{names}. An agent without them is cut off when a rotation goes on.",
            action="Agents fetch the keys from the servers. Check that each of these reaches a server's port, and that "
            "its disk has space. Its own doctor names the error.",
            needs=(conditions.COMMITS, conditions.reachable(who), conditions.registers(who), conditions.disk(who)),
        )
    action, commands = gossip_keys.spread_gossip_key()
    return Finding(
        title=title,
        cause=f"A gossip key that other members of the {group.name} pool have is missing at {names} "
        f"({group.count} of {group.figure} members). Using that key would cut them off.",
        action=action,
        commands=commands,
    )


def checked_members(examination: Examination) -> Iterator[str]:
    """
    Yield phrases that tell the operator what the doctor has checked about gossip members: the problems that client
    agents report, and the gossip keys.
    """
    known = [report.members for report in witnesses_of_clients(examination) if report.members]
    if count := max([members.reporting for members in known], default=0):
        yield f"problems that {count} client {'agent reports' if count == 1 else 'agents report'}"
    if any(members.keys_compared for members in known):
        yield "gossip keys of all members"


def unchecked_members(examination: Examination) -> Iterator[str]:
    """
    Yield phrases that tell the operator which problems and gossip keys of members the doctor could not check, and why.
    """
    witnesses = witnesses_of_clients(examination)
    known = [report.members for report in witnesses if report.members]
    if witnesses and not known:
        yield "problems and gossip keys of client agents: no server takes their reports"
    if count := max([members.not_reporting for members in known], default=0):
        yield f"problems of {count} client agent{'' if count == 1 else 's'} of Consul"
    if any(members.encrypted for members in known) and not any(members.keys_compared for members in known):
        yield "gossip keys: no leader has compared them yet"
