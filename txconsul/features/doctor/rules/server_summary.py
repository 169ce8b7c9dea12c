"""The servers of a datacenter, from what each of them and gossip say. This needs no leader."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.language.go.time import unpack_time
from txconsul.records.operator.doctor import (
    ALIVE,
    FAILED,
    LEADER,
    NON_VOTER,
    READ_REPLICA,
    REMOVED,
    SILENT,
    STANDBY,
    UNKNOWN,
    VOTER,
    AgentReport,
    Examination,
    KnownServer,
    LostServer,
    ServerSummary,
)
from txconsul.records.operator.probes import DATACENTER, PROBE_FAILED, PROBE_OK, STORE

#: A server that autopilot finds unhealthy lags if it lacks more entries than this, autopilot's default.
TRAILING_MAX = 250


def responding_datacenters(report: AgentReport) -> set[str]:
    """Return the other datacenters in which an agent's probe has just made a consistent read."""
    return {probe.subject for probe in report.probes if (probe.name, probe.state) == (DATACENTER, PROBE_OK)}


def is_secured(examination: Examination) -> bool:
    """Return whether the examined agents belong to a secured cluster."""
    return any(report.is_secured for report in examination.reports)


def lags(report: AgentReport, leader: AgentReport) -> bool:
    """
    Return whether a server's Raft log has been far behind the leader's log for some time.

    @param report: that server's report to the doctor.
    @param leader: the leader's report to the doctor.
    """
    unhealthy = any(member.unhealthy for member in leader.group if member.address == report.address)
    return unhealthy and report.jobs is not None and leader.last_index - report.last_index > TRAILING_MAX


def _stores(report: AgentReport) -> bool:
    """Whether a server can store a new entry, as far as that is known. Otherwise it adds nothing to a majority."""
    failed = any(probe.name == STORE and probe.state == PROBE_FAILED for probe in report.probes)
    return not (failed or report.unfinished or report.disk_full)


def summarize_servers(examination: Examination) -> list[ServerSummary]:
    """
    Return a summary of each server's role and health, sorted by name. Servers that were removed from the Raft group
    after they failed come last.
    """
    best = best_report(examination)
    reports = {report.address: report for report in examination.reports if report.address}
    alive = {silent.node for silent in examination.silent if silent.alive}
    lost_records = [server for report in examination.reports for server in report.lost_servers]
    lost = {server.node: server for server in sorted(lost_records, key=_earliest_last)}
    zones = {member.id: member.zone for member in best.group}
    dismissed_ids = {server.id for server in best.lost_servers if server.dismissed} - zones.keys()
    summaries = []
    for server in _present_servers(examination, best, lost):
        report = reports.get(server.address)
        if report is not None and report.node != server.node:  # another server has its address now
            report = None
        status = ALIVE if report is not None else SILENT if server.node in alive else FAILED
        if status == FAILED and server.id in dismissed_ids:
            continue  # the asked agent has missed the gossip about its removal
        summaries.append(
            ServerSummary(
                name=server.node,
                id=server.id,
                address=server.address,
                version=server.version,
                role=_role(server, best, status, zones.get(server.id, "")),
                zone=zones.get(server.id, ""),
                status=status,
                healthy=report is not None and bool(report.leader) and not lags(report, best) and _stores(report),
                dials_out=report is not None and report.dial_out is not None and report.dial_out.dials_out,
                last_contact=None if report is None else report.last_contact,
                failed_at=lost[server.node].failed_at if status == FAILED and server.node in lost else None,
            )
        )
    absent = {server.node for server in lost_records if not server.dismissed}
    absent -= {server.node for server in lost_records if server.dismissed} | {server.name for server in summaries}
    listed_ids = {server.id for server in summaries}
    for name in sorted(absent):
        removals = [server.removed_at for server in lost_records if server.node == name and server.removed_at]
        if removals and lost[name].id not in listed_ids:
            summaries.append(_removed(lost[name], min(removals, key=unpack_time)))
    return summaries


def _earliest_last(server: LostServer) -> int:
    """The earliest time of a failure counts, so that it is the same whichever agent is asked."""
    return -unpack_time(server.failed_at)


def _present_servers(examination: Examination, best: AgentReport, lost: dict[str, LostServer]) -> list[KnownServer]:
    """
    Return the servers of gossip and of the Raft group. A server without a known name gets its address as its name.
    """
    reported_ids = {report.node: report.server_id for report in examination.reports}
    servers = [replace(server, id=reported_ids.get(server.node) or server.id) for server in examination.servers]
    known_addresses = {server.address for server in servers}
    known_ids = {server.id for server in servers}
    lost_by_address = {server.address: server for server in lost.values()}
    raft_ids_by_address = dict.fromkeys(best.voters, "") | {member.address: member.id for member in best.group}
    for address, id in raft_ids_by_address.items():
        if address not in known_addresses and not (id and id in known_ids):
            servers.append(lost_by_address.get(address) or KnownServer(node=address, id=id, address=address))
    return sorted(servers, key=lambda server: server.node)


def _role(server: KnownServer, best: AgentReport, status: str, zone: str) -> str:
    if not best.address:
        return UNKNOWN
    # The group may have an older address of a server.
    address = next((member.address for member in best.group if member.id == server.id), "")
    if not best.group:
        address = server.address
    if address and address == best.leader and status != FAILED:
        return LEADER
    if address in best.voters:
        return VOTER
    return READ_REPLICA if server.read_replica else STANDBY if zone else NON_VOTER


def _removed(server: LostServer, removed_at: bytes) -> ServerSummary:
    return ServerSummary(
        name=server.node,
        id=server.id,
        address=server.address,
        version=server.version,
        role=REMOVED,
        status=FAILED,
        failed_at=server.failed_at,
        removed_at=removed_at,
    )


def voters_of(servers: Sequence[ServerSummary]) -> list[ServerSummary]:
    """Return the servers that have a vote in Raft, including the leader."""
    return [server for server in servers if server.role in (LEADER, VOTER)]


def failure_tolerance(servers: Sequence[ServerSummary]) -> int | None:
    """Return how many more voting servers may fail before the quorum is lost; None if no server has reported."""
    if all(server.status != ALIVE for server in servers):
        return None
    voters = voters_of(servers)
    return max(0, sum(server.healthy for server in voters) - (len(voters) // 2 + 1))
