"""
What the leader has heard of one instance, and which of its time is unwatched. This does no I/O.

The leader looks at an instance when its report arrives, and in each review. The time since the last look is unwatched
if callers may have reached the instance in it, and no report covers it. Callers avoid an unhealthy instance, so the
time between two looks that find it unhealthy does not count. Nor does the time in which a new one becomes healthy.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from math import inf

from txconsul.records.mesh.calls import WatchedInstance

#: The record begins anew if a healthy instance has not reported for so many seconds.
LOST_SECONDS = 900
_PROBLEM_CHARACTERS_MAX = 200


class InstanceState(Enum):
    """What the last look at an instance has found."""

    #: It has never reported, and nothing is known of its health.
    NEW = auto()
    #: It has never reported, and was unhealthy or gone.
    STARTING = auto()
    #: It has never reported, and was healthy.
    AWAITED = auto()
    #: It has reported, and was not found healthy and silent since.
    WATCHED = auto()
    #: It has reported earlier, and was healthy and silent.
    SILENT = auto()


class InstanceEvent(Enum):
    """What a look at an instance finds. With all but the first, it does not report."""

    REPORTS = auto()
    HEALTHY = auto()
    UNHEALTHY = auto()
    AGENT_FAILED = auto()


#: The next state, and whether the time since the last look is unwatched as far as no report covers it.
_TRANSITIONS = {
    (InstanceState.NEW, InstanceEvent.REPORTS): (InstanceState.WATCHED, True),
    (InstanceState.NEW, InstanceEvent.HEALTHY): (InstanceState.AWAITED, True),
    (InstanceState.NEW, InstanceEvent.UNHEALTHY): (InstanceState.STARTING, False),
    (InstanceState.NEW, InstanceEvent.AGENT_FAILED): (InstanceState.NEW, False),
    (InstanceState.STARTING, InstanceEvent.REPORTS): (InstanceState.WATCHED, False),
    (InstanceState.STARTING, InstanceEvent.HEALTHY): (InstanceState.AWAITED, False),
    (InstanceState.STARTING, InstanceEvent.UNHEALTHY): (InstanceState.STARTING, False),
    (InstanceState.STARTING, InstanceEvent.AGENT_FAILED): (InstanceState.NEW, False),
    (InstanceState.AWAITED, InstanceEvent.REPORTS): (InstanceState.WATCHED, True),
    (InstanceState.AWAITED, InstanceEvent.HEALTHY): (InstanceState.AWAITED, True),
    (InstanceState.AWAITED, InstanceEvent.UNHEALTHY): (InstanceState.STARTING, True),
    (InstanceState.AWAITED, InstanceEvent.AGENT_FAILED): (InstanceState.NEW, True),
    (InstanceState.WATCHED, InstanceEvent.REPORTS): (InstanceState.WATCHED, True),
    (InstanceState.WATCHED, InstanceEvent.HEALTHY): (InstanceState.SILENT, True),
    (InstanceState.WATCHED, InstanceEvent.UNHEALTHY): (InstanceState.WATCHED, False),
    (InstanceState.WATCHED, InstanceEvent.AGENT_FAILED): (InstanceState.WATCHED, False),
    (InstanceState.SILENT, InstanceEvent.REPORTS): (InstanceState.WATCHED, True),
    (InstanceState.SILENT, InstanceEvent.HEALTHY): (InstanceState.SILENT, True),
    (InstanceState.SILENT, InstanceEvent.UNHEALTHY): (InstanceState.WATCHED, True),
    (InstanceState.SILENT, InstanceEvent.AGENT_FAILED): (InstanceState.WATCHED, True),
}


@dataclass(slots=True)
class InstanceReports:
    """
    What the leader has heard of one instance. All times are seconds since 1970.

    @ivar counted_until: up to then, its time was watched, or is counted as unwatched.
    @ivar listed_at: when it was last seen in the catalog.
    @ivar problem: why it may miss calls, by its last report.
    @ivar denies: whether the default policy of its agent does; None if the agent has not said it.
    @ivar silence: its unwatched seconds, less the watched ones after them.
    @ivar failed_at: since when its agent has failed; 0 if it has not.
    @ivar lasting_problem: counts until C{problem_until}, also if its agent restarts and forgets it.
    """

    counted_until: float
    listed_at: float
    state: InstanceState = InstanceState.NEW
    reported_at: float = -inf
    problem: str = ""
    denies: bool | None = None
    silence: float = 0.0
    failed_at: float = 0.0
    lasting_problem: str = ""
    problem_until: float = 0.0

    @property
    def has_watched(self) -> bool:
        """Whether a report has had no problem."""
        return self.state in (InstanceState.WATCHED, InstanceState.SILENT)

    def note_problem(self, watched: WatchedInstance, now: float) -> None:
        """Note that a report has arrived, and whether the instance may miss calls."""
        problem = watched.problem[:_PROBLEM_CHARACTERS_MAX]
        if 1 < watched.problem_seconds <= LOST_SECONDS:
            self.lasting_problem = problem
            self.problem_until = now + watched.problem_seconds - 1  # before the report that ends it
        self.problem = problem or (self.lasting_problem if now < self.problem_until else "")
        self.reported_at = now

    def look(self, event: InstanceEvent, until: float) -> float:
        """Go to the next state, and return the seconds up to some moment that are unwatched."""
        self.state, is_unwatched = _TRANSITIONS[self.state, event]
        if not is_unwatched or (seconds := until - self.counted_until) < 1:
            return 0.0
        self.silence += seconds
        self.counted_until = until
        return seconds

    def await_report(self, now: float) -> None:
        """Note that it is healthy, and may still tell a new leader that it has missed nothing."""
        if self.state is InstanceState.STARTING:
            self.counted_until = now
        self.state = InstanceState.AWAITED
