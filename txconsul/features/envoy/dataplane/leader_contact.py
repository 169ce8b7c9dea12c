"""
Whether a server's state is new enough for proxies without an agent. Their queries are stale reads, so a server that is
cut off from the leader would keep them on old intentions, or even take them back to these.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from txconsul.errors import TooManyRequests
from txconsul.system.scheduling.alarm import Alarm

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: The longest time in seconds without contact to a leader. An election takes less, and must not move any proxy.
CONTACT_SECONDS_MAX = 30.0
#: Seconds between two checks.
CHECK_SECONDS = 1.0


class ServerOutdated(TooManyRequests):
    """Only the gRPC status of its base class makes a dataplane choose another server."""

    text = "this server has no recent contact with a leader, please try another"


def is_recent(last_contact: float | None) -> bool:
    """@param last_contact: seconds since a server's last contact with a leader; None or negative if it had none."""
    return last_contact is not None and 0 <= last_contact <= CONTACT_SECONDS_MAX


class LeaderContact:
    """Tells the streams of one server when its state has become too old."""

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._subscribers: dict[Callable[[], object], None] = {}
        self._checks = Alarm(server.clock, self._check)

    def require(self) -> None:
        """@raise ServerOutdated: the state is too old, or has not caught up since the start."""
        if not self._is_current():
            raise ServerOutdated()

    def subscribe(self, outdated: Callable[[], object]) -> None:
        """@param outdated: called at each check that finds the state too old."""
        if not self._subscribers:
            self._checks.start(CHECK_SECONDS)
        self._subscribers[outdated] = None

    def unsubscribe(self, outdated: Callable[[], object]) -> None:
        """Undo L{subscribe}."""
        del self._subscribers[outdated]
        if not self._subscribers:
            self._checks.cancel()

    def _is_current(self) -> bool:
        return self._server.status.caught_up and is_recent(self._server.consensus.state_age())

    def _check(self) -> None:
        self._checks.start(CHECK_SECONDS)
        if not self._is_current():
            self._server.log.warn(
                "streams", "Ending the streams of dataplanes until this server follows a leader again"
            )
            for outdated in [*self._subscribers]:
                outdated()
