"""Names, figures and errors in the words of findings."""

from __future__ import annotations

import re
import shlex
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
    @param count: how many there are, if more than these.

    >>> join_names(["a", "b"]), join_names(["a", "b"], 7)
    ('a, b', 'a, b and 5 more')
    """
    shown = names[:NAMES_MAX]
    more = max(count, len(names)) - len(shown)
    return ", ".join(shown) + (f" and {more} more" if more else "")


def only_name(names: Sequence[str]) -> str:
    """The subject of a finding about these."""
    return names[0] if len(names) == 1 else ""


def force_leave(node: str) -> str:
    """
    The command for copying into a shell. A member of the gossip pool chooses its name itself.

    >>> force_leave("a; b"), force_leave("-wan")
    ("txconsul force-leave 'a; b'", 'txconsul force-leave -- -wan')
    """
    return with_name("txconsul force-leave", node)


def with_name(command: str, name: str) -> str:
    """Add a name to a command, so that neither a shell nor the command's flags read it as something else."""
    return f"{command} {'-- ' if name.startswith('-') else ''}{shlex.quote(name)}"


def plain_error(message: str) -> str:
    """
    An error without the prefixes of RPC, and without a full stop.

    >>> plain_error("rpc error making call: rpc error making call: No cluster leader.")
    'No cluster leader'
    """
    return _HOPS.sub("", message).rstrip(".")


def format_size(count: int) -> str:
    """Bytes in MiB or GiB."""
    return f"{count / (1 << 30):.1f} GiB" if count >= 1 << 30 else f"{count / (1 << 20):.0f} MiB"


def format_age(seconds: int) -> str:
    """Seconds in the largest unit."""
    for size, unit in ((DAY, "day"), (3600, "hour"), (60, "minute")):
        if seconds >= size:
            count = seconds // size
            return f"{count} {unit}{'' if count == 1 else 's'}"
    return "less than a minute"
