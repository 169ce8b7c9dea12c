"""Observers of a Raft server."""

from __future__ import annotations

from collections.abc import Callable

from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.raft.messages import Role


class Observer:
    """Override the methods that are needed."""

    def role_changed(self, role: Role, term: int) -> None:
        """This server started or stopped leading."""

    def leader_changed(self, leader: str, address: str) -> None:
        """There is another leader; both arguments are empty if there is none."""

    def configuration_changed(self) -> None:
        """A change of the group is committed."""

    def state_replaced(self) -> None:
        """A snapshot has replaced the state: the server's own at its start, its leader's, or an operator's."""

    def caught_up(self) -> None:
        """
        The state has all entries that were committed at the leader's first message after the start of this server.
        Called once. Before that, the state may be empty, or older than what this server served before its restart.
        """

    def consensus_failed(self, reason: Failure) -> None:
        """The server has stopped for good and has logged the reason; the process should exit. Called once."""


class Observers:
    """Calls all observers."""

    log = Logger("txconsul.consensus")

    def __init__(self) -> None:
        self._observers: list[Observer] = []

    def add(self, observer: Observer) -> None:
        """Call C{observer} from now on."""
        self._observers.append(observer)

    def notify(self, what: Callable[[Observer], object]) -> None:
        """Call C{what} with each observer."""
        for observer in list(self._observers):
            try:
                what(observer)
            except Exception:  # an observer's error must not stop this server
                self.log.failure("Error in observer {observer}", observer=observer)
