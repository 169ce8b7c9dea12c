"""Count the objects in memory."""

import gc


def count(kind: type) -> int:
    """The number of objects of a class."""
    return sum(type(instance) is kind for instance in gc.get_objects())
