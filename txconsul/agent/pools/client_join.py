"""
Joins a client agent to its pool with as few push/pulls as possible.

Departure: Consul contacts every address. Each further join sends the whole state back to a server that knows it.
"""

from __future__ import annotations

from contextlib import suppress

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from txconsul.gossip.pool import GossipPool, JoinFailed
from txconsul.gossip.protocol import addr_of, host_of
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.swim.members import Address

#: Packets count as blocked if no server responds to so many pings, with a pause of L{PING_SECONDS} after each.
PINGS = 4
PING_SECONDS = 0.5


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
        self._has_skipped = False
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
        servers = [one for one in pool.core.members.servers() if one.status is MemberStatus.ALIVE]
        if not (servers and pool.has_fetched_state and address in self._alive_addresses()):
            return pool.join(host, port, ignore_old=True, is_automatic=self._is_automatic)
        if any(one.address == address for one in servers):
            # It may be the leader, which registers the node. Gossip would tell it later.
            pool.do(lambda node, now: node.swim.alarms.set(now, lambda _: node.swim.announce_to([address])))
        if not self._has_skipped:
            self._has_skipped = True
            servers.sort(key=lambda one: one.address != address)  # so that agents do not all join the same one
            Deferred.fromCoroutine(self._join_unless_packets_pass(servers))
        return deferLater(pool.clock, 0)  # a provider may return thousands of addresses

    async def _join_unless_packets_pass(self, servers: list[Member]) -> None:
        """
        Join one server after all if none responds to a ping.

        A restarted agent learns from its first join that it counts as failed. Without packets, only a further push/pull
        carries its refutation.
        """
        pool = self._pool
        responded: set[Address] = set()
        for _ in range(PINGS):
            pool.do(lambda node, now: node.ping_members(servers, now + PINGS * PING_SECONDS, responded, now))
            await self._pause()
            if responded:
                return
        for server in servers:
            await pool.wait_for_turn()
            if responded or not pool.running or pool.core.is_leaving:
                return
            with suppress(JoinFailed):
                await pool.join(host_of(server.addr), server.port, ignore_old=True, is_automatic=self._is_automatic)
                return

    def _pause(self) -> Deferred[None]:
        """Wait for L{PING_SECONDS}, with a timer that ends with the pool. The caller continues outside of the core."""
        pool = self._pool
        due: Deferred[float] = Deferred()
        pool.do(lambda node, now: node.swim.alarms.set(now + PING_SECONDS, due.callback))
        return due.addCallback(lambda _: deferLater(pool.clock, 0))

    def _alive_addresses(self) -> set[Address]:
        if self._join_count != self._pool.join_count:
            self._join_count = self._pool.join_count
            self._alive = {one.address for one in self._pool.core.members if one.status is MemberStatus.ALIVE}
        return self._alive
