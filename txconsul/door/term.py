"""How the leader's duties write, so that a decision never reaches another leader or a restored state."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import Deferred, fail

from txconsul.door.method_registry import Method, Request, Result, call_method
from txconsul.errors import LeadershipLost, NoLeader, Unavailable
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.query import ITSELF
from txconsul.state.commands import encode_command

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


class RestoreUnderWay(Unavailable):
    """The write was not proposed, because it could be applied to another state than the one that was read."""

    text = "a snapshot is being restored"


#: The errors of a write during a change of leaders or a restore. A duty that still runs decides again.
INTERRUPTIONS = (NoLeader, LeadershipLost, RestoreUnderWay)


class Term:
    """One leadership of this server over one state. Work that waits takes it before it reads the state."""

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._number = server.consensus.term if server.status.is_leader else None
        self._tables = server.store.tables

    def check(self) -> None:
        """Raise an error if the term has ended, or while a restore may end it."""
        server = self._server
        if not server.status.is_leader or server.consensus.term != self._number:
            raise LeadershipLost()
        if server.consensus.is_restoring or server.store.tables is not self._tables:
            raise RestoreUnderWay()

    def propose(self, command: Command, record: Record, *, ignorable: bool = False) -> Deferred[Any]:
        """Commit a command, and return its result. This fails like L{check}."""
        try:
            self.check()
        except Unavailable:
            return fail()
        return self._server.consensus.propose(encode_command(command, record, ignorable=ignorable), record)

    def write(self, method: Method[Request, Result], request: Request) -> Deferred[Result]:
        """Call a write method. This fails like L{check}: the door neither holds it, nor forwards it to a leader."""
        return call_method(partial(self._server.call_in_term, term=self), method, request, ITSELF)


#: Returns the present term, for the duties that are made before the server's context.
CurrentTerm = Callable[[], Term]
