"""The lists and sentences that several steps of the command print."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

RUN_AGAIN = "Run the command again, with the new token and another -output."
#: The most names in one line.
_NAMES_MAX = 20


def listed(title: str, lines: Iterable[str]) -> str:
    """Return a title with indented lines below it."""
    return "\n  ".join([title, *lines])


def first_names(names: Sequence[str], count: int = 0, limit: int = _NAMES_MAX) -> str:
    """
    Return the first names, and the number of the others.

    >>> first_names(["a", "b", "c"], limit=2), first_names(["a"], count=5)
    ('a, b and 1 more', 'a and 4 more')

    @param count: the number of all names, if C{names} lacks some.
    """
    shown = names[:limit]
    more = max(count, len(names)) - len(shown)
    return ", ".join(shown) + (f" and {more} more" if more else "")
