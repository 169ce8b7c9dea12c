"""The common beginning of names."""

from __future__ import annotations

from collections.abc import Collection


def common_prefix(names: Collection[str]) -> str:
    """
    Return the longest text with which all names begin. There must be a name.

    >>> common_prefix({"web-1", "web-20", "web-2"}), common_prefix({"web", "web-1"}), common_prefix({"db", "web"})
    ('web-', 'web', '')
    """
    first, last = min(names), max(names)
    for length, character in enumerate(first):
        if character != last[length]:
            return first[:length]
    return first
