"""
Join all servers of this datacenter to the WAN pool.

So only one server has to join the WAN pool explicitly. Source: Consul's documentation of WAN federation;
docs/internals/wire/gossip.md, section 7.
"""

from __future__ import annotations

from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.agent.pools.tags import wan_name_of
from txconsul.gossip.pool import GossipPool, JoinFailed
from txconsul.metrics.jobs import NoJob
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import ServerParts, server_of
from txconsul.system.scheduling.timers import PeriodicService

#: Seconds between two searches for missing servers. A server that joins the datacenter also starts one.
FLOOD_SECONDS = 60.0


class FloodJoin(PeriodicService):
    """Joins the servers of the LAN pool to the WAN pool."""

    jobs = NoJob("a single datacenter works with closed WAN ports, so a failure is no fault")

    def __init__(self, lan: GossipPool, wan: GossipPool, datacenter: str, clock: IReactorTime) -> None:
        super().__init__(clock, FLOOD_SECONDS, "Joining servers to the WAN pool stopped")
        self._lan = lan
        self._wan = wan
        self._datacenter = datacenter
        self._joining: set[str] = set()

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """Handle a gossip event: a new member of one pool may be missing in the other."""
        if not (self.running and pool is self._lan):
            return
        if isinstance(event, MemberEvent) and event.kind in (EventKind.JOIN, EventKind.UPDATE):
            server = server_of(event.member)
            if server is not None:
                self._join(server)

    def _act(self) -> None:
        for member in self._lan.core.members.servers():
            server = server_of(member) if member.status is MemberStatus.ALIVE else None
            if server is not None:
                self._join(server)

    def _join(self, server: ServerParts) -> None:
        """Join a server, unless it is alive in the WAN pool, or its tags say that it has none."""
        name = wan_name_of(server.name, server.datacenter)
        member = self._wan.core.members.get(name)
        if (
            not server.wan_join_port
            or server.datacenter != self._datacenter
            or name in self._joining
            or (member is not None and member.status is MemberStatus.ALIVE)
            or self._wan.core.is_leaving
            or self._lan.core.tags.get("role") == "node"  # a read replica that has not joined the servers yet
        ):
            return
        self._joining.add(name)
        joining = self._wan.join(server.host, server.wan_join_port, ignore_old=True, name=name)
        joining.addErrback(self._log_join_failure, name).addBoth(lambda _: self._joining.discard(name))

    def _log_join_failure(self, reason: Failure, name: str) -> None:
        error = reason.value
        if not isinstance(error, JoinFailed):
            self._log.failure("Cannot join a server to the WAN pool server={name}", reason, name=name)
            return
        self._log.debug("Cannot join a server to the WAN pool server={name}: {error}", name=name, error=error)
