"""Durations that may begin with days, for the flags that look into the past."""

from __future__ import annotations

import re

from txconsul.language.go.flags import DURATION

_DAYS = re.compile(r"^(-?)([0-9]+(?:\.[0-9]+)?)d")


def days_as_hours(text: str) -> str:
    """
    Return a duration as Go's syntax has it, which lacks days.

    >>> days_as_hours("-1.5d30m")
    '-36.000000h30m'
    """
    return _DAYS.sub(lambda days: f"{days[1]}{float(days[2]) * 24:f}h", text)


DURATION_WITH_DAYS = DURATION._replace(read=lambda text: DURATION.read(days_as_hours(text)))
