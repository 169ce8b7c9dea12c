"""Names, figures and errors in the words of findings."""

from __future__ import annotations

from collections.abc import Sequence

DAY = 86400
#: The most names in the list of a finding's machines.
NODES_MAX = 100
#: The command that gives an agent another token of its own.
SET_AGENT_TOKEN = "txconsul acl set-agent-token agent SECRET_ID"


def counted(number: int, noun: str) -> str:
    """Return a number with a noun in the singular or the plural, such as "3 servers"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def only_name(names: Sequence[str]) -> str:
    """Return the only name in C{names}, or an empty string if there are none or several."""
    return names[0] if len(names) == 1 else ""


def is_timeout(error: str) -> bool:
    """Return whether an error says only that the doctor got no response in time."""
    return error.startswith("no response within")


def format_size(count: int) -> str:
    """Return a number of bytes as text in MiB or GiB, such as "1.5 GiB"."""
    return f"{count / (1 << 30):.1f} GiB" if count >= 1 << 30 else f"{count / (1 << 20):.0f} MiB"


def format_age(seconds: int) -> str:
    """
    Return a number of seconds as text in whole days, hours or minutes, such as "3 hours". Below a week, the hours
    follow the days, so that almost three days do not appear as two.
    """
    days, rest = divmod(seconds, DAY)
    if 0 < days < 7 and rest >= 3600:
        return f"{format_age(days * DAY)} and {format_age(rest)}"
    for size, unit in ((DAY, "day"), (3600, "hour"), (60, "minute")):
        if seconds >= size:
            return counted(seconds // size, unit)
    return "less than a minute"
