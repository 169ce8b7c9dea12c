"""Rules about the links between living agents: closed ports, blocked gossip and refused certificates."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from txconsul.basics.wording import join_names
from txconsul.errors import is_tls_error
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.measured_links import behind_bad_links
from txconsul.features.doctor.rules.wording import is_timeout
from txconsul.language.go.time import unpack_time
from txconsul.records.operator.doctor import (
    CERTIFICATES,
    CRITICAL,
    NODES,
    RPC_PURPOSE,
    SERVERS,
    WARNING,
    AgentReport,
    Examination,
    Finding,
    NodeLink,
)

#: Single packets may get lost.
PINGS_MIN = 3
#: The transports that are known to send gossip by UDP. An unknown one is taken for the default.
_UDP_TRANSPORTS = ("", "direct", "twisted")
#: How an error of TLS begins that the other side has sent.
_REMOTE_TLS = "remote error: tls: "
_RELOAD = "txconsul reload"
_GOSSIP_PORT = "the gossip port (ports.serf_lan, 8301 by default)"


class _Fault(NamedTuple):
    """
    What one agent has noticed about its link to another.

    @ivar address: of the port that cannot be connected to; empty for unanswered pings.
    @ivar text: the symptom in words; for TLS, only the error.
    """

    source: AgentReport
    target: str
    address: str
    text: str

    @property
    def ends(self) -> tuple[str, str]:
        """Return the names of the agents at both ends of the link."""
        return self.source.node, self.target


def explained_silence(examination: Examination) -> set[str]:
    """
    Return the names of the servers that are running, but did not respond to the doctor because of a faulty connection.

    A connection counts as faulty if its TLS fails, if its measurement shows a problem, or if other agents reach the
    server while the agent that runs the doctor does not.
    """
    local_report, *others = examination.reports
    explained = {fault.target for fault in _tls_faults(examination) if fault.source is local_report}
    witnesses = [report for report in others if not report.partial]
    for server in examination.silent:
        unanswered = server.alive and local_report.unanswered.get(server.node, 0) >= PINGS_MIN
        if unanswered and any(_reaches(witness, server.node) for witness in witnesses):
            explained.add(server.node)
    return explained | behind_bad_links(examination)


def _reaches(report: AgentReport, node: str) -> bool:
    return node not in report.unanswered and all(port.node != node for port in report.closed)


def check_tls(examination: Examination) -> Iterator[Finding]:
    """
    Yield a finding for each agent whose certificate other agents refuse, or that refuses the certificates of several
    other agents.
    """
    silent = {server.node for server in examination.silent}
    for node, faults in _by_machine(_tls_faults(examination)):
        first, others = faults[0], _other_ends(node, faults)
        own = [fault for fault in faults if _owner(fault) == node]
        if "does not look like a TLS handshake" in first.text and own:
            title, cause = f"{node} does not use TLS", f"{node} does not use TLS, which {join_names(others)} require"
            action, command = f"Set tls.internal_rpc at {node} as at the other agents, and restart it.", ""
        elif own:
            title = f"The certificate of {node} is refused"
            cause, command = f"{title} by {join_names(others)}", _RELOAD
            action = (
                f"Check the clocks, and that ca_file of {others[0]} has the right CA. If so, give {node} a "
                f"valid certificate of that CA, and run there: {command}"
            )
        else:
            title = f"{node} refuses the certificates of other agents"
            cause, command = f"{node} refuses the certificates of {join_names(others)}", _RELOAD
            action = f"Check the clock of {node}. Add their CA to its ca_file, and run there: {command}"
        yield Finding(
            problem="tls-refused",
            title=title,
            cause=f"{cause}: {(own or faults)[0].text}.",
            action=action,
            commands=(command,) if command else (),
            severity=CRITICAL if silent & {node, *others} else WARNING,
            area=CERTIFICATES,
            subject=node,
            nodes=(node,),
            links=_links(faults),
            breaks=(conditions.reachable(node), *[conditions.link(node, other) for other in others]),
            needs=(conditions.reachable(node), *map(conditions.clock, (node, *others))),
        )


def _tls_faults(examination: Examination) -> list[_Fault]:
    own = examination.reports[0]
    errors = [(report, port.node, port.address, port.error) for report in examination.reports for port in report.closed]
    errors += [(own, server.node, server.address, server.error) for server in examination.silent]
    return [_Fault(*error) for error in errors if is_tls_error(error[-1])]


def _owner(fault: _Fault) -> str:
    """The agent whose certificate was refused."""
    return fault.source.node if _REMOTE_TLS in fault.text else fault.target


def check_links(examination: Examination, findings: Iterable[Finding], tolerance: int | None) -> Iterator[Finding]:
    """
    Yield findings about closed ports and blocked gossip between living agents.

    Each faulty link gets a finding, but several faulty links of the same agent share one finding.

    @param findings: what the doctor has found so far. The links of an agent that is already known to be unreachable are
        not reported.
    @param tolerance: how many more voting servers may fail before the quorum is lost.
    """
    broken_conditions = {condition for finding in findings for condition in finding.breaks}
    pinged_links = {
        conditions.link(report.node, link.node)
        for report in examination.reports
        for link in report.links
        if link.round_trip and not link.datacenter
    }
    faults = [
        fault
        for report in examination.reports
        for fault in _network_faults(report, pinged_links)
        if broken_conditions.isdisjoint(conditions.connected(fault.ends))
    ]
    servers = {server.address for server in examination.servers}
    for node, node_faults in _by_machine(faults):
        yield _link_finding(node, node_faults, [fault for fault in node_faults if fault.address in servers], tolerance)


def _network_faults(report: AgentReport, pinged: set[str]) -> Iterator[_Fault]:
    """
    Yield what an agent finds blocked, unless a measurement shows that the responses were only late.

    @param pinged: the conditions of the links on which a measurement got responses to its pings.
    """
    connected = {link.node for link in report.links if link.responds and not link.datacenter}
    for port in report.closed:
        is_slow = port.purpose == RPC_PURPOSE and port.node in connected and is_timeout(port.error)
        if not is_tls_error(port.error) and not is_slow:
            text = f"{report.node} cannot connect to {port.node} at TCP {port.address} ({port.purpose}): {port.error}"
            yield _Fault(report, port.node, port.address, text)
    for node, pings in report.unanswered.items():
        if pings >= PINGS_MIN and conditions.link(report.node, node) not in pinged:
            if report.lan_transport in _UDP_TRANSPORTS:
                text = f"the last {pings} gossip pings got no answer by UDP"
            else:
                text = f"the last {pings} pings by the transport {report.lan_transport} got no response"
            yield _Fault(report, node, "", text)


def _link_finding(node: str, faults: Sequence[_Fault], calls: Sequence[_Fault], tolerance: int | None) -> Finding:
    """
    Return the finding for the faulty links of one agent.

    @param calls: the items of C{faults} that stop RPC and Raft.
    """
    others, ports = _other_ends(node, faults), [fault for fault in faults if fault.address]
    ends = sorted([node, *others]) if len(others) == 1 else [node]
    between = " and ".join(ends) if len(others) == 1 else f"{node} and {join_names(others)}"
    addresses = join_names(sorted({fault.address for fault in ports}))
    if len(ports) == len(faults):
        sources = join_names(sorted({fault.source.node for fault in ports}))
        problem, title = "closed-port", f"Connections between {between} are blocked"
        cause = f"{ports[0].text}." + (f" In all, {len(ports)} connections fail." if len(ports) > 1 else "")
        action = f"Allow TCP from {sources} to {addresses} in firewalls and security groups."
    elif ports:
        problem, title = "cut-link", f"The link between {between} is cut"
        cause = f"{title}: neither connections nor gossip pings get through, although the agents run. {ports[0].text}."
        action = (
            f"Repair the network between {between}. Firewalls and security groups must allow TCP to {addresses}, and "
            f"TCP and UDP in both directions at {_GOSSIP_PORT}."
        )
    else:
        is_udp = faults[0].source.lan_transport in _UDP_TRANSPORTS
        problem = "blocked-udp" if is_udp else "blocked-gossip"
        title = f"{'UDP' if is_udp else 'Gossip'} is blocked between {between}"
        cause = f"{title}: {faults[0].text}, but the other side is alive."
        action = f"Allow {'UDP' if is_udp else 'this transport'} in both directions at {_GOSSIP_PORT}."
        action += " If it is allowed, check advertise_addr of both agents, the route between them, and their logs."
    start_times = [time for fault in faults if (time := fault.source.unanswered_since.get(fault.target))]
    return Finding(
        problem=problem,
        title=title,
        cause=cause,
        action=action,
        severity=CRITICAL if not tolerance and any(fault.source.address for fault in calls) else WARNING,
        area=SERVERS if ports else NODES,
        subject=node,
        since=min(start_times, key=unpack_time, default=None),
        nodes=tuple(ends),
        links=_links(faults),
        breaks=tuple([conditions.link(*fault.ends) for fault in calls]),
    )


def _by_machine(faults: Sequence[_Fault]) -> Iterator[tuple[str, list[_Fault]]]:
    """Group the faults by agent, first the agent with the most faulty links. A lone link goes to its target."""
    while faults:
        pairs = {frozenset(fault.ends) for fault in faults}
        counts = Counter(node for pair in pairs for node in pair)
        node = max([*map(_owner, faults), *[end for fault in faults for end in fault.ends]], key=counts.__getitem__)
        yield node, [fault for fault in faults if node in fault.ends]
        faults = [fault for fault in faults if node not in fault.ends]


def _other_ends(node: str, faults: Iterable[_Fault]) -> list[str]:
    return sorted({end for fault in faults for end in fault.ends} - {node})


def _links(faults: Iterable[_Fault]) -> tuple[NodeLink, ...]:
    return tuple([NodeLink(source=source, target=target) for source, target in sorted({one.ends for one in faults})])
