"""
Tells the other servers of this datacenter about a datacenter that is new in the WAN pool.

A join merges two pools at only two servers. Each gossips the new members a few times, to random members. Those of the
other side know them already and do not pass them on, so a server of this side may miss one until a push/pull, minutes
later. Departure: Consul waits for that.
"""

from __future__ import annotations

from txconsul.gossip.pool import GossipPool
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import server_of

#: Seconds from the first member of a datacenter to the push/pulls. Datacenters that arrive together share them.
DELAY_SECONDS = 1.0


class NewDatacenters:
    """Starts a push/pull with each server of this datacenter when the WAN pool gains another datacenter."""

    def __init__(self, wan: GossipPool, datacenter: str) -> None:
        self._wan = wan
        self._datacenter = datacenter
        self._known: set[str] = set()
        self._is_due = False

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """Handle a gossip event."""
        if pool is not self._wan or not isinstance(event, MemberEvent):
            return
        server = server_of(event.member)
        if server is None or server.datacenter == self._datacenter:
            return
        if event.kind is EventKind.REAP:  # it may have been the last member of its datacenter
            self._known.discard(server.datacenter)
        elif event.kind is EventKind.JOIN and server.datacenter not in self._known:
            self._known.add(server.datacenter)
            if not self._is_due:
                self._is_due = True
                pool.do(lambda node, now: node.swim.alarms.set(now + DELAY_SECONDS, self._exchange))

    def _exchange(self, now: float) -> None:
        self._is_due = False
        core = self._wan.core
        for member in () if core.is_leaving else core.members:
            server = server_of(member) if member.status is MemberStatus.ALIVE and member.name != core.name else None
            if server is not None and server.datacenter == self._datacenter:
                core.swim.exchange(member.address, now, join=False, name=member.name)
