"""Names, figures and errors in the words of findings."""

from __future__ import annotations

import re
from collections.abc import Sequence

DAY = 86400
#: The most names in one sentence.
NAMES_MAX = 5
#: The most names in the list of a finding's machines.
NODES_MAX = 100
#: The command that gives an agent another token of its own.
SET_AGENT_TOKEN = "txconsul acl set-agent-token agent SECRET_ID"
#: What each agent that forwards a call puts before its error.
_HOPS = re.compile(r"rpc error (making call|getting client): |failed to get conn: ")


def join_names(names: Sequence[str], count: int = 0) -> str:
    """
    Join names with commas for use in a sentence. After L{NAMES_MAX} names, the text ends with a count, such as "and 4
    more".

    @param count: how many names there are in all, if C{names} has only some of them.
    """
    shown = names[:NAMES_MAX]
    more = max(count, len(names)) - len(shown)
    return ", ".join(shown) + (f" and {more} more" if more else "")


def counted(number: int, noun: str) -> str:
    """Return a number with a noun in the singular or the plural, such as "3 servers"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def only_name(names: Sequence[str]) -> str:
    """Return the only name in C{names}, or an empty string if there are none or several."""
    return names[0] if len(names) == 1 else ""


def plain_error(message: str) -> str:
    """
    Return an error message without the prefixes that RPC adds, and without a final full stop.

    >>> plain_error("rpc error making call: rpc error making call: No cluster leader.")
    'No cluster leader'
    """
    return _HOPS.sub("", message).rstrip(".")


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
