"""
Finds the log entry at which a time of day was reached, although the leaders' clocks may have been wrong.

An entry has two times. The leader has noted one, by a clock that may have jumped. The other follows from the entry's
age, which no jump changes. But the age leaves out a server's downtime and lag, so it only gives the latest time at
which the entry can have been written.
"""

from __future__ import annotations

from txconsul.language.duration import SECOND

#: Clocks that differ by less than this count as equal.
_TOLERANCE = SECOND


class ClockWentBack(Exception):
    """The times of the entries do not tell which of them are before the requested time."""


class SinceSearch:
    """Gets the entries one after the other, the newest first. All times are in ns."""

    def __init__(self, since: int, now: int) -> None:
        self._since = since
        self._now = now
        self._was_ahead = False
        #: The highest noted time below C{since}; None before the first.
        self._passed: int | None = None

    @property
    def has_passed(self) -> bool:
        """Whether the last entry seems to be before the requested time. Older ones are needed only to confirm that."""
        return self._passed is not None

    def is_over(self, time: int, age: int) -> bool:
        """
        Take the next entry, and return whether it and all older ones are certainly before the requested time.

        @raise ClockWentBack: the entries so far may include too many, or too few.
        """
        latest = self._now - age
        is_ahead = time > latest + _TOLERANCE
        if self._passed is None and time >= self._since:
            if not is_ahead or latest >= self._since:
                self._was_ahead |= is_ahead
                return False
            if self._was_ahead:  # so it was corrected only after the requested time
                raise ClockWentBack
            return True
        if self._passed is None:
            self._passed = time
        elif not is_ahead:
            if time >= min(self._since, self._passed + _TOLERANCE):
                raise ClockWentBack
            self._passed = max(self._passed, time)
        return latest < self._since
