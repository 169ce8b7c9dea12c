"""Rules about links that work in part: they lose packets, drop the large ones, or make calls wait."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.wording import is_timeout, only_name
from txconsul.language.duration import SECOND
from txconsul.records.operator.doctor import CRITICAL, SERVERS, WARNING, Examination, Finding, NodeLink
from txconsul.records.operator.link_measurements import ARRIVES, DROPPED, UNDECIDED, LinkMeasurement
from txconsul.records.operator.probes import DATACENTER, PROBE_UNKNOWN, READ, TOKENS, ProbeResult

PACKET_LOSS, LARGE_PACKETS, SLOW_LINK = "packet-loss", "large-packets-dropped", "slow-link"
#: A call that waits for so many nanoseconds explains the timeouts on its link.
SLOW_CALL = SECOND

#: For each problem: the beginning of its title, its evidence, and what to do.
_WORDS = {
    LARGE_PACKETS: (
        "Large packets are dropped",
        "small packets get a response, but a large message got none on three new connections",
        "Compare the MTU of both machines with that of each tunnel and router between them. Lower it, clamp TCP's MSS, "
        "or let the firewalls pass ICMP's 'fragmentation needed' and 'packet too big'.",
    ),
    PACKET_LOSS: (
        "Packets are lost",
        "{link.lost} of {link.pings} pings got no response",
        "Check whether the link is overloaded, and look for errors and drops at the interfaces, switches and tunnels "
        "on the way.",
    ),
    SLOW_LINK: (
        "Calls are slow",
        "the server runs and accepts connections, but a call got no response in time",
        "Ask again: a large transfer may fill the link. If this stays, look for large requests with txconsul top, and "
        "check the link's bandwidth, and whether a firewall forgets connections.",
    ),
}


class _BadLink(NamedTuple):
    """A link with a problem, and the agent that has measured it."""

    problem: str
    source: str
    link: LinkMeasurement


def _problem_of(link: LinkMeasurement, is_slow: bool) -> str:
    """Return a link's problem, or "". Packet loss ranks first, since it also delays large messages and calls."""
    if link.round_trip and link.is_lossy:
        return PACKET_LOSS
    if not link.responds:
        return ""
    if link.large_message == DROPPED:
        return LARGE_PACKETS
    return SLOW_LINK if is_slow else ""


def _has_timed_out(probe: ProbeResult, link: LinkMeasurement) -> bool:
    """Return whether a probe that only reads got no response from the datacenter at the end of a link."""
    return probe.name in (READ, DATACENTER, TOKENS) and probe.subject == link.datacenter and is_timeout(probe.error)


def _bad_links(examination: Examination) -> Iterator[_BadLink]:
    silent = {one.node for one in examination.silent if is_timeout(one.error)}
    timed_out = {one.node for one in examination.reports if is_timeout(one.error)}
    for report in examination.reports:
        for link in report.links:
            asked_node = link.node if report is examination.reports[0] and not link.datacenter else None
            has_timeout = asked_node in timed_out or any(_has_timed_out(probe, link) for probe in report.probes)
            if problem := _problem_of(link, asked_node in silent or (has_timeout and link.call_time >= SLOW_CALL)):
                yield _BadLink(problem, report.node, link)


def behind_bad_links(examination: Examination) -> set[str]:
    """Return the servers of this datacenter that run, but whose link to the asked agent has a problem."""
    own = examination.reports[0].node
    return {bad.link.node for bad in _bad_links(examination) if bad.source == own and not bad.link.datacenter}


def without_slow_probes(examination: Examination) -> Examination:
    """Return an examination in which the reads that have timed out on a slow link are unknown, and not failed."""
    slow_links = [bad for bad in _bad_links(examination) if bad.problem == SLOW_LINK]

    def judge(probe: ProbeResult, node: str) -> ProbeResult:
        is_slow = any(bad.source == node and _has_timed_out(probe, bad.link) for bad in slow_links)
        return replace(probe, state=PROBE_UNKNOWN, since=None) if is_slow else probe

    reports = [
        replace(one, probes=tuple([judge(probe, one.node) for probe in one.probes])) for one in examination.reports
    ]
    return replace(examination, reports=tuple(reports))


