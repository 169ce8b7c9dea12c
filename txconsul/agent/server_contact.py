"""
Notice that the servers are back after an outage, so that no part of the agent stays in a long pause.

Departure: in Consul each part waits until its own pause is over, for up to three minutes.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from twisted.application.service import Service
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger

from txconsul.agent.pools.pools import Pools
from txconsul.api.methods.operator import status
from txconsul.basics.backoff import spread_seconds
from txconsul.gossip.pool import GossipPool
from txconsul.interfaces import ICaller
from txconsul.metrics.jobs import NoJob
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.query import Context
from txconsul.rpc.router import Router
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import server_of
from txconsul.system.scheduling.query_loop import ServersBack
from txconsul.system.scheduling.timers import cancel

#: The least seconds between two requests for the leader. A random part of the spread is added.
CHECK_SECONDS = 0.5
#: Seconds after which such a request counts as failed.
RESPONSE_SECONDS = 2.0
#: Another datacenter is checked for so many seconds after the last failed request to it. No pause is longer.
REMOTE_SECONDS = 300.0
#: The most datacenters that are checked at a time. Requests can name any.
DATACENTERS_MAX = 64

_log = Logger("txconsul.agent")


class ServerContact(Service):
    """
    Asks for the leader of a datacenter when a request has failed or gossip has lost a server, and again until there is
    one. If there was none in between, it then announces that the servers are back. A healthy agent sends nothing.
    """

    jobs = NoJob("it only ends the pauses of other jobs, which report their errors")

    def __init__(
        self,
        back: ServersBack,
        door: ICaller,
        router: Router,
        pools: Pools,
        clock: IReactorTime,
        rng: Random,
        primary: str = "",
    ) -> None:
        """@param primary: the datacenter that resolves tokens, so that any request may fail without it."""
        self._back = back
        self._door = door
        self._router = router
        self._pools = pools
        self._clock = clock
        self._rng = rng
        self._primary = primary or router.datacenter
        #: The datacenters that had no leader at the last check, and those to check because of a failure since then.
        self._lost: set[str] = set()
        self._doubted: set[str] = set()
        self._doubted_at: dict[str, float] = {}
        #: By datacenter: the running check, or the pause after it.
        self._pending: dict[str, Deferred[Any] | IDelayedCall] = {}
        back.on_failure = self._on_failure
        pools.listen(self._on_event)

    @property
    def is_lost(self) -> bool:
        """Whether this datacenter had no leader that the agent could reach, at the last check."""
        return self._router.datacenter in self._lost

    def stopService(self) -> None:
        """Stop asking."""
        super().stopService()
        for pending in [*self._pending.values()]:
            cancel(pending)
        self._pending.clear()

    def _on_failure(self, datacenter: str) -> None:
        for name in dict.fromkeys((self._router.datacenter, datacenter or self._router.datacenter, self._primary)):
            self._doubt(name, lambda: 0.0)

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        """All agents get such an event together, so its check is spread."""
        if pool is not self._pools.lan or not isinstance(event, MemberEvent):
            return
        if event.kind in (EventKind.FAILED, EventKind.LEAVE) and server_of(event.member) is not None:
            self._doubt(self._router.datacenter, self._pause)

    def _doubt(self, datacenter: str, delay: Callable[[], float]) -> None:
        """Check a datacenter after a delay, or after the pause of its last check."""
        if datacenter in self._pending:
            self._doubted.add(datacenter)
        elif self.running and (len(self._pending) < DATACENTERS_MAX or datacenter == self._router.datacenter):
            self._doubted.add(datacenter)
            self._check_in(delay(), datacenter)

    def _pause(self) -> float:
        node = self._pools.lan.node
        return CHECK_SECONDS + self._rng.random() * spread_seconds(0 if node is None else len(node.members))

    def _check_in(self, seconds: float, datacenter: str) -> None:
        self._pending[datacenter] = self._clock.callLater(seconds, self._check, datacenter)

    def _check(self, datacenter: str) -> None:
        now = self._clock.seconds()
        if datacenter in self._doubted:
            self._doubted.remove(datacenter)
            self._doubted_at[datacenter] = now
        elif datacenter not in self._lost or (
            datacenter != self._router.datacenter and now > self._doubted_at[datacenter] + REMOTE_SECONDS
        ):
            self._lost.discard(datacenter)
            del self._pending[datacenter], self._doubted_at[datacenter]
            return
        if not self._router.locals():
            self._on_checked("", datacenter)
            return
        request = DCSpecificRequest(datacenter=datacenter)
        leader_call: Deferred[Any] = maybeDeferred(self._door.call, status.leader.name, request, Context())
        self._pending[datacenter] = leader_call
        leader_call.addTimeout(RESPONSE_SECONDS, self._clock).addErrback(lambda _: "")
        leader_call.addCallback(self._on_checked, datacenter)

    def _on_checked(self, leader: str, datacenter: str) -> None:
        if not self.running:
            return
        self._check_in(self._pause(), datacenter)
        if not leader:
            self._lost.add(datacenter)
        elif datacenter in self._lost:
            self._lost.remove(datacenter)
            _log.info("The servers are back datacenter={datacenter}", datacenter=datacenter)
            self._back.announce()
