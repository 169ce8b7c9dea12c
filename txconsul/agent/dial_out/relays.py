"""Joins a connection that another agent has asked for with one to its target."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from twisted.internet.interfaces import IProtocol

from txconsul.agent.dial_out.instances import OwnInstances
from txconsul.agent.dial_out.relay import RelayEnd
from txconsul.agent.dial_out.targets import NoWay, Target

#: The most connections that a server relays for services. One datacenter gets as many as remain free.
MESH_RELAYS_MAX = 2000


class Relays:
    """The connections that a server relays. The link has already decided that the caller may ask for the target."""

    def __init__(
        self, datacenter: str, instances: OwnInstances, connect: Callable[[Target, IProtocol], Awaitable[None]]
    ) -> None:
        """@param connect: connects a protocol to a target in another datacenter."""
        self._datacenter, self._instances, self._connect = datacenter, instances, connect
        self._mesh_relays: dict[str, set[RelayEnd]] = {}

    async def serve(self, caller: Target, target: Target) -> RelayEnd:
        """
        Connect to a target, and return the protocol for the caller's connection.

        If that connection does not come, the link calls the protocol's C{discard}.

        @param caller: a server of another datacenter, or an agent of this one.
        @param target: an instance in any datacenter, or a server of a closed one.
        @raise TxconsulError: there is no connection.
        """
        relays: set[RelayEnd] = set()
        if target.service_id:
            site = (target if caller.datacenter == self._datacenter else caller).datacenter
            self._mesh_relays = {name: ends for name, ends in self._mesh_relays.items() if ends}
            relays = self._mesh_relays.setdefault(site, relays)
            if len(relays) >= MESH_RELAYS_MAX - sum(map(len, self._mesh_relays.values())):
                raise NoWay(f"the server relays {len(relays)} connections for {site}, which is its share")
        near, far = RelayEnd.pair(relays)
        try:
            if target.datacenter == self._datacenter:
                await self._instances.connect(target, far)
            else:
                await self._connect(target, far)
        except BaseException:
            near.discard()
            raise
        return near
