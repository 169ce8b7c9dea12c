"""An event that can have several listeners."""

from __future__ import annotations

from collections.abc import Callable


class EventSource[**Arguments, Result]:
    """
    Calls the listeners of one event, in the order in which they were added.

    >>> source = EventSource()
    >>> source.listen(abs)
    >>> source.listen(str)
    >>> source.notify(-1)
    [1, '-1']
    """

    def __init__(self) -> None:
        self._listeners: list[Callable[Arguments, Result]] = []

    def listen(self, listener: Callable[Arguments, Result]) -> None:
        """Call a function at each later event."""
        self._listeners.append(listener)

    def notify(self, *arguments: Arguments.args, **keywords: Arguments.kwargs) -> list[Result]:
        """Call each listener, and return their results."""
        return [listener(*arguments, **keywords) for listener in self._listeners]
