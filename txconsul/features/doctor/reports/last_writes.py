"""Finds the client agents of Consul whose writes do not reach the leader."""

from __future__ import annotations

from math import inf

from txconsul.agent.pools.coordinate_sender import interval
from txconsul.door.server_context import ServerContext
from txconsul.gossip.pool import GossipPool

#: An agent sends its coordinate at least every two intervals. It may be late by so many seconds.
LATE_SECONDS = 30.0


class LastWrites:
    """
    Finds client agents whose writes no longer reach the leader, by the time of their last network coordinate.

    Agents of Consul cannot report problems, but they send their coordinates with their agent token. Only accepted
    coordinates count, so a caller without permission cannot change the result. An agent that has sent no coordinate yet
    may have C{disable_coordinates}, and does not count.
    """

    def __init__(self, context: ServerContext, pool: GossipPool) -> None:
        """Begin with no watched members."""
        self._context = context
        self._pool = pool
        #: By member: when its last coordinate was accepted; infinite before the first.
        self._times: dict[str, float] = {}
        #: The last term that was seen, and since when.
        self._term = 0, 0.0

    def watch(self, name: str) -> None:
        """
        Begin to track when a member's network coordinates arrive. Call this when the member has joined or changed.
        """
        self._times[name] = inf

    def forget(self, name: str) -> None:
        """Stop tracking when a member's network coordinates arrive."""
        self._times.pop(name, None)

    def add(self, name: str) -> None:
        """Record that this server has just accepted a network coordinate from a member, if the member is watched."""
        self._term_start()
        if name in self._times:
            self._times[name] = self._context.clock.seconds()

    def is_overdue(self, name: str) -> bool:
        """
        Return whether this server has waited too long for a network coordinate from the gossip member C{name}.

        The result is always False if this server is not the leader, or if L{watch} was not called for the member.
        """
        if name not in self._times or not self._context.status.is_leader:
            return False
        waited = self._context.clock.seconds() - max(self._times[name], self._term_start())
        return waited > 2 * interval(len(self._pool.core.members)) + LATE_SECONDS

    def _term_start(self) -> float:
        """Return when this server first saw the current term. Earlier coordinates may have gone to another leader."""
        if self._term[0] != (term := self._context.consensus.term):
            self._term = term, self._context.clock.seconds()
        return self._term[1]
