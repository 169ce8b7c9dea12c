"""The control connections that an agent opens."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IProtocolFactory, IReactorTime
from twisted.internet.task import deferLater

from txconsul.agent.dial_out.control import CLOSED, Control, ControlOwner
from txconsul.agent.dial_out.control_core import LAN_HEARTBEAT_SECONDS, WAN_HEARTBEAT_SECONDS, ControlEnded
from txconsul.agent.dial_out.messages import (
    ControlHeartbeat,
    Hello,
    LogAnswer,
    LogQuestion,
    OpenReady,
    Refusal,
    Standing,
    Welcome,
)
from txconsul.agent.dial_out.status import ServerLink
from txconsul.agent.dial_out.targets import OPEN_SECONDS, LinkTarget
from txconsul.agent.dial_out.tickets import OutgoingTicket
from txconsul.basics.backoff import Backoff
from txconsul.errors import TxconsulError
from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import escape_argument
from txconsul.language.host_port import split_address
from txconsul.metrics.jobs import Job, public_text
from txconsul.net.dialing import DialTarget, dial, factory_for
from txconsul.net.lookups import names_of_members
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.system.scheduling.timers import in_background
from txconsul.system.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from txconsul.agent.dial_out.own_log import OwnLog

#: The time from the start of one attempt to that of the next.
RETRY = Backoff(0.25, 3.0, jitter=0.3)
_NOT_SERVED = (
    "the server closes it without a response. It needs txconsul 0.18.0 or later, and verify_incoming. Consul cannot"
    " serve a datacenter that only dials out"
)


class DialingContext(NamedTuple):
    """
    What all control connections that an agent opens have in common.

    @ivar network_to: returns the network of the configured transport for a server.
    @ivar source_address: the local address of connections; empty for the system's choice.
    @ivar run: returns a value that differs for each start of the agent.
    @ivar own_log: returns None at a client agent.
    @ivar is_connected: returns whether any server has accepted a control connection of this agent.
    @ivar on_welcome: called with the connection after each L{Welcome}.
    """

    me: LinkTarget
    owner: ControlOwner
    clock: IReactorTime
    dialer: Dialer
    network_to: Callable[[Peer], INetwork]
    source_address: str
    run: Callable[[], str]
    own_log: Callable[[], OwnLog | None]
    is_connected: Callable[[], bool]
    on_welcome: Callable[[Control], object]
    log: ThrottledLog
    random: Random


class DialedControl(Control):
    """
    The side of a control connection that has dialed. It opens each further connection.

    @ivar relayed: from the last L{Welcome}; None before the first.
    @ivar refusal: the server's response instead of that.
    @ivar copy_host: from the last L{ControlHeartbeat}, like C{is_host_shared}.
    @ivar ended: fires with the reason. Its cancellation aborts the connection.
    """

    has_dialed = True
    is_server = True

    def __init__(
        self, context: DialingContext, peer: Peer, standing: Standing, on_welcome: Callable[[], object]
    ) -> None:
        """
        Prepare to say hello to a server.

        @param standing: see L{Hello}.
        """
        super().__init__(context.owner, context.clock)
        self.other = LinkTarget(peer.datacenter, peer.name)
        self.relayed: tuple[str, ...] | None = None
        self.refusal: Refusal | None = None
        self.copy_host = ""
        self.is_host_shared = False
        self.ended: Deferred[str] = Deferred(lambda _: self.abort("it is no longer needed"))
        self._context = context
        self._peer = peer
        self._standing = standing
        self._report_welcome = on_welcome
        self._awaited: dict[str, Deferred[None]] = {}
        self._is_local = peer.datacenter == context.me.datacenter
        self._own_log = None if self._is_local else context.own_log()

    def connectionMade(self) -> None:
        me, disk = self._context.me, "" if self._own_log is None else self._own_log.disk
        self._start(
            LAN_HEARTBEAT_SECONDS if self._is_local else WAN_HEARTBEAT_SECONDS,
            Hello(me.datacenter, me.node, self._context.run(), disk, self._standing, self._context.is_connected()),
            {
                LogQuestion: self._on_question,
                Welcome: self._on_welcome,
                Refusal: self._on_refusal,
                ControlHeartbeat: self._on_heartbeat,
                OpenReady: self._on_ready,
            },
        )

    def _on_question(self, question: LogQuestion) -> None:
        self.send(LogAnswer(self._own_log is not None and self._own_log.has_entry(question.entry)))

    def _on_welcome(self, welcome: Welcome) -> None:
        is_first, self.relayed = self.relayed is None, welcome.relayed
        if is_first:
            self._begin_use()
        self._report_welcome()

    def _on_refusal(self, refusal: Refusal) -> None:
        self.refusal = refusal

    def _on_heartbeat(self, heartbeat: ControlHeartbeat) -> None:
        self.copy_host = public_text(heartbeat.copy_host) if heartbeat.copy_host else ""
        self.is_host_shared = heartbeat.is_host_shared

    def _heartbeat(self) -> ControlHeartbeat:
        log = self._own_log
        return ControlHeartbeat() if log is None else ControlHeartbeat(log.newest_entry(), disk=log.disk)

    def _on_ended(self, ended: ControlEnded) -> None:
        self.ended.callback(_NOT_SERVED if ended.why == CLOSED and self.relayed is None else ended.why)

    def _ask(self, ticket: str, protocol: IProtocol) -> Deferred[None]:
        def forget(result: None) -> None:
            del self._awaited[ticket]
            return result

        ready = self._awaited[ticket] = Deferred()
        return ready.addBoth(forget).addCallback(lambda _: self._offer(ticket, protocol))

    def _on_ready(self, ready: OpenReady) -> None:
        if (awaited := self._awaited.get(ready.ticket)) is not None:
            awaited.callback(None)

    def _offer(self, ticket: str, protocol: IProtocol) -> Deferred[None]:
        network, source = self._context.network_to(self._peer), self._context.source_address

        def connect(target: DialTarget, factory: IProtocolFactory) -> Deferred[IProtocol]:
            description = target.description() + (f":bindAddress={escape_argument(source)}" if source else "")
            with names_of_members():
                connecting: Deferred[IProtocol] = network.connect(description, factory)
            return connecting

        factory = factory_for(lambda: OutgoingTicket(ticket, protocol, self.connections))
        dialing = dial(network, DialTarget(*split_address(self._peer.address)), factory, OPEN_SECONDS, connect)
        return dialing.addCallback(lambda _: None)


class DialedServer:
    """
    Dials one server again and again.

    @ivar control: the connection, while the server has accepted it.
    @ivar standing: the server's last decision about this agent.
    @ivar has_refused: whether the server has responded to the last finished attempt with a refusal.
    """

    def __init__(self, context: DialingContext, peer: Peer, standing: Standing) -> None:
        self.peer = peer
        self.control: DialedControl | None = None
        self.standing = standing
        self.has_refused = False
        self.job = Job("dial_out", context.clock.seconds, f"{peer.name} in {peer.datacenter}")
        self._context = context
        self._since = context.clock.seconds()
        self._error = ""
        self._failures = 0
        self._is_stopped = False
        self._keeping = in_background(self._keep(), context.log.logger, "Cannot dial a server any more")

    def stop(self) -> None:
        """Close the connection, and dial no more."""
        self._is_stopped = True
        self._keeping.cancel()

    def status(self) -> ServerLink:
        """Return the state of the connection."""
        return ServerLink(
            self.peer.datacenter,
            self.peer.name,
            is_dialed=True,
            is_connected=self.control is not None,
            seconds=self._context.clock.seconds() - self._since,
            error=self._error,
            is_copy=self.standing is Standing.COPY,
            own_copy_host="" if self.control is None else self.control.copy_host,
            is_host_shared=False if self.control is None else self.control.is_host_shared,
        )

    async def _keep(self) -> None:
        clock, log = self._context.clock, self._context.log
        while True:
            next_at = clock.seconds() + RETRY.pause(self._failures + 1, self._context.random)
            why = await self._connect()
            if self._is_stopped:  # a cancellation ends an attempt like any error
                return
            self._error = public_text(why)
            self._failures += 1
            self.job.failed(why)
            log.warn(self.peer, "No control connection to {name}: {why}", name=self.job.subject, why=self._error)
            await deferLater(clock, max(0.0, next_at - clock.seconds()))

    async def _connect(self) -> str:
        """Open a connection, and return why it has failed or ended."""
        control = DialedControl(self._context, self.peer, self.standing, lambda: self._on_welcome(control))
        try:
            await self._context.dialer.dial(self.peer, FirstByte.CONTROL, control)
        except TxconsulError as error:
            self.has_refused = False
            return str(error)
        why = await control.ended
        self.has_refused = control.refusal is not None
        if self.control is not None:
            self.control = None
            self._since = self._context.clock.seconds()
        if control.refusal is not None and control.refusal.is_copy:
            self.standing = Standing.COPY
        return why

    def _on_welcome(self, control: DialedControl) -> None:
        if self.control is None:
            self.control = control
            self.standing = Standing.ACCEPTED
            self._since = self._context.clock.seconds()
            self._error = ""
            self._failures = 0
            self.job.succeeded()
        self._context.on_welcome(control)


class DialedServers:
    """@ivar servers: those that this agent dials."""

    def __init__(self, context: DialingContext) -> None:
        self.servers: dict[LinkTarget, DialedServer] = {}
        self._context = context

    @property
    def controls(self) -> list[DialedControl]:
        """The connections that the servers have accepted."""
        return [server.control for server in self.servers.values() if server.control is not None]

    def keep_only(self, peers: Iterable[Peer]) -> None:
        """Dial these servers from now on, and no others."""
        wanted = {LinkTarget(peer.datacenter, peer.name): peer for peer in peers}
        outdated = [name for name, server in self.servers.items() if wanted.get(name) != server.peer]
        standings = {name: self.servers[name].standing for name in outdated}
        for name in outdated:
            self.servers.pop(name).stop()
        for name in sorted(wanted.keys() - self.servers.keys()):
            self.servers[name] = DialedServer(self._context, wanted[name], standings.get(name, Standing.NEW))
