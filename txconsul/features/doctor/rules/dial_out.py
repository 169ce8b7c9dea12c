"""Rules and advice for federations in which some datacenters only dial out."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.basics.wording import join_names, plain_error
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.wording import only_name
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.operator.doctor import CRITICAL, SERVERS, WARNING, AgentReport, Examination, Finding
from txconsul.records.operator.probes import DATACENTER, PROBE_FAILED
from txconsul.records.operator.wan_connections import ControlLink
from txconsul.remedies.copied_disks import stop_copy_or_release_name
from txconsul.remedies.wording import manual

#: A control connection that is missing for so many nanoseconds is reported even if no request fails.
MISSING_NANOSECONDS = 12 * SECOND
#: The findings whose usual advice is to open ports at both ends of the WAN link.
_ABOUT_WAN_PORTS = ("failed-datacenter", "isolated-from-wan")
_LOST_SECONDARY = manual("datacenters.md", "A secondary is lost")
_LOST_SECURED = manual("datacenters.md", "Remove or replace a lost datacenter")
_LOST_PRIMARY = manual("datacenters.md", "The primary is lost")


class _ReportedLink(NamedTuple):
    """A control connection, and the report of the server at this end."""

    report: AgentReport
    link: ControlLink


def uses_control_connections(report: AgentReport, datacenter: str) -> bool:
    """Return whether a server reaches another datacenter only through control connections."""
    return report.dial_out is not None and (report.dial_out.dials_out or datacenter in report.dial_out.closed)


def check_dial_out(examination: Examination, datacenter: str) -> Iterator[Finding]:
    """Yield the findings about copied servers, missing control connections, and C{retry_join_wan} without a name."""
    links = [_ReportedLink(one, link) for one in examination.reports if one.dial_out for link in one.dial_out.links]
    yield from _check_copies(links, datacenter)
    yield from _check_connections(links, examination.primary)
    yield from _check_join_addresses(examination.reports)


# ---- copies ----


def _check_copies(links: Sequence[_ReportedLink], datacenter: str) -> Iterator[Finding]:
    """Yield one finding for each server whose name two processes use, in this datacenter or in another one."""
    copies: dict[tuple[str, str], list[ControlLink]] = {}
    for report, link in links:
        if link.copy_host:
            copies.setdefault((link.node, link.datacenter), []).append(link)
        if link.is_copy or link.own_copy_host:
            copies.setdefault((report.node, datacenter), []).append(link)
    for (node, site), same in sorted(copies.items()):
        others = sorted({link.datacenter for link in same})
        hosts = sorted({host for link in same for host in (link.copy_host, link.own_copy_host) if host})
        refusing = others[0] if site == datacenter else datacenter
        is_refused = any(link.is_copy for link in same)
        refused = "this one" if is_refused else f"the one that dials from {join_names(hosts)}"
        if not is_refused and any(link.is_host_shared for link in same):
            refused += ". Both dial from there, as behind NAT. At the refused one, the doctor says 'refuses this one'"
        yield Finding(
            problem="copied-server",
            title=f"Two machines run as server {node} of {site}",
            cause=f"Two processes open control connections as server {node} of {site}, so one has a copy of the "
            f"other's disk. The datacenter {refusing} refuses {refused}.",
            action=stop_copy_or_release_name(f"{node}.{site}", refusing),
            severity=CRITICAL,
            area=SERVERS,
            subject=node if site == datacenter else "",
            nodes=(node,) if site == datacenter else (),
            datacenters=tuple(others),
            breaks=tuple(map(conditions.control_connections, others)),
        )


# ---- missing connections ----


def _check_connections(links: Sequence[_ReportedLink], primary: str) -> Iterator[Finding]:
    """Yield one finding for the datacenters to which a server has no connection, and one for single missing ones."""
    connected = {(report.node, link.datacenter) for report, link in links if link.is_connected}
    missing = [one for one in links if _is_missing(*one)]
    cut = [one for one in missing if (one.report.node, one.link.datacenter) not in connected]
    cut_names = {link.datacenter for _, link in cut}
    # A single server that is down is a matter of its own datacenter.
    single = [one for one in missing if one.link.is_alive and one.link.datacenter not in cut_names]
    if cut:
        yield _no_connection(cut, sorted(cut_names), _unreachable(cut), primary)
    if single:
        yield _no_connection(single, sorted({f"{link.node}.{link.datacenter}" for _, link in single}), (), primary)


def _is_missing(report: AgentReport, link: ControlLink) -> bool:
    failed = [probe.subject for probe in report.probes if (probe.name, probe.state) == (DATACENTER, PROBE_FAILED)]
    return not link.is_connected and (link.age >= MISSING_NANOSECONDS or link.datacenter in failed)


def _unreachable(cut: Sequence[_ReportedLink]) -> list[str]:
    """Return the datacenters without a connection. A closed site without any also misses the other closed ones."""
    names = {link.datacenter for _, link in cut}
    for report, _ in cut:
        if (own := report.dial_out) and own.dials_out and not any(link.is_connected for link in own.links):
            names.update(own.closed)
    return sorted(names)


def _no_connection(
    links: Sequence[_ReportedLink], others: Sequence[str], unreachable: Sequence[str], primary: str
) -> Finding:
    """
    Return the finding for missing control connections.

    @param others: the names of the datacenters or servers at the other ends.
    """
    nodes = sorted({report.node for report, _ in links})
    datacenters = sorted({link.datacenter for _, link in links})
    report, link = max(links, key=lambda one: (bool(one.link.error), one.link.age))
    title = f"No control connection between {join_names(nodes)} and {join_names(others)}"
    error = f" The last error with {link.node}.{link.datacenter}: {plain_error(link.error)}." if link.error else ""
    needs = tuple(map(conditions.control_connections, datacenters))
    return Finding(
        problem="no-control-connection",
        title=title,
        cause=f"{title}. A site that only dials out is reached through such connections.{error}",
        action=link_advice(report, datacenters, primary),
        severity=WARNING,
        area=SERVERS,
        subject=only_name(nodes),
        since=pack_time(report.time - link.age),
        datacenters=tuple(datacenters),
        breaks=(*needs, *map(conditions.responds, unreachable)),
        needs=needs,
    )


# ---- settings ----


def _check_join_addresses(reports: Sequence[AgentReport]) -> Iterator[Finding]:
    addresses = {one.node: one.dial_out.fixed_addresses for one in reports if one.dial_out}
    if nodes := sorted(node for node in addresses if addresses[node]):
        listed = join_names(sorted({address for node in nodes for address in addresses[node]}))
        yield Finding(
            problem="join-without-name",
            title=f"retry_join_wan has no host name at {join_names(nodes)}",
            cause=f"This site only dials out, and retry_join_wan at {join_names(nodes)} has only IP addresses: "
            f"{listed}. If the primary's servers get other addresses, they cannot call this site to say so.",
            action="Restart each of these servers with a host name of the primary's servers in --retry-join-wan.",
            severity=WARNING,
            area=SERVERS,
            subject=only_name(nodes),
            nodes=tuple(nodes),
        )


def servers_without_setting(examination: Examination) -> Iterator[str]:
    """Yield a note about the servers of a closed site that dial out only because others have the setting."""
    parts = {one.node: one.dial_out for one in examination.reports if one.dial_out and one.dial_out.dials_out}
    if nodes := sorted(node for node in parts if not parts[node].has_setting):
        yield (
            f"dial_out is not set at {join_names(nodes)}. This site is cut off if it loses the servers that have it. "
            "Give all servers the same value"
        )


# ---- advice ----


def link_advice(report: AgentReport, datacenters: Sequence[str], primary: str) -> str:
    """Return what to do if a server does not reach datacenters for which it L{uses_control_connections}."""
    assert report.dial_out is not None
    lost = _LOST_PRIMARY if primary in datacenters else _LOST_SECURED if report.is_secured else _LOST_SECONDARY
    if open_ones := [name for name in datacenters if name not in report.dial_out.closed]:
        return (
            f"This site only dials out. Check that the servers of {join_names(open_ones)} run, and that the control "
            "connections from here get through to their server port (TCP 8300 by default). If they have new "
            f"addresses, the host name in retry_join_wan must lead to one of them. If they are lost, see {lost}."
        )
    return (
        f"Ask the doctor of {join_names(datacenters)}. Such a site only dials out, and needs no open port: its servers "
        "must run, and their control connections must get through to the server port of each open datacenter (TCP "
        f"8300 by default). If the site is lost, see {lost}."
    )


def with_dial_out_advice(findings: Sequence[Finding], examination: Examination) -> tuple[Finding, ...]:
    """Return the findings, with L{link_advice} in those about a WAN link that has control connections."""
    report = next((report for report in examination.reports if report.dial_out), AgentReport())

    def adapt(finding: Finding) -> Finding:
        names = finding.datacenters
        is_failed_request = finding.problem == "failed-probe" and finding.severity == CRITICAL
        if not names or not (is_failed_request or finding.problem in _ABOUT_WAN_PORTS):
            return finding
        if not all(uses_control_connections(report, name) for name in names):
            return finding
        return replace(finding, action=link_advice(report, names, examination.primary), commands=())

    return tuple(map(adapt, findings))
