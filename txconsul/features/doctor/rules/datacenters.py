"""All datacenters with their links, and the rule that each secondary one replicates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.api.methods.operator.datacenter_links import (
    NO_RESULT,
    best_report,
    other_datacenters,
)
from txconsul.basics.wording import join_names, plain_error
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.dial_out import uses_control_connections
from txconsul.features.doctor.rules.wording import only_name
from txconsul.language.go.time import unpack_time
from txconsul.records.acl.requests import ACLReplicationStatus
from txconsul.records.operator.datacenter_links import (
    COPIES,
    COPYING_UNKNOWN,
    NOT_COPYING,
    DatacenterLink,
    ReplicationState,
)
from txconsul.records.operator.doctor import CRITICAL, SERVERS, Examination, Finding
from txconsul.records.operator.jobs import REPLICATION
from txconsul.records.operator.probes import DATACENTER, PROBE_FAILED
from txconsul.records.raft.log import NO_TIME
from txconsul.remedies import tokens


def replication_of_acls(status: ACLReplicationStatus) -> ReplicationState:
    """
    Return whether a secondary datacenter replicates from its primary, judged by the status of its ACL replication.
    Servers of Consul report only this status.
    """
    if not status.enabled:
        return ReplicationState(state=COPYING_UNKNOWN, error="its servers report only the replication of ACLs")
    success = None if status.last_success == NO_TIME else status.last_success
    if status.paused or unpack_time(status.last_error) > unpack_time(status.last_success):
        error = f"it cannot copy ACLs: {plain_error(status.last_error_message)}"
        return ReplicationState(state=NOT_COPYING, error=error, last_success=success)
    if success is None:
        return ReplicationState(state=COPYING_UNKNOWN, error=f"{NO_RESULT}; it may lack acl.tokens.replication")
    return ReplicationState(state=COPIES, last_success=success)


def _secondaries(examination: Examination, datacenter: str) -> Sequence[DatacenterLink]:
    """Return the datacenters that should replicate from this datacenter; none unless it is the primary."""
    links = other_datacenters(examination) if examination.primary == datacenter else []
    return [link for link in links if link.primary in ("", datacenter)]


def check_isolation(examination: Examination) -> Iterator[Finding]:
    """
    Yield a finding if a server can reach none of the other datacenters. Yield nothing if there are fewer than two other
    datacenters.
    """
    # Only if at least two other datacenters fail is the fault probably in this datacenter.
    tried = {
        report.node: probes
        for report in examination.reports
        if len(probes := [probe for probe in report.probes if probe.name == DATACENTER]) > 1
    }
    nodes = sorted(node for node, probes in tried.items() if all(probe.state == PROBE_FAILED for probe in probes))
    if nodes:
        names = sorted({probe.subject for node in nodes for probe in tried[node]})
        title = f"No other datacenter can be reached from {join_names(nodes)}"
        is_closed = all(uses_control_connections(best_report(examination), name) for name in names)
        yield Finding(
            problem="isolated-from-wan",
            title=title,
            cause=f"{title}: requests for {join_names(names)} fail there.",
            action=f"Check the WAN link of {join_names(nodes)}, and the firewalls for the servers' RPC and WAN gossip "
            "ports. If those are in order, ask agents of the other datacenters: they may all have failed.",
            severity=CRITICAL,
            area=SERVERS,
            subject=only_name(nodes),
            nodes=tuple(nodes),
            datacenters=tuple(names),
            breaks=tuple(map(conditions.responds, names)),
            needs=(*map(conditions.reachable, nodes), *map(conditions.control_connections, names if is_closed else ())),
        )


def check_wan_pool(examination: Examination) -> Iterator[Finding]:
    """Yield a finding for each running server that is missing from a WAN pool that has other datacenters."""
    in_wan_pool = {one.node: one for one in examination.reports if any(link.alive_servers for link in one.datacenters)}
    names = sorted({link.name for one in in_wan_pool.values() for link in one.datacenters if link.alive_servers})
    for node in sorted({report.node for report in examination.reports} - {*in_wan_pool}):
        if witnesses := [one.node for one in in_wan_pool.values() if node in one.outside_wan]:
            title = f"Server {node} is not in the WAN pool"
            dial_out = in_wan_pool[witnesses[0]].dial_out
            others = "all other servers" if dial_out is None else "the servers of this datacenter"
            yield Finding(
                problem="outside-wan-pool",
                title=title,
                cause=f"{title}, as seen from {join_names(witnesses)}. So requests for {join_names(names)} fail there.",
                action=f"Allow TCP and UDP between {node} and {others} at the port for WAN gossip "
                f"(ports.serf_wan, 8302 by default). Check that port and advertise_addr_wan in the settings of {node}. "
                "A transport other than direct may need no UDP. The server then joins within a minute.",
                severity=CRITICAL,
                area=SERVERS,
                subject=node,
                nodes=(node,),
                datacenters=tuple(names),
                breaks=tuple(map(conditions.responds, names)),
                needs=conditions.connected([node, *witnesses]),
            )


def check_replication(examination: Examination, datacenter: str) -> Iterator[Finding]:
    """
    Yield a finding for each secondary datacenter whose replication from the primary datacenter C{datacenter} fails.
    """
    for link in _secondaries(examination, datacenter):
        if link.replication.state == NOT_COPYING:
            title = f"Datacenter {link.name} does not replicate"
            steps = tokens.give_replication_token(is_secured=examination.reports[0].is_secured)
            yield Finding(
                problem="not-replicating",
                title=title,
                cause=f"{title}: {link.replication.error}.",
                action=f"The doctor of {link.name} has the details. Its servers must reach this datacenter. "
                + steps.text,
                commands=steps.commands,
                severity=CRITICAL,
                area=REPLICATION,
                since=link.replication.since,
                datacenters=(link.name,),
                needs=(conditions.responds(link.name), conditions.ONE_PRIMARY, conditions.COMMITS),
            )


def checked_secondaries(examination: Examination, datacenter: str) -> Iterator[str]:
    """
    Yield a phrase for the doctor's list of what it has checked, naming the secondary datacenters that are known to
    replicate.
    """
    if names := [link.name for link in _secondaries(examination, datacenter) if link.replication.state == COPIES]:
        yield f"replication to {join_names(names)}"


def unchecked_secondaries(examination: Examination, datacenter: str) -> Iterator[str]:
    """
    Yield phrases for the doctor's list of what it could not check, naming the secondary datacenters whose state of
    replication is not known, and the reason.
    """
    names_by_reason: dict[str, list[str]] = {}
    for link in _secondaries(examination, datacenter):
        if link.replication.state == COPYING_UNKNOWN:
            names_by_reason.setdefault(link.replication.error, []).append(link.name)
    yield from [f"replication to {join_names(names)}: {reason}" for reason, names in names_by_reason.items()]
