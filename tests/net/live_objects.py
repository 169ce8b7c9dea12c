"""Count the objects in memory."""

from __future__ import annotations

import gc


def count(kind: type) -> int:
    """The number of objects of a class."""
    return sum(type(instance) is kind for instance in gc.get_objects())
