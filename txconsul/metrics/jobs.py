"""
Background jobs: their kinds, their results, and when one counts as failing.

A service keeps a L{Job} for each thing that it does in the background, reports each result to it, and lists it in its
attribute C{jobs}. The L{JobRegistry} reads the jobs of the running services, so a job ends with its service.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from math import inf
from typing import NamedTuple

from txconsul.records.operator.jobs import (
    BACKUPS,
    FAILING,
    OK,
    PEERS,
    RETRYING,
    WAITING,
    JobStatus,
)

#: Errors count only when they have lasted for so many seconds. An election is shorter.
GRACE_SECONDS = 10.0
#: The most characters of an error.
ERROR_LENGTH_MAX = 400


class JobKind(NamedTuple):
    """
    What all jobs of one kind have in common; see L{JobStatus}.

    @ivar time_limit: seconds after which an attempt is overdue.
    @ivar failures_min: so many failures in a row count. It is 1 where an error is a lasting condition, not an attempt.
    """

    area: str
    title: str
    action: str
    time_limit: float = 60.0
    failures_min: int = 2


#: All kinds of jobs, by name.
KINDS = {
    "backup": JobKind(
        BACKUPS,
        "Scheduled snapshot",
        "Check that the destination in snapshot_agent exists, has space, and that the leader may write to it.",
        time_limit=900,
    ),
    "peering": JobKind(
        PEERS,
        "Stream with a cluster peer",
        "Check that the peer has a leader, and that the dialing side reaches the other's gRPC port or mesh gateway.",
        failures_min=1,
    ),
}

#: What may be a secret: a UUID, a token of Vault, the password and the query of a URL, and the value of such a setting.
_SECRETS = (
    r"(?i)\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\bhv[sbr]\.[\w-]+|(?<=://)[^/\s]+(?=@)|(?<=\w\?)\w[^\s\"']*"
    r"|(?:(?<=secret=)|(?<=password=)|(?<=token=)|(?<=key=))\S+"
)


def public_text(error: BaseException | str) -> str:
    """
    An error as one short line without secrets. The log has all of it.

    >>> public_text("GET https://me:pw@example.com/a?signature=1 failed")
    'GET https://<hidden>@example.com/a?<hidden> failed'
    """
    line = " ".join(str(error)[: 10 * ERROR_LENGTH_MAX].split()) or type(error).__name__
    return re.sub(_SECRETS, "<hidden>", line)[:ERROR_LENGTH_MAX]


class Job:
    """The results of one job. Its times are those of the reactor's clock."""

    def __init__(self, name: str, seconds: Callable[[], float], subject: str = "") -> None:
        """
        @param name: a key of L{KINDS}.
        @param seconds: reads the reactor's clock.
        @param subject: which one of its kind.
        """
        self.name, self.subject = name, subject
        self._kind = KINDS[name]
        self._seconds = seconds
        self.reset()

    def reset(self) -> None:
        """Forget all results."""
        self._succeeded_at: float | None = None
        self._failed_at: float | None = None
        self._failing_since: float | None = None
        self._error = ""
        self._failures = 0
        self._deadline = inf

    def started(self) -> None:
        """An attempt begins. The job is overdue if no result follows within the time limit of its kind."""
        self._deadline = min(self._deadline, self._seconds() + self._kind.time_limit)

    def due_in(self, seconds: float) -> None:
        """The next attempt begins in so many seconds. The job is overdue if it has no result in time."""
        self._deadline = self._seconds() + seconds + self._kind.time_limit

    def succeeded(self, ago: float = 0.0) -> None:
        """An attempt has succeeded, now or so many seconds ago."""
        self._succeeded_at = self._seconds() - ago
        self.idle()

    def idle(self) -> None:
        """There is nothing to do, so earlier failures no longer matter. This is not a success."""
        self._failing_since, self._failures, self._deadline = None, 0, inf

    def failed(self, error: BaseException | str) -> None:
        """An attempt has failed."""
        now = self._failed_at = self._seconds()
        if self._failing_since is None:
            self._failing_since = min(now, self._deadline)
        self._failures += 1
        self._error, self._deadline = public_text(error), inf

    def status(self, offset: float) -> JobStatus:
        """@param offset: the time of day minus the time of the reactor's clock."""
        kind, now = self._kind, self._seconds()
        error, failed_at, since = self._error, self._failed_at, self._failing_since
        overdue = now > self._deadline
        if overdue:
            state, failed_at = FAILING, self._deadline
            error = f"no result within {kind.time_limit:g} s" + (f"; before that: {error}" if self._failures else "")
            since = self._deadline if since is None else since
        elif since is not None:
            state = FAILING if self._failures >= kind.failures_min and now - since >= GRACE_SECONDS else RETRYING
        else:
            state = WAITING if self._succeeded_at is None else OK

        def time_of_day(at: float | None) -> int:
            return 0 if at is None else round(at + offset)

        return JobStatus(
            name=self.name,
            subject=self.subject,
            title=kind.title,
            area=kind.area,
            action=kind.action,
            state=state,
            last_success=time_of_day(self._succeeded_at),
            last_error=error,
            last_error_time=time_of_day(failed_at),
            failing_since=time_of_day(since),
            failures=self._failures,
            overdue=overdue,
        )


class NoJob:
    """The C{jobs} of a service that has none, with the reason."""

    def __init__(self, reason: str) -> None:
        self.reason = reason

    def __iter__(self) -> Iterator[Job]:
        return iter(())


class JobRegistry:
    """All jobs of an agent, for the doctor, the UI and the metrics."""

    def __init__(
        self, jobs: Callable[[], Iterable[Job]], seconds: Callable[[], float], now_utc: Callable[[], float]
    ) -> None:
        """
        @param jobs: returns those of the running services.
        @param seconds: reads the reactor's clock, and C{now_utc} the time of day.
        """
        self._jobs, self._seconds, self._now_utc = jobs, seconds, now_utc
        self._offset = now_utc() - seconds()

    def statuses(self) -> tuple[JobStatus, ...]:
        """The status of each job, sorted by name and subject."""
        offset = self._now_utc() - self._seconds()
        if abs(offset - self._offset) > 1:  # otherwise the same time would not always be rounded to the same second
            self._offset = offset
        jobs = sorted(self._jobs(), key=lambda job: (job.name, job.subject))
        return tuple([job.status(self._offset) for job in jobs])
