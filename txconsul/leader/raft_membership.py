"""
Changes the Raft group: promotes non-voters, demotes read replicas, removes dead servers and updates addresses.

L{txconsul.raft.autopilot} decides about the changes, with the health from L{txconsul.leader.autopilot}.

Source: Consul's documentation of Autopilot.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from twisted.application.service import Service
from twisted.internet.defer import Deferred, DeferredLock
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import LoopingCall
from twisted.logger import Logger

from txconsul.consensus import Consensus
from txconsul.errors import Unavailable
from txconsul.leader.autopilot import Autopilot, ServerPool
from txconsul.metrics.jobs import Job
from txconsul.raft.autopilot import ChangeKind, ServerChange, demotions, promotions, removals

#: Seconds between two rounds of promotions and removals.
ACT_SECONDS = 10.0


class RaftMembership(Service):
    """
    While leading: change the group, one server at a time.

    @ivar refusal: in a secured cluster: returns why a change that gossip suggests must not be made, or an empty string.
    """

    name = "raft-membership"
    _log = Logger("txconsul.leader")

    def __init__(self, autopilot: Autopilot, consensus: Consensus, group: ServerPool, clock: IReactorTime) -> None:
        self._autopilot = autopilot
        self._consensus = consensus
        self._group = group
        self._clock = clock
        self._loop = LoopingCall(self._promote_or_remove)
        self._loop.clock = clock
        self._changing = DeferredLock()
        self._job = Job("autopilot", clock.seconds)
        self.jobs = [self._job]
        self.refusal: Callable[[ServerChange], Awaitable[str]] | None = None

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self._loop.start(ACT_SECONDS, now=False)

    def stopService(self) -> None:
        """Leadership was lost."""
        super().stopService()
        self._loop.stop()

    def _promote_or_remove(self) -> None:
        """Promote non-voters, or else demote a read replica, or else remove dead servers."""
        self._job.started()
        health, settings = self._autopilot.health, self._autopilot.settings
        if health is None or self._changing.locked:
            return
        changes = promotions(health, settings, self._clock.seconds()) or demotions(health, settings)
        done = self._job.track(self.carry_out(lambda: changes or self.dead_server_removals()))
        done.addErrback(lambda reason: self._log.warn("autopilot: {error}", error=reason.getErrorMessage()))

    def dead_server_removals(self) -> list[ServerChange]:
        """The changes that remove dead servers now."""
        return removals(self._consensus.configuration, self._group.servers(), self._autopilot.settings)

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
        consensus = self._consensus
        for change in decide():
            problem = "" if self.refusal is None else await self.refusal(change)
            if not self.running:
                return
            if problem and needs_all:
                raise Unavailable(problem)
            if problem:
                self._log.warn("autopilot: will not {what}: {problem}", what=change.kind.value, problem=problem)
                continue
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
            elif change.kind is ChangeKind.TRANSFER:
                await consensus.transfer_leadership(change.id)
            elif change.kind is ChangeKind.REMOVE:
                await consensus.remove(change.id)
            else:
                self._group.force_leave(change.name)
