"""Rules about redundancy zones. A standby is no fault."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.api.methods.operator.datacenter_links import best_report
from txconsul.basics.wording import join_names
from txconsul.features.doctor.rules import conditions
from txconsul.features.doctor.rules.server_summary import is_secured
from txconsul.features.doctor.rules.wording import only_name
from txconsul.language.go.quote import quote
from txconsul.records.operator.doctor import (
    ALIVE,
    FAILED,
    READ_REPLICA,
    REMOVED,
    SERVERS,
    WARNING,
    Examination,
    Finding,
    ServerSummary,
)
from txconsul.remedies import membership

#: With fewer zones, one of them has a majority of the voters.
ZONES_MIN = 3


def check_zones(examination: Examination, servers: Sequence[ServerSummary]) -> Iterator[Finding]:
    """
    Yield the findings about redundancy zones: a lost zone, servers without a zone, too few zones, and servers that do
    not support zones. Yield nothing if no zones are configured.
    """
    best = best_report(examination)
    if not best.zone_tag:
        return
    members = [server for server in servers if server.role not in (READ_REPLICA, REMOVED)]
    zones: dict[str, list[ServerSummary]] = {}
    for server in members:
        zones.setdefault(server.zone, []).append(server)
    raft_ids = {member.id for member in best.group}
    without_zone = [server.name for server in zones.pop("", ()) if server.status == ALIVE and server.id in raft_ids]
    for zone, zone_servers in sorted(zones.items()):
        if all(server.status == FAILED for server in zone_servers):
            yield _lost_zone(zone, [server.name for server in zone_servers], is_secured(examination))
    if without_zone:
        yield _without_zone(without_zone, best.zone_tag)
    elif 0 < len(zones) < ZONES_MIN:
        yield _few_zones(sorted(zones), best.zone_tag)
    if best.without_zone_support:
        yield _unsupported(best.without_zone_support)


def _lost_zone(zone: str, names: Sequence[str], secured: bool) -> Finding:
    action, commands = membership.replace_lost_zone(names, is_secured=secured)
    return Finding(
        problem="lost-zone",
        title=f"Zone {quote(zone)} is lost",
        cause=f"All servers of the redundancy zone {quote(zone)} have failed: {join_names(names)}.",
        action=action,
        commands=commands,
        severity=WARNING,
        area=SERVERS,
        nodes=tuple(names),
        breaks=tuple(map(conditions.reachable, names)),
    )


def _without_zone(names: Sequence[str], tag: str) -> Finding:
    return Finding(
        problem="server-without-zone",
        title="A server has no redundancy zone" if len(names) == 1 else "Servers have no redundancy zone",
        cause=f"The catalog has no node metadata {quote(tag)} for {join_names(names)}. A server without a zone always "
        "votes, so one zone may have a majority of the voters.",
        action=f"Add the key {quote(tag)} to node_meta, and reload the agent. Its token must be allowed to write its "
        "node.",
        severity=WARNING,
        area=SERVERS,
        subject=only_name(names),
        nodes=tuple(names),
        needs=(*map(conditions.registers, names), *map(conditions.token, names)),
    )


def _few_zones(zones: Sequence[str], tag: str) -> Finding:
    count = "one redundancy zone" if len(zones) == 1 else f"{len(zones)} redundancy zones"
    return Finding(
        problem="few-zones",
        title=f"The servers are in only {count}",
        cause=f"The servers are in only {count}: {join_names([*map(quote, zones)])}. The loss of one zone can cost "
        "the quorum.",
        action=f"Run servers in {ZONES_MIN} zones, each with its own value for {quote(tag)} in node_meta.",
        severity=WARNING,
        area=SERVERS,
    )


def _unsupported(names: Sequence[str]) -> Finding:
    return Finding(
        problem="zones-unsupported",
        title="Older servers do not support redundancy zones",
        cause=f"These servers do not support redundancy zones: {join_names(names)}. While one of them leads, all "
        "servers get a vote.",
        action=f"Upgrade {join_names(names)}, and then set redundancy_zone_tag again. Or remove them, one at a time. "
        f"{membership.remove_running_server()}.",
        severity=WARNING,
        area=SERVERS,
        subject=only_name(names),
        nodes=tuple(names),
    )
