"""
Joins a client agent to its pool with as few push/pulls as possible.

Departure: Consul contacts every address. Each further join sends the whole state back to a server that knows it.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from txconsul.gossip.pool import GossipPool
from txconsul.gossip.protocol import addr_of
from txconsul.serf.messages import MemberStatus
from txconsul.swim.members import Address


class ClientJoin:
    """One pass of a client agent over its configured addresses."""

    def __init__(self, pool: GossipPool, *, is_automatic: bool) -> None:
        """
        Prepare the pass.

        @param is_automatic: see L{GossipPool.join}.
        """
        self._pool = pool
        self._is_automatic = is_automatic
        self._is_first = True
        #: The addresses of the alive members, as they were after so many joins of the pool.
        self._alive: set[Address] = set()
        self._join_count = 0

    def wait_for_turn(self) -> Deferred[None]:
        """Wait before an address. The first one also waits for the snapshot's rejoin, which begins just before."""
        is_first, self._is_first = self._is_first, False
        return self._pool.wait_for_turn(after_new_joins=is_first)

    def join(self, host: str, port: int) -> Deferred[None]:
        """Join through an address, unless the agent knows an alive member there, and an alive server."""
        pool, address = self._pool, (addr_of(host), port)
        servers = [one.address for one in pool.core.members.servers() if one.status is MemberStatus.ALIVE]
        if not (servers and pool.has_fetched_state and address in self._alive_addresses()):
            return pool.join(host, port, ignore_old=True, is_automatic=self._is_automatic)
        if address in servers:  # it may be the leader, which registers the node; gossip would tell it later
            pool.do(lambda node, now: node.swim.alarms.set(now, lambda _: node.swim.announce_to([address])))
        return deferLater(pool.clock, 0)  # a provider may return thousands of addresses

    def _alive_addresses(self) -> set[Address]:
        if self._join_count != self._pool.join_count:
            self._join_count = self._pool.join_count
            self._alive = {one.address for one in self._pool.core.members if one.status is MemberStatus.ALIVE}
        return self._alive
