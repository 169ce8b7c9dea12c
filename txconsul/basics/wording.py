"""Puts lists of names and errors of calls into sentences."""

from __future__ import annotations

import re
from collections.abc import Sequence

#: The most names in one sentence.
NAMES_MAX = 5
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


def plain_error(message: str) -> str:
    """
    Return an error message without the prefixes that RPC adds, and without a final full stop.

    >>> plain_error("rpc error making call: rpc error making call: No cluster leader.")
    'No cluster leader'
    """
    return _HOPS.sub("", message).rstrip(".")
