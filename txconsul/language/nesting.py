"""The maximum nesting of objects and lists, for HCL and JSON."""

from __future__ import annotations

#: Deeper than any configuration or request, and shallow enough for recursive functions.
DEPTH_MAX = 64
#: The text of the error.
TOO_DEEP = f"more than {DEPTH_MAX} objects and lists in each other"


def is_deep(value: object) -> bool:
    """Return whether dicts and lists nest deeper than L{DEPTH_MAX}."""
    level = [value] if isinstance(value, (dict, list)) else []
    for _ in range(DEPTH_MAX):
        level = [
            inner
            for outer in level
            for inner in (outer.values() if isinstance(outer, dict) else outer)
            if isinstance(inner, (dict, list))
        ]
    return bool(level)
