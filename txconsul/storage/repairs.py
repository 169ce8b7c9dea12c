"""The changes that stores make when they are opened, and a way to postpone them until the start is accepted."""

from __future__ import annotations

from collections.abc import Callable

#: Takes a function that changes files, and calls it at once or later.
Repair = Callable[[Callable[[], object]], None]


def repair_now(change: Callable[[], object]) -> None:
    """Make the change at once."""
    change()


class PostponedRepairs:
    """Collects the changes of several stores, so that a refused start leaves their files as they are."""

    def __init__(self) -> None:
        self._changes: list[Callable[[], object]] | None = []

    def add(self, change: Callable[[], object]) -> None:
        """Keep a change for L{run}. After that, it is made at once."""
        if self._changes is None:
            change()
        else:
            self._changes.append(change)

    def run(self) -> None:
        """Make the changes in their order."""
        changes, self._changes = self._changes or [], None
        for change in changes:
            change()
