"""
What has happened in a datacenter in the last day, and its load in the last hour. Consul has no such records.

L{Timeline} is the response of C{/v1/txconsul/timeline}. It begins at the start of the server that has run longest, or a
day ago. A server that does not respond or runs Consul is missing, with its load and with what only it saw.

A server keeps so many events of each group:

  - C{leaders} (C{leader-elected}, C{leader-lost}) and C{restores} (C{restore}): 200 each.
  - C{findings} (C{finding}, C{finding-ended}): 200 that have ended.
  - C{servers} (C{member-joined}, C{member-failed}, C{member-left}): 200. C{members}, the same for client agents: 5,000.
  - C{checks} (C{check-changed}, C{check-flapping}): 2,000. A flapping check adds no more events.

Equal changes within a minute are one event, with up to 10 names of nodes. In the load, a forwarded request counts at
each server, and a request that a client agent serves or refuses itself does not count.

For findings, a server examines the datacenter when it has seen a sign of trouble for 10 to 20 s, such as a failed
member, job or request, and after an operator's diagnosis. This examination has no token, and lacks the findings that
need the reports of two servers, such as different clocks.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, Record, Time
from txconsul.records.raft.log import NO_TIME

#: The kinds of events.
LEADER_ELECTED, LEADER_LOST, RESTORE = "leader-elected", "leader-lost", "restore"
FINDING, FINDING_ENDED = "finding", "finding-ended"
MEMBER_JOINED, MEMBER_FAILED, MEMBER_LEFT = "member-joined", "member-failed", "member-left"
CHECK_CHANGED, CHECK_FLAPPING = "check-changed", "check-flapping"
#: The severities of events, besides those of findings.
GOOD, INFO = "ok", "info"
#: The groups of events. Each has its own limit, so that many events of one do not replace those of another.
LEADERS, RESTORES, FINDINGS, SERVERS, MEMBERS, CHECKS = (
    "leaders",
    "restores",
    "findings",
    "servers",
    "members",
    "checks",
)
#: The seconds that a timeline covers.
TIMELINE_SECONDS = 86400
#: The seconds of one point of a series, and the number of points.
STEP_SECONDS, POINTS = 60, 60


class TimelineRequest(Record, frozen=True):
    """@ivar limit: the most events of each group."""

    datacenter: str = ""
    token: str = ""
    limit: int = 100


class TimelineEvent(Record, frozen=True):
    """
    Something that has happened.

    @ivar title: one sentence.
    @ivar seen_by: the server that has recorded it.
    @ivar count: how many members or checks it concerns. C{nodes} has only the first names.
    @ivar status: that of checks; C{problem}: that of a finding; C{term}: that of a leader.
    """

    time: Time = NO_TIME
    kind: str = ""
    title: str = ""
    severity: str = ""
    seen_by: str = ""
    nodes: Annotated[tuple[str, ...], OMIT_JSON] = ()
    service: Annotated[str, OMIT_JSON] = ""
    status: Annotated[str, OMIT_JSON] = ""
    count: Annotated[int, OMIT_JSON] = 0
    problem: Annotated[str, OMIT_JSON] = ""
    term: Annotated[int, OMIT_JSON] = 0


class FindingPeriod(Record, frozen=True):
    """
    A finding from its start to its end.

    @ivar key: the same for the same finding at each server.
    @ivar ended: in ns since 1970; 0 while it lasts.
    """

    key: str = ""
    start: TimelineEvent = TimelineEvent()
    ended: int = 0


class LoadPoint(Record, frozen=True):
    """
    The load of one server in one step.

    @ivar step: seconds since 1970, divided by L{STEP_SECONDS}.
    @ivar seconds: how many of them were measured.
    @ivar commit_sum: of the times of all C{commits}, in milliseconds; C{commit_max} is the longest.
    """

    step: int = 0
    seconds: int = 0
    requests: int = 0
    errors: int = 0
    commits: int = 0
    commit_sum: float = 0.0
    commit_max: float = 0.0


class ServerTimeline(Record, frozen=True):
    """
    What one server has recorded, as far as a token may read it.

    @ivar since: its start, in ns since 1970.
    @ivar leads: the term in which it is the leader now; 0 if it is not.
    @ivar shared: the events of members and checks, which all servers see; C{own}: elections and restores.
    @ivar truncated: the groups that lack older events.
    """

    node: str = ""
    since: int = 0
    leads: int = 0
    shared: tuple[TimelineEvent, ...] = ()
    own: tuple[TimelineEvent, ...] = ()
    findings: tuple[FindingPeriod, ...] = ()
    truncated: tuple[str, ...] = ()
    load: tuple[LoadPoint, ...] = ()


class LoadSeries(Record, frozen=True):
    """
    The load of all servers, the oldest point first. A point that is not known is None.

    @ivar step: the seconds of a point.
    @ivar requests: per second, by HTTP and RPC; C{errors}: those that failed by no fault of their client.
    @ivar commit_time: the mean, in milliseconds.
    """

    start: Time = NO_TIME
    step: int = STEP_SECONDS
    requests: tuple[float | None, ...] = ()
    errors: tuple[float | None, ...] = ()
    commit_time: tuple[float | None, ...] = ()
    commit_time_max: tuple[float | None, ...] = ()


class Timeline(Record, frozen=True):
    """
    The events of a datacenter, the newest first, and its load.

    @ivar since: what happened before is not known.
    @ivar servers: those that have responded; C{missing_servers}: the others.
    @ivar truncated: the groups that lack older events.
    """

    datacenter: str = ""
    time: Time = NO_TIME
    since: Time = NO_TIME
    servers: tuple[str, ...] = ()
    missing_servers: tuple[str, ...] = ()
    truncated: tuple[str, ...] = ()
    events: tuple[TimelineEvent, ...] = ()
    series: LoadSeries = LoadSeries()
