"""The maximum nesting of objects and lists, for HCL and JSON."""

from __future__ import annotations

from gc import get_referents

#: Deeper than any configuration or request, and shallow enough for recursive functions.
DEPTH_MAX = 64
#: The text of the error.
TOO_DEEP = f"more than {DEPTH_MAX} objects and lists in each other"


def is_deep(value: object) -> bool:
    """Return whether parsed JSON nests deeper than L{DEPTH_MAX}. It must consist of built-in types only."""
    level = [value]
    for _ in range(DEPTH_MAX):
        level = get_referents(*level)  # the items of all dicts and lists, without a loop in Python
    return any(isinstance(item, (dict, list)) for item in level)
