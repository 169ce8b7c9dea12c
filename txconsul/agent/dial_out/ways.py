"""Finds the control connection that leads to a target, and decides what other agents may ask for."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime

from txconsul.agent.dial_out.control import Control, Served
from txconsul.agent.dial_out.messages import TICKET_BYTES, Packet
from txconsul.agent.dial_out.remote_servers import RemoteServers
from txconsul.agent.dial_out.targets import OPEN_SECONDS, LinkTarget, NoWay, TargetRefused
from txconsul.errors import TxconsulError

#: The most control connections that are tried for one connection, or get the same packet.
ATTEMPTS_MAX = 3
#: Seconds for which a request waits for the control connection of a server that is alive, and may be dialing just now.
NEW_SERVER_SECONDS = 1.0


class Ways:
    """
    All accepted control connections of an agent; a L{ControlOwner<txconsul.agent.dial_out.control.ControlOwner>}.

    A way is direct if it ends at the target's server, or in the datacenter of the target's instance. Otherwise a server
    that this agent has dialed passes the request on: a server of its own datacenter or, if this is a server of a
    closed datacenter, an open server.

    @ivar serve_here: set at a server: connects to its port or to any other target, for the agent that is given first.
    @ivar deliver: set at a server: gives a packet to gossip, with the address of the host that has passed it on.
    """

    def __init__(
        self,
        me: LinkTarget,
        is_server: bool,
        remote: RemoteServers,
        clock: IReactorTime,
        random: Random,
        entropy: Callable[[int], bytes],
    ) -> None:
        """
        Begin without control connections.

        @param entropy: returns bytes that cannot be guessed.
        """
        self.serve_here: Callable[[LinkTarget, LinkTarget], Awaitable[Served]] | None = None
        self.deliver: Callable[[Packet, str], object] = lambda packet, host: None
        self._me = me
        self._is_server = is_server
        self._remote = remote
        self._clock = clock
        self._random = random
        self._entropy = entropy
        self._controls: dict[Control, None] = {}
        self._by_datacenter: dict[str, list[Control]] = {}
        self._dialed: list[Control] = []
        self._waiting: dict[Deferred[None], LinkTarget] = {}

    def new_ticket(self) -> str:
        return self._entropy(TICKET_BYTES // 2).hex()

    def add(self, control: Control) -> None:
        self._controls[control] = None
        if not self._is_way(control):
            return
        self._by_datacenter.setdefault(control.other.datacenter, []).append(control)
        if control.has_dialed:
            self._dialed.append(control)
        for waiting, target in [*self._waiting.items()]:
            if not waiting.called and (not self._is_server or control in self._direct(target)):
                waiting.callback(None)

    def remove(self, control: Control) -> None:
        del self._controls[control]
        if not self._is_way(control):
            return
        self._by_datacenter[control.other.datacenter].remove(control)
        if not self._by_datacenter[control.other.datacenter]:
            del self._by_datacenter[control.other.datacenter]
        if control.has_dialed:
            self._dialed.remove(control)

    def _is_way(self, control: Control) -> bool:
        """Return whether this agent may ask for anything there. An agent of its datacenter that dials it only asks."""
        return control.has_dialed or control.other.datacenter != self._me.datacenter

    def abort_all(self, why: str) -> None:
        """End all control connections."""
        for control in [*self._controls]:
            control.abort(why)

    # ---- requests of this agent ----

    def _direct(self, target: LinkTarget) -> list[Control]:
        controls = self._by_datacenter.get(target.datacenter, ())
        return [control for control in controls if target.service_id or control.other.node == target.node]

    def _indirect(self, target: LinkTarget) -> list[Control]:
        return self._dialed if not self._is_server or target.datacenter in self._remote.closed else []

    def _best(self, controls: list[Control]) -> list[Control]:
        """Return a few of these in random order, but those with a late heartbeat last."""
        return sorted(controls, key=lambda control: (control.is_late, self._random.random()))[:ATTEMPTS_MAX]

    async def connect(self, target: LinkTarget, protocol: IProtocol, *, is_dialing: bool) -> None:
        """
        Connect a protocol to a target, by the first control connection that leads there.

        @param is_dialing: whether this is a client agent whose first control connections are being opened.
        @raise TxconsulError: none leads there, or the target is refused.
        """
        problems: list[str] = []
        if is_dialing:
            await self._wait_for_way(target, OPEN_SECONDS)
        direct = self._direct(target)
        if await self._try([*self._best(direct), *self._best(self._indirect(target))], target, protocol, problems):
            return
        if not direct and self._remote.is_alive(target):
            await self._wait_for_way(target, NEW_SERVER_SECONDS)
            if await self._try(self._direct(target), target, protocol, problems):
                return
        if not problems or (not direct and self._is_server and not self._remote.dials_out):
            problems = [self._no_way(target)]
        raise NoWay("; ".join(dict.fromkeys(problems)))

    def _no_way(self, target: LinkTarget) -> str:
        name = target.datacenter if target.service_id else f"{target.node} in {target.datacenter}"
        return f"{self._me.node} has no control connection towards {name}"

    async def _try(self, controls: list[Control], target: LinkTarget, protocol: IProtocol, problems: list[str]) -> bool:
        """Return whether one of these has connected the protocol. The errors of the others are added to a list."""
        for control in controls[:ATTEMPTS_MAX]:
            try:
                await control.open(target, protocol)
                return True
            except TargetRefused:
                raise
            except TxconsulError as error:
                problems.append(str(error))
        return False

    async def _wait_for_way(self, target: LinkTarget, seconds: float) -> None:
        if self._direct(target):
            return
        waiting = Deferred[None]()
        self._waiting[waiting] = target
        try:
            await waiting.addTimeout(seconds, self._clock, lambda result, seconds: None)
        finally:
            del self._waiting[waiting]

    def send_packet(self, packet: Packet) -> None:
        """Send a packet of gossip. It is lost if no control connection leads to its server."""
        if direct := self._direct(packet.target):
            controls = direct[-1:]
        elif self._remote.dials_out:
            neighbours = self._by_datacenter.get(packet.target.datacenter, [])
            controls = self._best(self._indirect(packet.target) or neighbours)[:1]
        else:  # this server cannot know which of the others has a connection
            controls = self._best(self._indirect(packet.target))
        for control in controls:
            control.send(packet)

    # ---- requests of other agents ----

    def on_packet(self, control: Control, packet: Packet) -> None:
        if not self._is_server or not control.is_server:
            return
        if packet.target == self._me:
            self.deliver(packet, control.host)
        elif not self._remote.dials_out and not self._would_circle(control, packet.target):
            self.send_packet(packet)

    def _would_circle(self, control: Control, target: LinkTarget) -> bool:
        """Return whether a server of this datacenter asks for a target to which this one has no direct way either."""
        return control.is_server and control.other.datacenter == self._me.datacenter and not self._direct(target)

    async def serve(self, control: Control, target: LinkTarget) -> Served:
        if self.serve_here is None:
            raise TargetRefused("only servers relay")
        if problem := self._refusal(control, target):
            raise TargetRefused(problem)
        if self._would_circle(control, target):
            raise NoWay(self._no_way(target))
        return await self.serve_here(control.other, target)

    def _refusal(self, control: Control, target: LinkTarget) -> str:
        """Return why an agent may not ask for a target; empty if it may."""
        own = self._me.datacenter
        if control.other.datacenter == own:
            if target.datacenter == own or not (target.service_id or control.is_server):
                return "an agent gets only the instances of other datacenters"
        elif target.datacenter == own:
            if not target.service_id and target != self._me:
                return "a server gives no connection to another server of its datacenter"
        elif self._remote.dials_out:
            return "a server that dials out relays nothing between other datacenters"
        elif target.datacenter == control.other.datacenter:
            return "a server relays nothing back into the datacenter that asks"
        return ""
