"""The redundancy zones in autopilot's state and in the metrics. It is loaded only if there are zones."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from txconsul.metrics.metrics import Gauge
from txconsul.raft import autopilot_zones
from txconsul.raft.autopilot import Health
from txconsul.records.operator.raft import ZONE_EXTRA_VOTER, ZONE_STANDBY, ZONE_VOTER, AutopilotState, AutopilotZone


def with_zones(state: AutopilotState, health: Health) -> AutopilotState:
    """Add the zones to autopilot's state, with the intended roles of their servers."""
    servers, zones = dict(state.servers), {}
    for zone, members in autopilot_zones.servers_by_zone(health).items():
        voters = tuple([member.id for member in members if member.is_voter])
        zones[zone] = AutopilotZone(
            servers=tuple([member.id for member in members]),
            voters=voters,
            failure_tolerance=max(0, sum(member.healthy for member in members) - 1),
        )
        for member in members:
            # In a zone without a voter, each server is meant to become it.
            is_first = not voters or member is members[0]
            node_type = ZONE_VOTER if is_first else ZONE_EXTRA_VOTER if member.is_voter else ZONE_STANDBY
            servers[member.id] = replace(servers[member.id], node_type=node_type)
    tolerance = autopilot_zones.optimistic_failure_tolerance(health)
    return replace(state, servers=servers, redundancy_zones=zones, optimistic_failure_tolerance=tolerance)


def zone_gauges(health: Health) -> Iterator[Gauge]:
    """The leader's gauges about zones."""
    yield Gauge("autopilot.optimistic_failure_tolerance", autopilot_zones.optimistic_failure_tolerance(health))
    for zone, members in autopilot_zones.servers_by_zone(health).items():
        yield Gauge("autopilot.zone.healthy_servers", sum(member.healthy for member in members), (("zone", zone),))
