"""Combines the records of the servers, so that the restart of one loses little, and all agents respond alike."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from txconsul.features.doctor.timeline.load import to_series
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.records.operator import timeline
from txconsul.records.operator.timeline import FindingPeriod, ServerTimeline, Timeline, TimelineEvent


def merge(records: Sequence[ServerTimeline], limit: int, now: int) -> Timeline:
    """
    Members and checks are those of the server that has run longest. The rest is from all servers.

    @param records: at least one.
    @param limit: the most events of each group.
    @param now: in ns since 1970.
    """
    oldest = min(records, key=lambda record: (record.since, record.node))
    own_events = _by_time([event for record in records for event in record.own])
    led_terms = {record.leads for record in records} - {0}  # one server may miss a leader that the others have
    own_events = [event for event in own_events if event.kind != timeline.LEADER_LOST or event.term not in led_terms]
    groups = {
        timeline.LEADERS: _elections([event for event in own_events if event.kind != timeline.RESTORE]),
        timeline.RESTORES: [event for event in own_events if event.kind == timeline.RESTORE],
        timeline.FINDINGS: _findings([period for record in records for period in record.findings]),
    }
    events, truncated = list(oldest.shared), set(oldest.truncated)
    for group, group_events in groups.items():
        events += group_events[max(0, len(group_events) - limit) :]
        if len(group_events) > limit or any(group in record.truncated for record in records):
            truncated.add(group)
    return Timeline(
        time=pack_time(now),
        since=pack_time(max(oldest.since, now - timeline.TIMELINE_SECONDS * SECOND)),
        servers=tuple(sorted(record.node for record in records)),
        truncated=tuple(sorted(truncated)),
        events=tuple(reversed(_by_time(events))),
        series=to_series([point for record in records for point in record.load], now),
    )


def _by_time(events: Iterable[TimelineEvent]) -> list[TimelineEvent]:
    return sorted(events, key=lambda event: unpack_time(event.time))


def _elections(events: Sequence[TimelineEvent]) -> list[TimelineEvent]:
    """Return the first notice of each election, and of each loss of a leader before the next election."""
    first_notices: dict[tuple[str, int], TimelineEvent] = {}
    term = 0
    for event in events:
        if event.kind == timeline.LEADER_ELECTED or event.term >= term:
            first_notices.setdefault((event.kind, event.term), event)
            term = max(term, event.term)
    return list(first_notices.values())


def _findings(periods: Sequence[FindingPeriod]) -> list[TimelineEvent]:
    """Return events for the start and end of each finding. Overlapping periods of several servers are merged."""
    merged: list[FindingPeriod] = []
    last_position: dict[str, int] = {}
    for period in sorted(periods, key=lambda period: (unpack_time(period.start.time), period.start.seen_by)):
        earlier = merged[last_position[period.key]] if period.key in last_position else None
        if earlier is None or 0 < earlier.ended < unpack_time(period.start.time):
            last_position[period.key] = len(merged)
            merged.append(period)
        else:
            ended = earlier.ended and period.ended and max(earlier.ended, period.ended)
            merged[last_position[period.key]] = replace(earlier, ended=ended)
    removals = [period for period in merged if period.start.problem == "removed-server"]
    merged = [_until_return(period, removals) for period in merged]
    return _by_time([period.start for period in merged] + [_end_of(period) for period in merged if period.ended])


def _until_return(period: FindingPeriod, removals: Sequence[FindingPeriod]) -> FindingPeriod:
    """Extend a finding about a server that ended only because autopilot has removed the server."""
    for removal in removals if period.start.problem == "server-down" else ():
        follows = unpack_time(removal.start.time) <= period.ended <= (removal.ended or period.ended)
        if follows and {*period.start.nodes} & {*removal.start.nodes}:
            return replace(period, ended=removal.ended)
    return period


def _end_of(period: FindingPeriod) -> TimelineEvent:
    start, time = period.start, pack_time(period.ended)
    return replace(start, time=time, kind=timeline.FINDING_ENDED, title=f"Ended: {start.title}", severity=timeline.GOOD)