def check_measurements(examination: Examination) -> Iterator[Finding]:
    """Yield one finding for all links with the same problem to the same datacenter, since they often share a path."""
    groups: dict[tuple[str, str], list[_BadLink]] = {}
    for bad in _bad_links(examination):
        groups.setdefault((bad.problem, bad.link.datacenter), []).append(bad)
    for (problem, datacenter), bad_links in sorted(groups.items()):
        pairs = [(bad.source, _target(bad.link)) for bad in bad_links]
        common = sorted(set(pairs[0]).intersection(*pairs))
        ends = sorted({end for pair in pairs for end in pair})
        between = (
            f"{common[0]} and {join_names([end for end in ends if end != common[0]])}" if common else join_names(ends)
        )
        nodes = sorted({bad.source for bad in bad_links}) if datacenter else common or ends
        broken = (conditions.responds(datacenter),) if datacenter else tuple([conditions.link(*pair) for pair in pairs])
        yield replace(
            _finding(bad_links[0], between, "From {} to {}".format(*pairs[0])),
            subject=only_name(nodes),
            nodes=tuple(nodes),
            links=() if datacenter else tuple([NodeLink(source=source, target=target) for source, target in pairs]),
            datacenters=(datacenter,) if datacenter else (),
            breaks=broken,
            needs=broken if problem == SLOW_LINK else (),
        )


def check_without_names(links: Sequence[LinkMeasurement]) -> Iterator[Finding]:
    """Yield a finding without names for each link that explains why a server has not responded in time."""
    for link in links:
        if problem := _problem_of(link, is_slow=link.call_time >= SLOW_CALL):
            yield _finding(_BadLink(problem, "", link), "this agent and a server", "As measured here")


def _finding(bad: _BadLink, between: str, where: str) -> Finding:
    start, evidence, action = _WORDS[bad.problem]
    title, link = f"{start} between {between}", bad.link
    round_trip = f" A round trip takes {_milliseconds(link.round_trip)}." if link.round_trip else ""
    return Finding(
        problem=bad.problem,
        title=title,
        cause=f"{title}. {where}, {evidence.format(link=link)}.{round_trip}",
        action=action,
        severity=CRITICAL if bad.problem == LARGE_PACKETS else WARNING,
        area=SERVERS,
    )


def _target(link: LinkMeasurement) -> str:
    return f"{link.node}.{link.datacenter}" if link.datacenter else link.node


def _milliseconds(nanoseconds: int) -> str:
    return f"{max(1, round(1000 * nanoseconds / SECOND))} ms"


def _responding(examination: Examination) -> list[LinkMeasurement]:
    return [link for report in examination.reports for link in report.links if link.responds]


def checked_links(examination: Examination) -> Iterator[str]:
    """Yield a phrase about the measured links, for the list of what the doctor has checked."""
    if links := [link for link in _responding(examination) if link.large_message != UNDECIDED]:
        longest = max(link.round_trip or link.call_time for link in links)
        yield f"links to {join_names(sorted({*map(_target, links)}))}: round trips of up to {_milliseconds(longest)}"


def undecided_links(examination: Examination) -> Iterator[str]:
    """Yield a phrase about the links whose first measurement has not ended."""
    links = [link for link in _responding(examination) if link.unfinished and link.large_message == UNDECIDED]
    if links:
        yield f"links to {join_names(sorted({*map(_target, links)}))}: they are still being measured; ask again in 10 s"


def unchecked_links(examination: Examination) -> Iterator[str]:
    """Yield phrases about what cannot be measured on some links, each with the reason."""
    links = [link for link in _responding(examination) if not link.unfinished]
    if names := sorted({_target(link) for link in links if link.lost == link.pings}):
        yield f"packet loss to {join_names(names)}: this needs gossip by UDP"
    if names := sorted({_target(link) for link in links if link.large_message == ARRIVES}):
        yield f"large packets from {join_names(names)}: Consul does not send them back"
