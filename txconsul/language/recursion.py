"""
Work on deep trees without Python's stack.

How much of that stack is free depends on the caller, but all servers must get the same result for the same text.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from typing import Any

#: A call of a recursive function. It yields each recursive call that it makes, and is sent that call's result.
type Recursive[T] = Generator[Any, Any, T]


def run_recursive[T](call: Recursive[T]) -> T:
    """Run a recursive function, and return its result. An error ends all calls: the outer ones cannot catch it."""
    calls = [call]
    result: Any = None
    while calls:
        try:
            calls.append(calls[-1].send(result))
            result = None
        except StopIteration as end:
            calls.pop()
            result = end.value
    return result  # type: ignore[no-any-return]


def tree_height[T](root: T, children: Callable[[T], Iterable[T]]) -> int:
    """Return the number of nodes on the longest path from the root."""
    level, height = [root], 0
    while level:
        level, height = [child for node in level for child in children(node)], height + 1
    return height
