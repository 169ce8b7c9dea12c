"""The flag that names the period of a rehearsal."""

from __future__ import annotations

from txconsul.cli.command_call import Call, Failed
from txconsul.cli.durations import DURATION_WITH_DAYS
from txconsul.language.duration import SECOND
from txconsul.language.go.flags import Flag

SINCE_FLAG = Flag(
    "since",
    DURATION_WITH_DAYS,
    "In a rehearsal, the record of calls must reach back so far, and earlier calls do not count. "
    "By default it must reach back 24h, and all calls count.",
)


def seconds_of(call: Call, flag: str) -> int:
    """Return the duration of a flag, rounded up; 0 if it is not given. @raise Failed: it is not above 0."""
    if flag in call.flags.given and call.flags[flag] <= 0:
        raise Failed(f"-{flag} needs a duration above 0")
    return int(-(-call.flags[flag] // SECOND))


def check_since(call: Call) -> None:
    """Refuse C{-since} in a real write, whose user may have meant a rehearsal. @raise Failed: so, or it is invalid."""
    if seconds_of(call, "since") and not call.flags["dry-run"]:
        raise Failed("-since needs -dry-run")
