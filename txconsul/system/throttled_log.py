"""A log with a rate limit, for lines that other agents and clients can cause, so that they cannot fill the log."""

from __future__ import annotations

from collections.abc import Callable
from functools import partialmethod
from typing import Any

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger, LogLevel
from twisted.python.failure import Failure

#: Seconds for which the limits count.
INTERVAL = 60.0
#: The most lines of one kind in an interval.
LINES_MAX = 20
#: The number of lines that were left out is logged when it reaches this, and then each time it has grown tenfold.
FIRST_COUNT = 100
#: A longer value is cut.
VALUE_CHARACTERS_MAX = 4096


class _Kind:
    """
    The counts for one kind of log line in one interval of the rate limit. Lines are of the same kind if they have the
    same level and format string.

    @ivar ends_at: the time at which the interval ends.
    @ivar left_out: how many lines were left out since the last one that was logged, even if that was in an earlier
        interval.
    @ivar report_at: the value of C{left_out} at which a line is logged despite the limit, to report that number.
    @ivar subjects: what the logged lines were about, such as hosts, with one element for each line.
    """

    __slots__ = ("ends_at", "left_out", "report_at", "subjects")

    def __init__(self, ends_at: float, left_out: int) -> None:
        self.ends_at = ends_at
        self.left_out = left_out
        self.report_at = FIRST_COUNT
        self.subjects: set[object] = set()


class ThrottledLog:
    """
    Logs at most L{LINES_MAX} lines of one kind in L{INTERVAL} seconds. Lines are of the same kind if they have the same
    level and format string. Within that limit, it logs only one line for each subject, such as a host. The next line of
    a kind that is logged says how many were left out.

    @param clock: a reactor, or a function that returns the time in seconds.
    @ivar logger: the underlying logger, for lines that need no limit.
    @ivar _kinds: the counts of the current interval, by level and format string.
    """

    def __init__(self, clock: IReactorTime | Callable[[], float], namespace: str = "txconsul.rpc") -> None:
        self.logger = Logger(namespace)
        self._seconds = clock if callable(clock) else clock.seconds
        self._kinds: dict[tuple[object, str], _Kind] = {}

    def emit(self, level: Any, subject: object, text: str, /, **values: object) -> bool:
        """
        Log a line, unless its subject was already logged in this interval, or the interval has had too many lines of
        this kind. The next line that is logged says how many were left out. When that number has reached
        L{FIRST_COUNT}, a line is logged despite these limits to report it. Each further report in the same interval
        needs ten times as many.

        @param subject: what the line is about, such as a host; None to log repeated lines too, up to the limit.
        @param text: the format. It must be a constant, since it identifies the kind.
        @param values: the values for the fields of the format.
        @return: whether the line was logged.
        """
        now = self._seconds()
        kind = self._kinds.get((level, text))
        if kind is None or now >= kind.ends_at:
            kind = self._kinds[level, text] = _Kind(now + INTERVAL, 0 if kind is None else kind.left_out)
        if subject not in kind.subjects and len(kind.subjects) < LINES_MAX:
            # A line without a subject gets a unique one, so that it counts for the limit and matches no other line.
            kind.subjects.add(object() if subject is None else subject)
        elif kind.left_out < kind.report_at:
            kind.left_out += 1
            return False
        else:
            # So many lines were left out that this one is logged to report them.
            kind.report_at *= 10
        shown = {name: _shorten(value) for name, value in values.items()}
        if kind.left_out:
            text += " (similar lines left out: {left_out})"
            shown["left_out"], kind.left_out = kind.left_out, 0
        self.logger.emit(level, text, **shown)
        return True

    info = partialmethod(emit, LogLevel.info)
    warn = partialmethod(emit, LogLevel.warn)
    error = partialmethod(emit, LogLevel.error)

    def failure(self, text: str, reason: Failure, /, **values: object) -> None:
        """Log an unexpected error with its traceback, unless the interval has had too many lines with this format."""
        self.emit(LogLevel.critical, None, text, log_failure=reason, **values)


def _shorten(value: object) -> object:
    """Return the start of the text of a string or exception that is too long to log, and any other value unchanged."""
    if isinstance(value, str | Exception) and len(text := str(value)) > VALUE_CHARACTERS_MAX:
        return text[:VALUE_CHARACTERS_MAX] + "..."
    return value
