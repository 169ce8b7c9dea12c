"""The load of the last hour. It is read from the metrics at the end of each interval, so requests pay nothing."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.metrics.metrics import INTERVAL_SECONDS, Metrics
from txconsul.records.operator.timeline import POINTS, STEP_SECONDS, LoadPoint, LoadSeries


class LoadHistory:
    """The load of this server. @ivar points: the oldest first."""

    def __init__(self, metrics: Metrics) -> None:
        """Begin without points."""
        self._metrics = metrics
        self._calls, self._errors = metrics.counter("rpc.request"), metrics.counter("requests.failed")
        self._commits = metrics.sample("raft.commitTime")
        self.points: deque[LoadPoint] = deque(maxlen=POINTS)

    def add_interval(self, end: int) -> None:
        """Add the metrics' current interval, which ends at these seconds since 1970."""
        step, commits, points = (end - INTERVAL_SECONDS) // STEP_SECONDS, self._commits, self.points
        point = points.pop() if points and points[-1].step == step else LoadPoint()
        points.append(
            LoadPoint(
                step=step,
                seconds=point.seconds + INTERVAL_SECONDS,
                requests=point.requests + self._metrics.count_of("api.http") + self._calls.count,
                errors=point.errors + self._errors.count,
                commits=point.commits + commits.count,
                commit_sum=point.commit_sum + commits.sum,
                commit_max=max(point.commit_max, commits.most),
            )
        )


def to_series(points: Sequence[LoadPoint], now: int) -> LoadSeries:
    """Add up the points of all servers. @param now: in ns since 1970."""
    first_step = (now // SECOND - INTERVAL_SECONDS) // STEP_SECONDS - POINTS + 1
    steps: list[list[LoadPoint]] = [[] for _ in range(POINTS)]
    for point in points:
        if first_step <= point.step < first_step + POINTS and point.seconds > 0:
            steps[point.step - first_step].append(point)
    return LoadSeries(
        start=pack_time(first_step * STEP_SECONDS * SECOND),
        requests=tuple([_rounded(step, sum([one.requests / one.seconds for one in step])) for step in steps]),
        errors=tuple([_rounded(step, sum([one.errors / one.seconds for one in step])) for step in steps]),
        commit_time=tuple([_mean_commit_time(step) for step in steps]),
        commit_time_max=tuple(
            [max([round(one.commit_max, 3) for one in step if one.commits], default=None) for step in steps]
        ),
    )


def _rounded(step: Sequence[LoadPoint], value: float) -> float | None:
    return round(float(value), 3) if step else None


def _mean_commit_time(step: Sequence[LoadPoint]) -> float | None:
    commits = sum([point.commits for point in step])
    return round(sum([point.commit_sum for point in step]) / commits, 3) if commits else None
