"""
The connections that are asked for on a control connection.

Each begins with L{FirstByte.TICKET} and its ticket, without TLS. All that follows has its own TLS from end to end.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure

from txconsul.agent.dial_out.messages import TICKET_BYTES
from txconsul.agent.dial_out.targets import NoWay
from txconsul.net.protocol_switch import ProtocolSwitch
from txconsul.rpc.server_port_protocols import HANDSHAKE_TIMEOUT, FirstByte
from txconsul.system.scheduling.alarm import Alarm

#: The open connections of one control connection, as an ordered set.
type Connections = dict[ProtocolSwitch, None]


class _Ticketed(ProtocolSwitch):
    _connections: Connections | None = None

    def _begin(self, protocol: IProtocol, connections: Connections, rest: bytes = b"") -> None:
        self._connections = connections
        connections[self] = None
        self.hand_over(protocol, rest)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self._connections is not None:
            self._connections.pop(self, None)
        super().connectionLost(reason)


class OutgoingTicket(_Ticketed):
    """Sends a ticket, and then hands the connection over."""

    def __init__(self, ticket: str, protocol: IProtocol, connections: Connections) -> None:
        """
        Prepare to send a ticket.

        @param connections: has this one while it is open.
        """
        self._pending = [(ticket, protocol, connections)]  # emptied, since the protocol may refer to its transport

    def connectionMade(self) -> None:
        ticket, protocol, connections = self._pending.pop()
        self.transport.write(bytes([FirstByte.TICKET]) + ticket.encode())
        self._begin(protocol, connections)


class _Expected(NamedTuple):
    host: str
    protocol: IProtocol
    connections: Connections
    arrived: Deferred[None]


class ExpectedTickets:
    """The tickets that a server port accepts. Their control connections limit their number and their time."""

    def __init__(self) -> None:
        self._expected: dict[str, _Expected] = {}
        self._by_host: Counter[str] = Counter()

    def expect(self, ticket: str, host: str, protocol: IProtocol, connections: Connections) -> Deferred[None]:
        """
        Give the connection that brings a ticket to a protocol.

        @param host: from which it will probably come.
        @param connections: has it while it is open.
        @return: a Deferred firing when it has arrived. Its cancellation makes the ticket invalid.
        @raise NoWay: the ticket is expected already.
        """
        if ticket in self._expected:
            raise NoWay("the ticket is in use")

        def on_cancelled(arrived: Deferred[None]) -> None:
            self.take(ticket)

        arrived = Deferred[None](on_cancelled)
        self._expected[ticket] = _Expected(host, protocol, connections, arrived)
        self._by_host[host] += 1
        return arrived

    def count_from(self, host: str) -> int:
        """Return how many tickets are expected from an address."""
        return self._by_host[host]

    def take(self, ticket: str) -> _Expected | None:
        """Make a ticket invalid, and return what it was for; None if it is not valid."""
        expected = self._expected.pop(ticket, None)
        if expected is not None:
            self._by_host[expected.host] -= 1
            if not self._by_host[expected.host]:
                del self._by_host[expected.host]
        return expected


class ArrivingTicket(_Ticketed):
    """Reads a ticket at the server port. Without a valid one, it aborts the connection, and sends nothing."""

    def __init__(self, tickets: ExpectedTickets, clock: IReactorTime, on_valid: Callable[[], object]) -> None:
        self._tickets = tickets
        self._on_valid = on_valid
        self._data = b""
        self._timeout = Alarm(clock, self._abort)

    def connectionMade(self) -> None:
        self._timeout.start(HANDSHAKE_TIMEOUT)

    def dataReceived(self, data: bytes) -> None:
        if self.transport.disconnecting:
            return
        data, self._data = self._data + data, b""
        if len(data) < TICKET_BYTES:
            self._data = data
            return
        self._timeout.close()
        expected = self._tickets.take(data[:TICKET_BYTES].decode("latin-1"))
        if expected is None:
            self._abort()
            return
        self._on_valid()
        self._begin(expected.protocol, expected.connections, data[TICKET_BYTES:])
        expected.arrived.callback(None)

    def _abort(self) -> None:
        self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._timeout.close()
        self._on_valid = lambda: None  # it refers to the connection around this one
        super().connectionLost(reason)
