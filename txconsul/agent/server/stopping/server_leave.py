"""
How a server stops or leaves its Raft group, so that the others keep a leader and a majority.

Source: Consul's documentation of C{consul leave}; Raft's dissertation, 3.10 (leadership transfer) and 4.2.2 (a leader
that removes itself).
"""

from __future__ import annotations

from contextlib import suppress

from twisted.internet.defer import Deferred, TimeoutError
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.errors import TxconsulError
from txconsul.raft.runner import Consensus
from txconsul.records.raft.log import Suffrage

#: Seconds that a leader waits, before it stops, until another server has taken over.
TRANSFER_SECONDS = 1.0
#: Seconds that a server waits until the others have removed it from the group.
REMOVAL_SECONDS = 5.0
#: Seconds between two checks of that.
_CHECK_SECONDS = 0.05


class ServerLeave:
    """
    The leave of one server.

    @ivar has_started: whether this server wants to be removed from the group.
    """

    _log = Logger("txconsul.agent")

    def __init__(self, id: str, consensus: Consensus, clock: IReactorTime) -> None:
        """@param id: the server's ID."""
        self._id = id
        self._consensus = consensus
        self._clock = clock
        self._leads = False
        self.has_started = False

    async def before_stop(self) -> None:
        """
        A leader transfers leadership, so that the others need not notice its absence and wait for an election. This
        never fails.
        """
        self._consensus.begin_stop()
        if self._consensus.is_leader and self._has_other_voters():
            self._log.info("Transferring leadership before this server stops")
            with suppress(TxconsulError, TimeoutError):  # the others will elect a leader without its help
                await self._consensus.transfer_leadership().addTimeout(TRANSFER_SECONDS, self._clock)

    def _has_other_voters(self) -> bool:
        return sum(server.suffrage == Suffrage.VOTER for server in self._consensus.configuration.servers) > 1

    @property
    def may_still_count(self) -> bool:
        """Whether other voters may still count this server for their majority."""
        servers = self._consensus.configuration.servers
        return self._has_other_voters() and any(it.id == self._id and it.suffrage == Suffrage.VOTER for it in servers)

    async def hand_over(self) -> None:
        """
        A leader transfers leadership; if no other server can take it, it removes itself from the group. This never
        fails: the server leaves in any case.
        """
        consensus = self._consensus
        self.has_started = True
        consensus.begin_stop()
        self._leads = consensus.is_leader
        if not self._leads or not self._has_other_voters():
            return
        try:
            await consensus.transfer_leadership()
            self._leads = False
            return
        except TxconsulError as error:
            self._log.warn("Leadership could not be handed over: {error}", error=error)
        try:
            await consensus.remove(self._id)
        except TxconsulError as error:
            self._log.error("This server could not take itself out of the group: {error}", error=error)

    async def wait_for_removal(self) -> None:
        """
        A follower waits until the leader has removed it from the group, or until L{REMOVAL_SECONDS} have passed: if it
        stopped earlier, the others could lose their majority.
        """
        if self._leads:
            return
        deadline = self._clock.seconds() + REMOVAL_SECONDS
        while any(server.id == self._id for server in self._consensus.configuration.servers):
            if self._clock.seconds() >= deadline:
                self._log.warn("The leader did not remove this server from the Raft group in time")
                return
            pause: Deferred[None] = deferLater(self._clock, _CHECK_SECONDS)
            await pause
