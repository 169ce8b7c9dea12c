"""A worker for a disk that hangs."""

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred, succeed


class HeldWorker:
    """
    Does its tasks only when the test calls L{release}.

    @ivar tasks: those that wait.
    """

    def __init__(self) -> None:
        self.tasks: list[tuple[Callable[..., Any], tuple[Any, ...], Deferred[Any]]] = []

    def run(self, work: Callable[..., Any], *arguments: Any) -> Deferred[Any]:
        """Queue a task."""
        self.tasks.append((work, arguments, Deferred()))
        return self.tasks[-1][2]

    def release_one(self) -> None:
        """Do the first task."""
        work, arguments, done = self.tasks.pop(0)
        maybeDeferred(work, *arguments).chainDeferred(done)

    def release(self) -> None:
        """Do all tasks, and those that follow from them."""
        while self.tasks:
            self.release_one()

    def close(self) -> Deferred[None]:
        """Nothing."""
        return succeed(None)
