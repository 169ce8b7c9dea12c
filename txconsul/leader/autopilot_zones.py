"""
Changes the voters of redundancy zones, at the leader.

L{txconsul.raft.autopilot_zones} decides. Both modules are loaded when C{redundancy_zone_tag} takes effect.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from twisted.internet.defer import DeferredList, maybeDeferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from txconsul.leader.autopilot import Autopilot, ServerPool
from txconsul.raft import autopilot_zones
from txconsul.raft.autopilot import ChangeKind, Known, ServerChange
from txconsul.raft.runner import Consensus
from txconsul.records.raft.log import Suffrage

#: Seconds in which the voters must confirm that they work.
CONFIRM_SECONDS = 1.0
#: Seconds after which there is a new assessment. A server that leaves waits longer than this for its removal.
ASSESSED_SECONDS = 3.1


class ZoneVoters:
    """Changes the voters, for L{txconsul.leader.raft_membership.RaftMembership}."""

    def __init__(
        self,
        autopilot: Autopilot,
        consensus: Consensus,
        group: ServerPool,
        clock: IReactorTime,
        carry_out: Callable[[ServerChange], Awaitable[bool]],
    ) -> None:
        """@param carry_out: makes one change, and returns whether it did."""
        self._autopilot = autopilot
        self._consensus = consensus
        self._group = group
        self._clock = clock
        self._carry_out = carry_out

    def _next_change(self, leaving: str = "") -> autopilot_zones.ZoneChange | None:
        health, settings = self._autopilot.health, self._autopilot.settings
        consensus = self._consensus
        # An assessment from before a change of the leader or of the tag has other roles or zones.
        if health is None or health.leader != consensus.id or health.zone_tag != settings.zone_tag:
            return None
        now, kept = self._clock.seconds(), self._autopilot.only_in_raft()
        return autopilot_zones.next_change(consensus.configuration, health, settings, now, leaving, kept=kept)

    async def adjust(self) -> None:
        """Promote and demote servers until the voters are right, or no change is safe."""
        while (step := self._next_change()) is not None and await self._make(step):
            pass

    async def replace(self, id: str) -> None:
        """Promote the successor of a voter that is about to be removed."""
        servers = self._consensus.configuration.servers
        others = [server for server in servers if server.id != id and not self._autopilot.is_read_replica(server.id)]
        voters = {server.id for server in servers if server.suffrage == Suffrage.VOTER}
        if id not in voters or all(server.id in voters for server in others) or await self._promote_successor(id):
            return
        if len(voters) <= autopilot_zones.minimum_of_voters(self._autopilot.settings):
            # A leader that leaves has just handed over, and the standbys may not have reported the new term yet.
            await deferLater(self._clock, ASSESSED_SECONDS)
            await self._promote_successor(id)

    async def _promote_successor(self, id: str) -> bool:
        step = self._next_change(leaving=id)
        return step is not None and step.change.kind is ChangeKind.ADD_VOTER and await self._make(step)

    async def _make(self, step: autopilot_zones.ZoneChange) -> bool:
        configuration = self._consensus.configuration
        if not await self._all_respond(step.needed) or self._consensus.configuration != configuration:
            return False
        return await self._carry_out(step.change)

    async def _all_respond(self, servers: Iterable[Known]) -> bool:
        """
        Ask servers whether they follow this leader now. The servers of a zone fail together, but their failures are
        noticed one by one, and promoting a server that has just failed would cost the quorum.
        """
        consensus = self._consensus
        term = consensus.core.log.last_term
        requests = [
            maybeDeferred(self._group.stats, server).addTimeout(CONFIRM_SECONDS, self._clock)
            for server in servers
            if server.id != consensus.id
        ]
        results = await DeferredList(requests, consumeErrors=True)
        return all(responded and stats.last_term == term for responded, stats in results)

    def removals(self) -> list[ServerChange]:
        """The changes that remove dead servers now."""
        health, settings = self._autopilot.health, self._autopilot.settings
        if health is None or health.zone_tag != settings.zone_tag:
            return []
        known, kept = list(self._group.servers()), self._autopilot.only_in_raft()
        return autopilot_zones.standby_removals(self._consensus.configuration, known, health, settings, kept)
