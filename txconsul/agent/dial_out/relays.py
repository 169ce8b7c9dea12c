"""Joins a connection that another agent has asked for with one to its target."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import Deferred, TimeoutError
from twisted.internet.interfaces import IProtocol

from txconsul.agent.dial_out.hello_relay import HelloRelay
from txconsul.agent.dial_out.instances import OwnInstances
from txconsul.agent.dial_out.relay_counts import MESH, SERVER, RelayCounts
from txconsul.agent.dial_out.relay_shares import RelayShares
from txconsul.agent.dial_out.targets import OPEN_SECONDS, LinkTarget, NoWay
from txconsul.agent.listeners.limited_network import LimitedNetwork
from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Metrics
from txconsul.net.relay import Relay, RelayEnd
from txconsul.system.scheduling.flat_lock import FlatSemaphore
from txconsul.system.scheduling.time_slices import FairQueue

#: The most connections that a server relays to instances, and between the servers of closed datacenters.
MESH_RELAYS_MAX, SERVER_RELAYS_MAX = 2000, 10_000
#: The most unanswered requests that a server has passed on from one datacenter to another; further ones wait. It is
#: far less than a control connection takes, so that requests which never finish leave room for those of others.
FORWARDED_MAX = 256


class Relays(Service):
    """The connections that a server relays. The link has already decided that the caller may ask for the target."""

    jobs = NoJob("callers get its errors")

    def __init__(
        self,
        datacenter: str,
        network: LimitedNetwork,
        metrics: Metrics,
        instances: OwnInstances,
        connect: Callable[[LinkTarget, IProtocol], Awaitable[None]],
        is_closed: Callable[[str], bool],
    ) -> None:
        """
        Begin without relays.

        @param connect: connects a protocol to a target in another datacenter.
        @param is_closed: returns whether a datacenter only dials out.
        """
        self._datacenter = datacenter
        self._clock = network.clock
        self._instances = instances
        self._connect = connect
        self._is_closed = is_closed
        self._mesh = RelayShares(MESH_RELAYS_MAX, network, RelayCounts(network, metrics, MESH))
        self._servers = RelayShares(SERVER_RELAYS_MAX, network, RelayCounts(network, metrics, SERVER))
        self._turns = FairQueue(network.clock)
        self._forwarded: WeakValueDictionary[tuple[str, str], FlatSemaphore] = WeakValueDictionary()

    def stopService(self) -> object:
        self._mesh.abort_all()
        self._servers.abort_all()
        return super().stopService()

    async def serve(self, caller: LinkTarget, target: LinkTarget) -> RelayEnd:
        """
        Connect to a target, and return the protocol for the caller's connection.

        If that connection does not come, the link calls the protocol's C{discard}.

        @param caller: a server of another datacenter, or an agent of this one.
        @param target: an instance in any datacenter, or a server of a closed one.
        @raise TxconsulError: there is no connection.
        """
        origin = self._origin(caller, target)
        is_foreign = origin != self._datacenter
        site = origin if is_foreign else target.datacenter
        relay: Relay
        if target.datacenter == self._datacenter:
            relay = to_instance = self._mesh.create(HelloRelay, site, is_caller=is_foreign)
            connect = partial(self._instances.connect, target, to_instance)
        else:
            shares = self._mesh if target.service_id else self._servers
            relay = shares.create(Relay, site, is_caller=is_foreign)
            connect = partial(self._forward, origin, target, relay)
        try:
            await self._in_turn(site, connect)
        except BaseException:
            relay.abort()
            raise
        return relay.near

    def _origin(self, caller: LinkTarget, target: LinkTarget) -> str:
        """Return the datacenter from which a request comes. Only an open server passes on those of others."""
        may_forward = caller.datacenter != self._datacenter and not self._is_closed(caller.datacenter)
        return target.origin if target.origin and may_forward else caller.datacenter

    def _in_turn(self, site: str, connect: Callable[[], Coroutine[Any, Any, None]]) -> Deferred[None]:
        """Start to connect. If many requests arrive at once, the sites take turns, and the reactor is not held up."""
        turn: Deferred[None] = Deferred()
        connected = turn.addCallback(lambda _: Deferred.fromCoroutine(connect()))
        self._turns.run(site, _fire_unless_cancelled, turn)
        return connected

    async def _forward(self, origin: str, target: LinkTarget, relay: Relay) -> None:
        """Ask a server of another datacenter for the target."""
        places = self._forwarded.setdefault((origin, target.datacenter), FlatSemaphore(FORWARDED_MAX, self._clock))
        try:
            await places.acquire().addTimeout(OPEN_SECONDS / 2, self._clock)
        except TimeoutError:
            raise NoWay(f"{FORWARDED_MAX} requests from {origin} to {target.datacenter} are not answered") from None
        try:
            is_named = target.service_id and origin != self._datacenter
            await self._connect(replace(target, origin=origin if is_named else ""), relay.far)
        finally:
            places.release()


def _fire_unless_cancelled(turn: Deferred[None]) -> None:
    if not turn.called:
        turn.callback(None)
