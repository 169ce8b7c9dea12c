"""Finds the name that a mistyped command, flag, setting or rule probably means."""

from __future__ import annotations

from collections.abc import Iterable

#: Only so many characters of a word are compared, since the time grows with its length.
_CHARACTERS_MAX = 64


def nearest(word: str, known: Iterable[str], similarity_min: float = 0.75) -> str:
    """
    Return the known name that is most like a word, has the same letters, or begins with it; empty if there is none.

    >>> nearest("retry_jion", ["retry_join", "retry_max"]), nearest("colour", ["server"])
    ('retry_join', '')

    @param known: in lower case. The case of the word does not matter.
    @param similarity_min: from 0 for any name to 1 for only the same.
    """
    from difflib import get_close_matches  # idle agents do not load it

    word, names = word[:_CHARACTERS_MAX].lower(), [*known]
    similar = get_close_matches(word, names, 1, similarity_min)
    similar += [name for name in names if sorted(name) == sorted(word)]  # swapped letters make short words unlike
    similar += [name for name in names if len(word) > 1 and name.startswith(word)]
    return similar[0] if similar else ""


def did_you_mean(name: str) -> str:
    """Return the end of an error message that suggests a name; empty without a name."""
    return f'; did you mean "{name}"?' if name else ""
