"""
Keeps a leader from adding a server that belongs to another Raft group.

Two servers that have each elected themselves have different logs with the same indexes and terms. Raft cannot tell them
apart, so one server would append the other's log to its own state.

Departure: Consul refuses such a server only while both are in bootstrap mode, so not after a restart without it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from txconsul.agent.routing.routing import Routing
from txconsul.api.methods.operator import status
from txconsul.basics.backoff import Backoff
from txconsul.errors import TxconsulError, Unavailable
from txconsul.gossip.pool import GossipPool
from txconsul.metrics.jobs import NoJob
from txconsul.raft.runner import Consensus
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.remedies.membership import merge_clusters
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, server_of
from txconsul.system.scheduling.timers import cancel, in_background
from txconsul.system.throttled_log import ThrottledLog

#: The pauses while a server does not respond, or is still reading its data.
RETRY = Backoff(0.1, 5.0)
#: Seconds in which the only server of a group elects itself, also with the largest C{raft_multiplier}.
ELECTION_SECONDS = 25.0


class SeparateClusters(Service):
    """Asks each server for its Raft group before the leader adds it, and logs those that have another one."""

    jobs = NoJob("the doctor compares the Raft groups of the servers")

    def __init__(
        self,
        pool: GossipPool,
        servers: Callable[[], Iterable[ServerParts]],
        routing: Routing,
        consensus: Consensus,
        clock: IReactorTime,
        reconcile: Callable[[Member], object],
    ) -> None:
        """@param reconcile: called with a server that may now be added."""
        self._pool = pool
        self._servers = servers
        self._routing = routing
        self._consensus = consensus
        self._clock = clock
        self._reconcile = reconcile
        self._log = ThrottledLog(clock, "txconsul.leader")
        self._asking: dict[str, Deferred[None]] = {}
        #: By name. Each is accepted once, since it may return with other data.
        self._accepted: dict[str, ServerParts] = {}

    def stopService(self) -> None:
        """Stop asking."""
        super().stopService()
        for asking in [*self._asking.values()]:
            cancel(asking)

    def may_add(self, server: ServerParts) -> bool:
        """Return whether a server is known to have no other Raft group. If not, ask that server in the background."""
        name = server.name
        if name == self._pool.name or self._accepted.pop(name, None) == server:
            return True
        if self.running and name not in self._asking:
            self._asking[name] = in_background(self._ask(name), self._log.logger, "A new server cannot be asked")
            self._asking[name].addBoth(self._on_asked, name)
        return False

    def _on_asked(self, result: object, name: str) -> None:
        del self._asking[name]

    async def _ask(self, name: str) -> None:
        failures, began = 0, self._clock.seconds()
        while self.running and self._consensus.is_leader:
            member = self._pool.core.members.get(name)
            server = None if member is None else server_of(member)
            if member is None or server is None or server.status is not MemberStatus.ALIVE:
                return
            try:
                is_separate = await self._is_separate(server, self._clock.seconds() - began)
            except TxconsulError as error:
                is_separate = None
                self._log.warn(name, "Cannot add server {name} yet: {error}", name=name, error=error)
            if is_separate:
                self._log.error(
                    name,
                    "This server, {own}, and {name} ({address}) belong to separate clusters, whose data cannot be"
                    " merged. {way_out}",
                    own=self._pool.name,
                    name=name,
                    address=server.address,
                    way_out=merge_clusters(),
                )
                return
            if is_separate is False:
                if self._pool.core.members.get(name) == member:
                    self._accepted[name] = server
                    self._reconcile(member)
                    return
            elif self.running:
                failures += 1
                await deferLater(self._clock, RETRY.pause(failures))

    async def _is_separate(self, server: ServerParts, waited: float) -> bool | None:
        """
        Return whether a server has another group ID, follows a leader outside this group, or has a group that cannot
        have been this one. None of this is true of a server that was removed from this group.

        @param waited: seconds since it was first asked.
        @return: None if that is not known yet.
        @raise TxconsulError: it does not respond, or its leader is not certain.
        """
        ask, request = self._routing.forwarder.ask, DCSpecificRequest(datacenter=server.datacenter)
        stats, own_id = await ask(server, status.raft_stats.name, request), self._consensus.group_id
        if stats.is_starting:
            return None
        if own_id and stats.group_id not in ("", own_id):
            return True
        if stats.group_id and not own_id and waited < ELECTION_SECONDS:
            return None  # this leader may be about to choose its ID
        if not stats.last_index:
            return False
        if leader := stats.leader_id or await ask(server, status.leader.name, request):
            return await self._leads_other_group(leader)
        peers = {*await self._routing.peers(server)}
        if self._consensus.is_lone_founder and peers - {server.address, self._consensus.leader_address}:
            return True
        # Consul's servers tell only addresses, and this one may have been another server's.
        is_alone = stats.servers == (server.id,) if stats.servers else peers == {server.address}
        return None if is_alone and waited < ELECTION_SECONDS else False

    async def _leads_other_group(self, leader: str) -> bool:
        """
        Return whether a server's leader is outside this group. It must confirm that it leads: it may have been removed
        just now, or have got the address of a leader.

        @param leader: its ID; its address if the server does not tell the ID.
        @raise TxconsulError: it does not confirm that.
        """
        group_ids = {member.id for member in self._consensus.configuration.servers}
        if leader in group_ids:
            return False
        alive = (server for server in self._servers() if server.status is MemberStatus.ALIVE)
        leading_server = next((server for server in alive if leader in (server.id, server.address)), None)
        if leading_server is not None:
            if leading_server.id in group_ids:
                return False
            stats = await self._routing.forwarder.ask(leading_server, status.raft_stats.name, DCSpecificRequest())
            if stats.leader_id == leading_server.id or stats.last_contact == "0":
                return True
        raise Unavailable(f"it names {leader} as its leader, which is not known to lead")
