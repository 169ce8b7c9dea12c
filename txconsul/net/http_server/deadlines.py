"""
Timeouts of equal length for many connections. A queue is enough, because the one that starts last expires last.

Starting and stopping one changes a dictionary entry, and a check costs nothing while none has expired. A delayed call
for each would cost more than the request that it limits.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable


class Deadlines[C: Hashable]:
    """
    @param seconds: the length of the timeouts.
    @param expired: called with each connection whose timeout has expired and was removed.
    """

    __slots__ = ("_due", "_expired", "_seconds")

    def __init__(self, seconds: float, expired: Callable[[C], None]) -> None:
        self._seconds = seconds
        self._expired = expired
        self._due: dict[C, float] = {}

    def start(self, connection: C, now: float) -> None:
        """Start or restart a connection's timeout."""
        self._due.pop(connection, None)
        self._due[connection] = now + self._seconds

    def stop(self, connection: C) -> None:
        """Stop a connection's timeout, if there is one."""
        self._due.pop(connection, None)

    def expire(self, now: float) -> None:
        """Remove the timeouts that have expired by C{now}, and call C{expired} with their connections."""
        due = self._due
        while due:
            connection = next(iter(due))
            if due[connection] > now:
                return
            del due[connection]
            self._expired(connection)

    def __len__(self) -> int:
        return len(self._due)
