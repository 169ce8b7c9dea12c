"""
Counts the failures at each entrance of an agent, and decides which of them last.

A request that succeeds does no work here: the number of all requests is read from the metrics, when one fails.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.errors import ForbiddenAddress, PermissionDenied, RetryLater, TooManyRequests, TxconsulError
from txconsul.records.operator.entrances import (
    ENTRANCES,
    FAULT,
    LIMIT,
    OWN_TOKEN,
    PROXIES,
    RECURSORS,
    SETTING,
    EntranceFailure,
)

#: Failures last if they go on for so many seconds, in at least so many different seconds.
LASTING_SECONDS, SECONDS_MIN = 5.0, 3
#: The most different errors of proxies in one failure.
_PROXY_ERRORS_MAX = 8
#: They have ended after so many seconds without one. If requests succeed, the second time may be enough.
GAP_SECONDS, RECOVERED_SECONDS = 10.0, 2.0
#: If no request succeeds between them, failures may be so many seconds apart.
RARE_SECONDS = 120.0
#: The share is that of so many seconds.
WINDOW_SECONDS = 15.0
#: A smaller share of the requests is no finding.
SHARE_MIN = 0.01
#: Requests a second that are still modest. Above that, a limit that serves some of them does what it is for.
MODEST_RATE = 20.0
#: The most subjects in a report.
SUBJECTS_MAX = 5

_UNKNOWN_TOKEN = re.compile("(rpc error making call: )*ACL not found")


def cause_of(error: object, has_own_token: bool = False) -> str:
    """
    Return why a request has failed; nothing for its caller's own mistake.

    @param has_own_token: the request had a token of the agent.
    """
    if not isinstance(error, TxconsulError):
        return FAULT
    if has_own_token and isinstance(error, PermissionDenied) and _UNKNOWN_TOKEN.fullmatch(str(error)):
        return OWN_TOKEN
    if isinstance(error, ForbiddenAddress):
        return SETTING
    if isinstance(error, TooManyRequests | RetryLater) or error.is_limit:
        return LIMIT
    return FAULT if error.is_fault else ""


def _text_of(error: object) -> str:
    """Return the text of an error. That of an unexpected exception may quote anything, so only the log has it."""
    if isinstance(error, ForbiddenAddress):
        return f"{error} by http_config.allow_write_http_from"
    if isinstance(error, TxconsulError | str):
        return str(error)
    return f"{TxconsulError.text} ({type(error).__name__}); the log has its traceback"


class _Mark(NamedTuple):
    """The numbers of failures and of all requests at the time of a failure."""

    at: float
    failures: int
    requests: int


class _Series:
    """Failures without a long gap between them. It keeps the first one of each second, and the last."""

    def __init__(self, requests: Callable[[], int], now: float) -> None:
        self._requests = requests
        self.began = now
        self.last = _Mark(now, 0, 0)
        self.error = ""
        self._marks: deque[_Mark] = deque()

    def is_continued(self, now: float) -> bool:
        """Return whether a failure at this time belongs to this series."""
        quiet = now - self.last.at
        return quiet <= GAP_SECONDS or (quiet <= RARE_SECONDS and self._requests() == self.last.requests + 1)

    def add(self, now: float, error: str) -> None:
        self.error, self.last = error, _Mark(now, self.last.failures + 1, self._requests())
        marks = self._marks
        if not marks or now - marks[-1].at >= 1.0:
            marks.append(self.last)
            while len(marks) > SECONDS_MIN and now - marks[0].at > WINDOW_SECONDS:
                marks.popleft()

    def counts(self) -> tuple[int, int]:
        """Return the recent failures, and all requests from the first of them to the last."""
        first, last = self._marks[0], self.last
        failures = last.failures - first.failures + 1
        return failures, max(last.requests - first.requests + 1, failures)

    def lasts(self, now: float, cause: str, needs_majority: bool) -> bool:
        duration, since_failure = self.last.at - self._marks[0].at, now - self.last.at
        if duration < LASTING_SECONDS or len(self._marks) < SECONDS_MIN:
            return False
        failures, requests = self.counts()
        mean_interval = duration / (failures - 1)
        has_served = self._requests() > self.last.requests + 1  # the failure itself may be counted afterwards
        if since_failure > max(GAP_SECONDS, 2 * mean_interval):
            return False
        if has_served and since_failure > min(max(RECOVERED_SECONDS, 2 * mean_interval), GAP_SECONDS):
            return False
        is_deliberate = cause in (LIMIT, SETTING)
        if is_deliberate and failures < requests and requests / duration > MODEST_RATE:
            return False
        return 2 * failures > requests if needs_majority or is_deliberate else failures >= SHARE_MIN * requests


class Entrance:
    """
    The failures at one entrance.

    @ivar requests: counts all of them, at an entrance that has no metric for that.
    """

    def __init__(self, name: str, seconds: Callable[[], float]) -> None:
        self._name = name
        self._seconds = seconds
        self.requests = 0
        self._series: dict[tuple[str, str], _Series] = {}
        self._standing: dict[Hashable, tuple[float, str, str]] = {}

    def failed(self, cause: str, error: object, subject: str = "", requests: Callable[[], int] | None = None) -> None:
        """
        Count a failure, unless it has no cause.

        @param subject: requests with different subjects are judged separately. There must be few subjects.
        @param requests: returns the number of requests with this subject; the default is C{self.requests}.
        """
        if cause:
            now, series = self._seconds(), self._series.get((cause, subject))
            if series is None or not series.is_continued(now):
                series = self._series[cause, subject] = _Series(requests or (lambda: self.requests), now)
            series.add(now, _text_of(error))

    async def track[T](self, attempt: Awaitable[T], cause: Callable[[TxconsulError], str]) -> T:
        """Await a request, and count it and its failure. @param cause: returns an error's cause, or "" for none."""
        try:
            result = await attempt
        except TxconsulError as error:
            self.requests += 1
            self.failed(cause(error), error)
            raise
        self.requests += 1
        return result

    def keeps_failing(self, client: Hashable, cause: str, error: object) -> None:
        """Note that a connected client is not served, until L{forget}. Then C{requests} is the number of clients."""
        since = self._standing[client][0] if client in self._standing else self._seconds()
        self._standing[client] = since, cause, _text_of(error)

    def forget(self, client: Hashable) -> None:
        """Note that a client is served again, or has gone."""
        self._standing.pop(client, None)

    def lasting(self) -> Iterator[EntranceFailure]:
        """Return the failures that last, for each subject and client."""
        now, template = self._seconds(), EntranceFailure(entrance=self._name)
        for (cause, subject), series in sorted(self._series.items(), key=lambda item: item[1].last.at):
            # A recursor that works may still not respond for some names.
            if series.lasts(now, cause, needs_majority=self._name == RECURSORS):
                failures, requests = series.counts()
                failure = replace(template, cause=cause, failures=failures, requests=requests, error=series.error)
                yield replace(failure, subjects=(subject,) if subject else (), age=int(now - series.began))
        by_cause: dict[str, list[tuple[float, str]]] = {}
        for since, cause, error in self._standing.values():
            if now - since >= LASTING_SECONDS:
                by_cause.setdefault(cause, []).append((since, error))
        for cause, errors in by_cause.items():
            failure = replace(template, cause=cause, failures=len(errors), requests=max(self.requests, len(errors)))
            error = _different_errors([text for _, text in errors]) if self._name == PROXIES else errors[-1][1]
            yield replace(failure, age=int(now - min(errors)[0]), error=error)


