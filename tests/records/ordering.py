"""Compare values whatever the order of their maps."""

from typing import Any


def in_order(value: Any) -> Any:
    """Return the same value with sorted keys in every map: Go writes maps in random order."""
    if isinstance(value, dict):
        return {key: in_order(one) for key, one in sorted(value.items())}
    return [in_order(one) for one in value] if isinstance(value, list) else value
