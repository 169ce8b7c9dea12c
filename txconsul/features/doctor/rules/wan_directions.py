"""The rule that calls between two datacenters work in both directions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.api.methods.operator.datacenter_links import other_datacenters
from txconsul.errors import NoLeader, is_tls_error
from txconsul.features.doctor.rules import conditions
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.records.operator.doctor import CRITICAL, SERVERS, AgentReport, Examination, Finding
from txconsul.records.operator.link_measurements import DROPPED
from txconsul.records.operator.probes import DATACENTER, PROBE_FAILED, PROBE_OK
from txconsul.records.operator.wan_connections import WANDirections
from txconsul.remedies.dial_out import start_dialing_out

ONE_WAY = "one-way-wan"
#: A connection that has carried data within so many nanoseconds is in use. An idle one has a ping every 30 s.
_IN_USE = 35 * SECOND
#: Data that arrives so long after calls have begun to fail was not just the last from a datacenter that has failed.
_LATER = 5 * SECOND

#: A server's report, with its result for one datacenter.
_Attempt = tuple[AgentReport, WANDirections]


def check_directions(examination: Examination, datacenter: str) -> Iterator[Finding]:
    """Yield a finding for each other datacenter that cannot call this one, or that this one cannot call."""
    attempts: dict[str, list[_Attempt]] = {}
    for report in examination.reports:
        for result in report.wan_directions:
            attempts.setdefault(result.datacenter, []).append((report, result))
    primaries = {examination.primary, *[link.name for link in other_datacenters(examination) if link.is_primary]}
    for name, same in sorted(attempts.items()):
        if any(not result.error or _has_other_cause(report, result) for report, result in same):
            continue
        # The other datacenter may have called a server here that has failed.
        if not examination.silent and _cannot_call_back(same):
            evidence = next(result.error for _, result in same if result.is_reached)
            yield _finding(name, datacenter, name, evidence, is_primary=datacenter in primaries)
        elif _only_calls_here(same):
            yield _finding(datacenter, name, name, same[0][1].error, is_primary=name in primaries)


def _has_other_cause(report: AgentReport, result: WANDirections) -> bool:
    """Return whether a failed call is explained by TLS, by a lack of CPU time, or by a link that loses packets."""
    links = [link for link in report.links if link.datacenter == result.datacenter]
    loses_packets = any(link.large_message == DROPPED or (link.round_trip and link.is_lossy) for link in links)
    return loses_packets or report.shortage is not None or is_tls_error(result.error)


def _probe_state(report: AgentReport, name: str) -> str:
    return next((probe.state for probe in report.probes if (probe.name, probe.subject) == (DATACENTER, name)), "")


def _has_connection(result: WANDirections) -> bool:
    return result.silence is not None and result.silence <= _IN_USE


def _cannot_call_back(attempts: Sequence[_Attempt]) -> bool:
    """Return whether a datacenter responds, but has no connection to this one, and has failed to make one."""
    return not any(_has_connection(result) for _, result in attempts) and any(
        result.is_reached and _probe_state(report, result.datacenter) == PROBE_OK for report, result in attempts
    )


def _only_calls_here(attempts: Sequence[_Attempt]) -> bool:
    """Return whether no call reaches a datacenter, although its own calls still arrive."""
    return all(_is_unreachable(*attempt) for attempt in attempts) and any(
        _still_calls(*attempt) for attempt in attempts
    )


def _is_unreachable(report: AgentReport, result: WANDirections) -> bool:
    name = result.datacenter
    responds = result.is_reached or any(link.responds for link in report.links if link.datacenter == name)
    lacks_leader = any(NoLeader.text in probe.error for probe in report.probes if probe.subject == name)
    return not responds and not lacks_leader and _probe_state(report, name) == PROBE_FAILED


def _still_calls(report: AgentReport, result: WANDirections) -> bool:
    """
    Return whether a datacenter's connection is in use. After a power cut, it would look so for a while. So the
    datacenter must also respond to gossip now, or must have sent data after calls to it began to fail.
    """
    name = result.datacenter
    if result.silence is None or not _has_connection(result):
        return False
    failures = [
        *[unpack_time(probe.since) for probe in report.probes if probe.subject == name and probe.since],
        *[job.failing_since * SECOND for job in report.jobs or () if job.subject == name and job.failing_since],
    ]
    gossips = any(link.round_trip for link in report.links if link.datacenter == name)
    return gossips or report.time - result.silence > min(failures, default=report.time) + _LATER


def _finding(source: str, target: str, other: str, error: str, *, is_primary: bool) -> Finding:
    """
    Return the finding for calls that fail from the datacenter C{source} to C{target}.

    @param other: the one of the two that is not examined.
    @param is_primary: whether C{target} is a primary, which other datacenters must be able to call.
    """
    action = (
        f"Ask the doctor of {other} too. Let the servers of {source} reach those of {target} at the server port (TCP "
        "8300 by default), and at the port for WAN gossip (TCP and UDP 8302). Behind NAT, forward these ports, and set "
        "advertise_addr_wan."
    )
    return Finding(
        problem=ONE_WAY,
        title=f"The WAN link works only in one direction: {source} cannot reach {target}",
        cause=f"The servers of {target} reach those of {source}, but calls from {source} to {target} fail: {error}.",
        action=action if is_primary else f"{action} {start_dialing_out(target)}",
        severity=CRITICAL,
        area=SERVERS,
        datacenters=(other,),
        breaks=(conditions.responds(other),),
    )
