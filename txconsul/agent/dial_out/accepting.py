"""The control connections that a server accepts: from servers that dial out, and from agents of its own datacenter."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime

from txconsul.agent.dial_out.control import Control, ControlOwner, Handlers
from txconsul.agent.dial_out.control_core import LAN_HEARTBEAT_SECONDS, WAN_HEARTBEAT_SECONDS, ControlEnded
from txconsul.agent.dial_out.messages import (
    ERROR_LENGTH_MAX,
    ControlHeartbeat,
    Hello,
    LogAnswer,
    LogQuestion,
    OpenReady,
    Refusal,
    Welcome,
)
from txconsul.agent.dial_out.names import NAMES_MAX, NameVerdict, ServerNames
from txconsul.agent.dial_out.status import ServerLink
from txconsul.agent.dial_out.targets import LinkTarget
from txconsul.agent.dial_out.tickets import ArrivingTicket, ExpectedTickets
from txconsul.agent.pools.tags import wan_name_of
from txconsul.metrics.jobs import public_text
from txconsul.net.remote_address import host_of
from txconsul.net.tls.errors import tls_connection
from txconsul.net.tls.names import has_name
from txconsul.remedies.copied_disks import stop_copy_or_release_name
from txconsul.rpc.server_port_protocols import FirstByte, ServerPort, ServerPortConnection
from txconsul.system.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from txconsul.agent.certificates.internal_tls import InternalTLS
    from txconsul.agent.dial_out.remote_servers import RemoteServers

#: The most control connections from the servers of one other datacenter, and from the agents of this one.
SITE_CONTROLS_MAX = 32
OWN_CONTROLS_MAX = 16384
#: Seconds after its last hello for which a copy is reported.
COPY_SECONDS = 30.0

_CONNECTED = "another server with this name is connected"
_COPY = "this server's name belongs to another process, of whose data directory it seems to have a copy"


class AcceptedControl(Control):
    """The side of a control connection that was dialed. Each further connection arrives at its server port."""

    has_dialed = False

    def __init__(
        self,
        owner: ControlOwner,
        clock: IReactorTime,
        tickets: ExpectedTickets,
        decide: Callable[[AcceptedControl, Hello, bool | None], object],
    ) -> None:
        """
        Prepare to wait for the hello.

        @param decide: gets the hello, and again with the answer to a question; see L{ServerNames.judge}.
        """
        super().__init__(owner, clock)
        self.on_heartbeat: Callable[[ControlHeartbeat], object] = lambda heartbeat: None
        self.on_ended: Callable[[ControlEnded], object] = lambda ended: None
        self.copy_host: Callable[[], str] = str
        self._tickets = tickets
        self._decide = decide

    def connectionMade(self) -> None:
        handlers: Handlers = {
            Hello: self._on_hello,
            LogAnswer: lambda answer: self._decide(self, self._hello, answer.has_entry),
            ControlHeartbeat: lambda heartbeat: self.on_heartbeat(heartbeat),
        }
        self._start(WAN_HEARTBEAT_SECONDS, None, handlers)

    def _on_hello(self, hello: Hello) -> None:
        self._hello = hello
        self.other = LinkTarget(hello.datacenter, hello.node)
        self._decide(self, hello, None)

    def accept(self, heartbeat_seconds: float, welcome: Welcome, *, is_server: bool) -> None:
        """Accept the agent that has said hello."""
        self.is_server = is_server
        self._core.heartbeat_seconds = heartbeat_seconds
        self.send(welcome)
        self._begin_use()

    def _heartbeat(self) -> ControlHeartbeat:
        return ControlHeartbeat(copy_host=self.copy_host(), is_host_shared=self.is_host_shared)

    @property
    def is_host_shared(self) -> bool:
        """Whether a copy of the other server dials from the same address as this connection."""
        return self.copy_host() == self.host

    def _on_ended(self, ended: ControlEnded) -> None:
        self.on_ended(ended)

    def _ask(self, ticket: str, protocol: IProtocol) -> Deferred[None]:
        return self._tickets.expect(ticket, self.host, protocol, self.connections)

    def _offer(self, ticket: str, protocol: IProtocol) -> Deferred[None]:
        arrived = self._ask(ticket, protocol)
        self.send(OpenReady(ticket))
        return arrived


@dataclass
class _DialingServer:
    """
    A server of another datacenter that has said hello.

    @ivar since: when C{control} was last set or removed.
    @ivar copy: the run and the host of a second process with its name, which was last seen at C{copy_at}.
    """

    since: float
    control: AcceptedControl | None = None
    error: str = ""
    copy: tuple[str, str] = ("", "")
    copy_at: float = -inf


class ControlAcceptor:
    """
    Decides about the control connections and tickets at a server port.

    @ivar on_server: called with each accepted connection from another datacenter.
    """

    def __init__(
        self,
        me: LinkTarget,
        owner: ControlOwner,
        port: ServerPort,
        tls: InternalTLS,
        remote: RemoteServers,
        log: ThrottledLog,
    ) -> None:
        self.on_server: Callable[[Control], object] = lambda control: None
        self._me = me
        self._owner = owner
        self._port = port
        self._clock = port.clock
        self._tls = tls
        self._remote = remote
        self._log = log
        self._started_at = port.clock.seconds()
        self._welcome = Welcome()
        self._tickets = ExpectedTickets()
        self._names = ServerNames()
        self._own_agents: dict[AcceptedControl, None] = {}
        self._servers: dict[LinkTarget, _DialingServer] = {}
        self._connected: Counter[str] = Counter()
        port.dial_out = self._protocol_for
        port.expected_from = self._tickets.count_from

    @property
    def knows_callers(self) -> bool:
        """Whether certificates show who dials."""
        return self._tls.required and self._tls.verify_server_hostname

    def set_relayed(self, datacenters: frozenset[str]) -> None:
        """Tell this datacenter's agents, now and later, to which datacenters this server relays."""
        self._welcome = Welcome(tuple(sorted(datacenters)))
        for control in self._own_agents:
            control.send(self._welcome)

    def release(self, name: LinkTarget) -> None:
        """Let any process take the name of a server that has left."""
        self._names.release(name)

    def has_copy(self, name: LinkTarget) -> bool:
        """Return whether a process with this name was recently taken for a copy."""
        return name in self._servers and bool(self._copy_host(self._servers[name]))

    def has_dialed(self, name: LinkTarget) -> bool:
        """Return whether a server of another datacenter is connected."""
        return name in self._servers and self._servers[name].control is not None

    def status(self) -> dict[LinkTarget, ServerLink]:
        """Return the state of the servers that should dial this one, are connected, or seem to have a copy."""
        expected = set() if self._remote.dials_out else set(self._remote.closed_members())
        expected |= {name for name, server in self._servers.items() if server.control or self._copy_host(server)}
        links = {}
        for name in expected:
            server = self._servers.get(name) or _DialingServer(self._started_at)
            links[name] = ServerLink(
                name.datacenter,
                name.node,
                is_dialed=False,
                is_connected=server.control is not None,
                seconds=self._clock.seconds() - server.since,
                error=server.error,
                copy_host=self._copy_host(server),
                is_host_shared=server.control.is_host_shared if server.control else False,
            )
        return links

    def _copy_host(self, server: _DialingServer) -> str:
        return server.copy[1] if self._clock.seconds() < server.copy_at + COPY_SECONDS else ""

    def _protocol_for(self, connection: ServerPortConnection) -> IProtocol | None:
        if connection.kind == FirstByte.TICKET:  # a whole site may share one address, so it has its own limits
            return ArrivingTicket(self._tickets, self._clock, partial(self._port.stop_counting, connection))
        if not self._tls.required or connection.certificate is None:
            host = host_of(connection.transport.getPeer())
            self._log.warn(host, "A control connection from {host} is closed: it needs verify_incoming", host=host)
            return None
        decide = partial(self._decide, is_wan_port=connection.is_wan_port)
        return AcceptedControl(self._owner, self._clock, self._tickets, decide)

    def _decide(self, control: AcceptedControl, hello: Hello, has_entry: bool | None, *, is_wan_port: bool) -> None:
        if not self.knows_callers:
            self._refuse(control, "the server needs verify_server_hostname, to know who dials")
        elif hello.datacenter == self._me.datacenter:
            self._decide_about_own_agent(control, is_wan_port)
        elif problem := self._tls.server_problem(tls_connection(control.transport), hello.datacenter or "?"):
            self._refuse(control, problem)
        else:
            self._decide_about_server(control, hello, has_entry)

    def _refuse(self, control: AcceptedControl, why: str) -> None:
        why = public_text(why)
        self._log.warn(control.host, "A control connection from {host} is refused: {why}", host=control.host, why=why)
        control.send(Refusal(why))

    def _decide_about_own_agent(self, control: AcceptedControl, is_wan_port: bool) -> None:
        connection = tls_connection(control.transport)
        is_server = not self._tls.server_problem(connection)
        names = () if is_server else map(self._tls.server_name, self._remote.datacenters)
        if is_wan_port or any(has_name(connection.get_peer_certificate(), name) for name in names):
            self._refuse(control, f"it is no agent of {self._me.datacenter}")
        elif len(self._own_agents) >= OWN_CONTROLS_MAX:
            self._refuse(control, f"the server has {OWN_CONTROLS_MAX} control connections from its datacenter")
        else:
            self._own_agents[control] = None
            control.on_ended = lambda ended: self._own_agents.pop(control)
            control.accept(LAN_HEARTBEAT_SECONDS, self._welcome, is_server=is_server)

    def _decide_about_server(self, control: AcceptedControl, hello: Hello, has_entry: bool | None) -> None:
        name = control.other
        if not self.has_dialed(name) and self._connected[name.datacenter] >= SITE_CONTROLS_MAX:
            self._refuse(control, f"the server has {SITE_CONTROLS_MAX} control connections from {name.datacenter}")
            return
        verdict = self._names.judge(hello, has_entry)
        if isinstance(verdict, LogQuestion):
            control.send(verdict)
        elif verdict is NameVerdict.WAIT:
            control.send(Refusal(_CONNECTED))
        elif verdict is NameVerdict.COPY:
            self._report_copy(name, hello.run, control.host, "is refused")
            remedy = stop_copy_or_release_name(wan_name_of(name.node, name.datacenter), self._me.datacenter)
            control.send(Refusal(f"{_COPY}. {remedy}"[:ERROR_LENGTH_MAX], is_copy=True))
        else:
            self._accept_server(control, hello.run, is_returning=verdict is NameVerdict.RETURN)

    def _accept_server(self, control: AcceptedControl, run: str, *, is_returning: bool) -> None:
        name, server = control.other, self._server(control.other)
        earlier, server.control = server.control, control
        self._connected[name.datacenter] += 1
        if earlier is not None:
            earlier.abort("it is replaced")
            if is_returning:
                self._report_copy(name, "", earlier.host, "may have taken writes that the first one lacks")
        if server.copy[0] == run:
            server.copy_at = -inf
        server.since = self._clock.seconds()
        server.error = ""
        control.on_heartbeat = partial(self._names.on_heartbeat, name)
        control.on_ended = partial(self._on_server_ended, control)
        control.copy_host = partial(self._copy_host, server)
        control.accept(WAN_HEARTBEAT_SECONDS, Welcome(), is_server=True)
        self.on_server(control)

    def _on_server_ended(self, control: AcceptedControl, ended: ControlEnded) -> None:
        name, server = control.other, self._servers[control.other]
        self._connected -= Counter([name.datacenter])
        if server.control is control:
            server.control = None
            server.since = self._clock.seconds()
            server.error = public_text(ended.why)
            self._names.on_ended(name, is_silent=ended.is_silent)

    def _report_copy(self, name: LinkTarget, run: str, host: str, result: str) -> None:
        server = self._server(name)
        server.copy = run, host
        server.copy_at = self._clock.seconds()
        text = "A second process with the name {name} has dialed from {host}, and {result}. Is its disk a copy?"
        shown = public_text(wan_name_of(name.node, name.datacenter))
        self._log.error((name, result), text, name=shown, host=host, result=result)

    def _server(self, name: LinkTarget) -> _DialingServer:
        if name not in self._servers:
            if len(self._servers) >= NAMES_MAX:
                self._servers = {other: server for other, server in self._servers.items() if server.control}
            self._servers[name] = _DialingServer(self._started_at)
        return self._servers[name]
