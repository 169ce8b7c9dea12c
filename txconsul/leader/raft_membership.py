"""
Changes the Raft group: promotes and demotes servers, removes dead servers and updates addresses.

L{txconsul.raft.autopilot} decides about the changes, with the health from L{txconsul.leader.autopilot}.

Source: Consul's documentation of Autopilot.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import TYPE_CHECKING

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import LoopingCall
from twisted.logger import Logger

from txconsul.errors import Unavailable, error_text
from txconsul.leader.autopilot import Autopilot, ServerPool
from txconsul.leader.gossip_quorum import GossipQuorum
from txconsul.leader.guards import Admission
from txconsul.metrics.jobs import Job
from txconsul.raft.autopilot import ChangeKind, ServerChange, demotions, promotions, removals
from txconsul.raft.runner import Consensus
from txconsul.system.scheduling.flat_lock import FlatLock

if TYPE_CHECKING:
    from txconsul.leader.autopilot_zones import ZoneVoters

#: Seconds between two rounds of promotions and removals.
ACT_SECONDS = 10.0


class RaftMembership(Service):
    """While leading: change the group, one server at a time."""

    name = "raft-membership"
    _log = Logger("txconsul.leader")

    def __init__(
        self, autopilot: Autopilot, consensus: Consensus, group: ServerPool, clock: IReactorTime, admission: Admission
    ) -> None:
        self._autopilot = autopilot
        self._consensus = consensus
        self._group = group
        self._clock = clock
        self._loop = LoopingCall(self._promote_or_remove)
        self._loop.clock = clock
        self._changing = FlatLock()
        self._job = Job("autopilot", clock.seconds)
        self.jobs = [self._job]
        self._admission = admission
        #: By server ID, why its last change was refused.
        self._refused: dict[str, str] = {}
        #: The tag in effect and the ignored one, as last logged.
        self._logged_tags = ("", "")
        self.gossip = GossipQuorum(autopilot, consensus, group, clock)
        autopilot.on_assessed = self._on_assessed

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self._logged_tags = ("", "")
        self._refused.clear()
        self.gossip = GossipQuorum(self._autopilot, self._consensus, self._group, self._clock)
        self._loop.start(ACT_SECONDS, now=False)

    def stopService(self) -> None:
        """Leadership was lost."""
        super().stopService()
        self._loop.stop()

    @cached_property
    def _zones(self) -> ZoneVoters:
        from txconsul.leader.autopilot_zones import ZoneVoters

        return ZoneVoters(self._autopilot, self._consensus, self._group, self._clock, self._make)

    def _on_assessed(self) -> None:
        """Do what should not wait for the next round: hand over without gossip, or change the voters of zones."""
        if not self.running:
            return
        tag = self._autopilot.settings.zone_tag
        self._log_zone_tags(tag, self._autopilot.ignored_zone_tag)
        self.gossip.check()
        if self._changing.locked:
            return
        if (transfer := self.gossip.take_hand_over()) is not None:
            self._track(self.carry_out(lambda: [transfer]))
        elif tag and self.gossip.is_trusted():
            self._track(self._changing.run(lambda: Deferred.fromCoroutine(self._zones.adjust())))

    def _log_zone_tags(self, tag: str, ignored: str) -> None:
        if tag and tag != self._logged_tags[0]:
            self._log.info("autopilot: each redundancy zone gets one voter: redundancy_zone_tag={tag!r}", tag=tag)
        elif self._logged_tags[0] and not tag:
            self._log.info("autopilot: redundancy zones are switched off")
        if ignored and ignored != self._logged_tags[1]:
            self._log.warn(
                "autopilot: redundancy_zone_tag={tag!r} has no effect. An earlier release has stored it, or it is only"
                " in the configuration file, which is for new clusters. It acts when it is set again:"
                " txconsul operator autopilot set-config -redundancy-zone-tag={word}",
                tag=ignored,
                word=shlex.quote(ignored),
            )
        self._logged_tags = tag, ignored

    def _promote_or_remove(self) -> None:
        """Promote non-voters, or else demote a read replica, or else remove dead servers."""
        self._job.started()
        health, settings = self._autopilot.health, self._autopilot.settings
        if health is None or self._changing.locked:
            return
        now = self._clock.seconds()
        changes = [] if settings.zone_tag else promotions(health, settings, now) or demotions(health, settings)
        self._track(
            self.carry_out(lambda: filter(self._is_current, changes) if changes else self.dead_server_removals())
        )

    def _is_current(self, change: ServerChange) -> bool:
        """Return False if a server was removed or has moved since the health check. A promotion would undo that."""
        return (change.id, change.address) in [(one.id, one.address) for one in self._consensus.configuration.servers]

    def _track(self, changing: Deferred[None]) -> None:
        done = self._job.track(changing)
        done.addErrback(lambda reason: self._log.warn("autopilot: {error}", error=error_text(reason)))

    def dead_server_removals(self) -> list[ServerChange]:
        """The changes that remove dead servers now."""
        if not self.gossip.is_trusted():
            return []
        if self._autopilot.settings.zone_tag:
            return self._zones.removals()
        kept = self._autopilot.only_in_raft()
        return removals(self._consensus.configuration, self._group.servers(), self._autopilot.settings, kept)

    def carry_out(self, decide: Callable[[], Iterable[ServerChange]], *, needs_all: bool = False) -> Deferred[None]:
        """
        Carry out changes of the group, one after the other.

        @param decide: returns the changes. It is called when earlier changes are done, so that it sees their result.
        @param needs_all: a refused change is an error. Otherwise it is left out.
        @return: a Deferred firing when all are done, or failing with the first error. The remaining changes are then
            left to the next round.
        """
        return self._changing.run(lambda: Deferred.fromCoroutine(self._carry_out(decide, needs_all)))

    async def _carry_out(self, decide: Callable[[], Iterable[ServerChange]], needs_all: bool) -> None:
        for change in decide():
            await self._make(change, needs_all)

    async def _make(self, change: ServerChange, is_needed: bool = False) -> bool:
        """Make one change, and return whether it was made."""
        consensus = self._consensus
        problem = await self._admission.refusal(change) if self.running else ""
        if not problem and change.kind is ChangeKind.REMOVE:
            await self._replace_voter(change.id)
        if not self.running:
            return False
        if problem and is_needed:
            raise Unavailable(problem)
        if problem:
            if self._refused.get(change.id) != problem:
                self._log.warn("autopilot: will not {what}: {problem}", what=change.kind.value, problem=problem)
            self._refused[change.id] = problem
            return False
        self._refused.pop(change.id, None)
        self._log.info(
            "autopilot: {what}: {name} id={id} address={address}",
            what=change.kind.value,
            name=change.name or "a server",
            id=change.id,
            address=change.address,
        )
        if change.kind is ChangeKind.ADD_NONVOTER:
            await consensus.add_nonvoter(change.id, change.address)
        elif change.kind is ChangeKind.ADD_VOTER:
            await consensus.add_voter(change.id, change.address)
        elif change.kind is ChangeKind.DEMOTE:
            await consensus.demote(change.id)
        elif change.kind in (ChangeKind.TRANSFER, ChangeKind.HAND_OVER):
            await consensus.transfer_leadership(change.id)
        elif change.kind is ChangeKind.REMOVE:
            await consensus.remove(change.id)
        else:
            self._group.force_leave(change.name)
        return True

    async def _replace_voter(self, id: str) -> None:
        """With zones, a standby gets its vote before a voter is removed."""
        if self.running and self._autopilot.settings.zone_tag:
            await self._zones.replace(id)

    def remove(self, id: str) -> Deferred[None]:
        """Remove a server from the group, whatever gossip says about it."""

        async def remove() -> None:
            await self._replace_voter(id)
            await self._consensus.remove(id)

        return self._changing.run(lambda: Deferred.fromCoroutine(remove()))