def _different_errors(errors: list[str]) -> str:
    """Join the last errors of proxies, each of the form C{proxy ID: text}. One proxy stands for all with its text."""
    by_text = {error.partition(": ")[2]: error for error in errors}
    return "; ".join([*by_text.values()][-_PROXY_ERRORS_MAX:])


class Entrances:
    """
    All entrances of an agent, by their names.

    @ivar checks: each returns the failures that a small request would have, without sending one.
    """

    def __init__(self, seconds: Callable[[], float]) -> None:
        self.seconds = seconds
        self._entrances = {name: Entrance(name, seconds) for name in ENTRANCES}
        self.checks: list[Callable[[], Iterable[EntranceFailure]]] = []

    def __getitem__(self, name: str) -> Entrance:
        return self._entrances[name]

    def failures(self, probed: Iterable[EntranceFailure] = ()) -> list[EntranceFailure]:
        """
        Return one failure for each entrance and cause. Their errors may still have secrets.

        @param probed: the failures that probes have just found.
        """
        counted = [failure for entrance in self._entrances.values() for failure in entrance.lasting()]
        failures_by_kind: dict[str, list[EntranceFailure]] = {}
        for failure in [*counted, *probed, *[failure for check in self.checks for failure in check()]]:
            failures_by_kind.setdefault(failure.kind, []).append(failure)
        return [
            replace(
                of_kind[-1],
                subjects=tuple(sorted({subject for one in of_kind for subject in one.subjects})[:SUBJECTS_MAX]),
                failures=sum(one.failures for one in of_kind),
                requests=sum(one.requests for one in of_kind),
                age=max(one.age for one in of_kind),
            )
            for of_kind in failures_by_kind.values()
        ]
