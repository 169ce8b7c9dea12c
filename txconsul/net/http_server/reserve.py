"""Connections above a limit. They are refused, unless they ask for C{/livez}: a failed probe gets the agent killed."""

from __future__ import annotations

import re
from collections.abc import Callable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IAddress, IReactorTime
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.basics.steps import finish
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse, status_line
from txconsul.net.http_server.streaming import whole_body
from txconsul.net.remote_address import format_address
from txconsul.net.tls.contexts import withhold_protocol
from txconsul.net.tls.transport import TLSTransport
from txconsul.system.reactor_types import IStreamTransport

#: So many connections may wait for their request. With one more, the oldest is refused.
RESERVED_CONNECTIONS = 16
#: The seconds for the request, and again for the end of the connection.
RESERVED_SECONDS = 1.0
#: The longest head of a probe.
_HEAD_BYTES_MAX = 8192
_PROBE = re.compile(rb"([A-Z]+) /livez[ ?]")


class ConnectionReserve(Factory):
    """Creates the connections above one limit. Each gets one response, and is closed."""

    noisy = False

    def __init__(
        self,
        refusal: bytes,
        respond: Callable[[Request], Deferred[HTTPResponse]],
        clock: IReactorTime,
        *,
        lacks_files: bool,
    ) -> None:
        """
        Begin without connections.

        @param respond: returns the response to a probe.
        @param lacks_files: whether a connection that loses its place may not finish its handshake for the refusal.
        """
        self.refusal = refusal
        self.respond = respond
        self.clock = clock
        self.connections: dict[_Reserved, None] = {}
        self._lacks_files = lacks_files

    def buildProtocol(self, addr: IAddress | None) -> Protocol:
        return _Reserved(self, format_address(addr) if addr and hasattr(addr, "host") else "unix")

    def add(self, connection: _Reserved) -> None:
        """Give a place to a new connection, so that idle ones cannot keep a probe out."""
        self.connections[connection] = None
        if len(self.connections) > RESERVED_CONNECTIONS:
            del self.connections[oldest := next(iter(self.connections))]
            oldest.finish(self.refusal)
            if self._lacks_files and isinstance(oldest.transport, TLSTransport):
                oldest.transport.abortConnection()


class _Reserved(Protocol):
    transport: IStreamTransport

    def __init__(self, reserve: ConnectionReserve, client: str) -> None:
        self._reserve = reserve
        self._client = client
        self._head: bytes | None = b""
        self._is_finished = False

    def connectionMade(self) -> None:
        self._timeout = self._reserve.clock.callLater(RESERVED_SECONDS, self.finish, self._reserve.refusal)
        if isinstance(self.transport, TLSTransport):  # the response is HTTP/1.1
            withhold_protocol(self.transport.getHandle(), b"h2")
        self._reserve.add(self)

    def dataReceived(self, data: bytes) -> None:
        if self._head is None:
            return
        self._head = head = self._head + data
        probe = _PROBE.match(head)
        if len(head) > _HEAD_BYTES_MAX or (probe is None and b"\n" in head):
            self.finish(self._reserve.refusal)
        elif probe is not None and b"\r\n\r\n" in head:
            self._head = None
            request = Request(probe[1], b"/livez", {}, self._client, 11, False)
            self._reserve.respond(request).addCallback(self._on_response, request.method)

    def _on_response(self, response: HTTPResponse, method: bytes) -> None:
        body = finish(whole_body(response))
        head = b"%bConnection: close\r\nContent-Length: %d\r\n\r\n" % (response.head, len(body))
        self.finish(status_line(response.status) + head + (b"" if method == b"HEAD" else body))

    def finish(self, response: bytes) -> None:
        """Send the only response, and close. With TLS, that waits for a handshake, which may never come."""
        if not self._is_finished:
            self._stop_waiting()
            self._timeout = self._reserve.clock.callLater(RESERVED_SECONDS, self.transport.abortConnection)
            self.transport.write(response)
            self.transport.loseConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._stop_waiting()
        self._reserve.connections.pop(self, None)

    def _stop_waiting(self) -> None:
        self._head, self._is_finished = None, True
        if self._timeout.active():
            self._timeout.cancel()
