"""The HTTP server: creates and counts connections, applies their timeouts, and stops gracefully."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from email.utils import formatdate
from operator import methodcaller
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import CancelledError, Deferred, maybeDeferred, succeed
from twisted.internet.interfaces import IAddress, IDelayedCall, INegotiated, IProtocol, IProtocolFactory, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import SLICE_SECONDS
from txconsul.errors import Cancelled, TooManyRequests, TxconsulError
from txconsul.metrics.metrics import Metrics
from txconsul.net.connection_limit import ClientRefusals
from txconsul.net.http_server.connection import HTTPConnection
from txconsul.net.http_server.connection_time_limits import TimeLimits
from txconsul.net.http_server.deadlines import Deadlines
from txconsul.net.http_server.parser import Rules
from txconsul.net.http_server.request import BodySink, Request, RequestUnreadable
from txconsul.net.http_server.reserve import ConnectionReserve
from txconsul.net.http_server.response import HTTPResponse, plain, reason_phrase, status_line, unreadable
from txconsul.net.remote_address import format_address
from txconsul.net.tls.transport import TLSTransport
from txconsul.records.operator.entrances import CONNECTIONS
from txconsul.system.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from txconsul.net.http_server.http2_connection import HTTP2Connection
    from txconsul.net.http_server.http2_memory import StreamUsage

    _Connection = HTTPConnection | HTTP2Connection

#: Handles a request, and returns a response or a Deferred. It should not raise an error; if it does, the status is 500.
Application = Callable[[Request], "HTTPResponse | Deferred[HTTPResponse]"]

#: The limit for bodies if the application sets none: Consul's default for values and transactions.
BODY_BYTES_MAX_DEFAULT = 512 * 1024
#: Seconds from the first to the last byte of a head, by default. Real clients need less than ten.
HEAD_SECONDS_MAX = 30.0
#: Seconds between two received parts of a body.
BODY_PAUSE_SECONDS_MAX = 60.0
#: Seconds for the client to read the transport's buffer (some hundred KiB). After that the connection is aborted,
#: because it holds memory.
UNREAD_SECONDS_MAX = 120.0
#: Seconds for a response after the client closed its sending side. A client that has disconnected looks the same, and
#: must not hold a blocking query for ten minutes.
HALF_CLOSED_SECONDS_MAX = 5.0
#: Seconds for which input is read and dropped after the last response.
LINGER_SECONDS = 2.0
#: Seconds between checks of the timeouts, and between updates of the date.
TICK_SECONDS = 1.0
#: Seconds between two checks, during a stop, for TLS connections that only wait for the client's close.
STOP_CHECK_SECONDS = 0.1

_HTTP2 = b"h2"
_time_out = methodcaller("timed_out")
_log = Logger("txconsul.http")


def refuse(request: Request, reason: Exception) -> HTTPResponse:
    """The default response to a body that was refused."""
    if isinstance(reason, TxconsulError):
        return plain(reason.status, str(reason))
    _log.failure("Failed to store a request body", Failure(reason))
    return plain(500, "Internal Server Error")


def refuse_unreadable(client: str, error: RequestUnreadable) -> HTTPResponse:
    """The default response to bytes that are no request."""
    return unreadable(error)


class GoneClients:
    """Decides what happens to the requests of clients that have gone. By default, all may be cancelled."""

    def on_closed(self, request: Request, waited: float, ask_again: Callable[[], object] | None = None) -> bool:
        """
        Return whether to drop a request now, although its client may have closed only its sending side.

        @param waited: the seconds since the request; 0 if it was reported before.
        @param ask_again: may be called later, to have this method called once more if the request still waits.
        """
        return False

    def may_cancel(self, request: Request) -> bool:
        """Return whether a request may be cancelled when its connection is lost. Otherwise it runs to its end."""
        return True


def _refusal(status: int, text: str) -> bytes:
    body = text.encode("ascii")
    return b"%bContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b" % (
        status_line(status),
        len(body),
        body,
    )


_TOO_MANY_OF_ONE = _refusal(429, TooManyRequests.text + "\n")
TOO_MANY_CONNECTIONS = _refusal(503, "Too many connections\n")


@implementer(IProtocolFactory)
class HTTPFactory:
    """
    Creates the L{HTTPConnection}s of one or several listeners.

    @param application: see L{Application}.
    @param clock: an L{IReactorTime} whose C{seconds()} is monotonic.
    @param take_body: returns the limit in bytes for the body of a request with this head, and the sink for the body, or
        None to keep it in memory.
    @param refused: returns the response if the body is too large (L{BodyTooLarge}) or its sink raised an error. The
        connection closes after it.
    @param header_bytes_max: Consul's C{http_config.max_header_bytes}; 0 or less means the default.
    @param connections_per_client_max: Consul's C{limits.http_max_conns_per_client}; 0 or less means no limit.
    @param handshake_seconds_max: Consul's C{limits.https_handshake_timeout}: with TLS, the time from connecting to the
        first request, or to the settings of HTTP/2.
    @param head_seconds_max: the time from the first to the last byte of a request's head.
    @param limits: further time limits; None for none.
    @param now_utc: wall time for the C{Date} header, in seconds since 1970.

    @ivar connections: all open connections, and one for each stream of HTTP/2.
    @ivar reserve: creates the connections for which the limit of open files has no room.
    @ivar http2_usage: what the streams of HTTP/2 hold, by the client's address.
    @ivar unreadable: returns the response to a client whose bytes are no request; see L{refuse_unreadable}.
    """

    noisy = False

    def __init__(
        self,
        application: Application,
        clock: IReactorTime,
        *,
        take_body: Callable[[Request], tuple[int, BodySink | None]] = lambda request: (BODY_BYTES_MAX_DEFAULT, None),
        refused: Callable[[Request, Exception], HTTPResponse] = refuse,
        header_bytes_max: int = 0,
        connections_per_client_max: int = 200,
        handshake_seconds_max: float = 5.0,
        head_seconds_max: float = HEAD_SECONDS_MAX,
        limits: TimeLimits | None = None,
        gone_clients: GoneClients | None = None,
        now_utc: Callable[[], float] = time.time,
        budget: Budget | None = None,
        metrics: Metrics | None = None,
    ) -> None:
        self.refusals = ClientRefusals(
            (metrics or Metrics()).entrances[CONNECTIONS], "limits.http_max_conns_per_client", clock
        )
        self.application: Application = application
        self.gone_clients = gone_clients or GoneClients()
        self.clock = clock
        self.log = ThrottledLog(clock, "txconsul.http")
        self.refused = refused
        self.reserve = ConnectionReserve(TOO_MANY_CONNECTIONS, self._respond, clock, lacks_files=True)
        self._client_reserve = ConnectionReserve(_TOO_MANY_OF_ONE, self._respond, clock, lacks_files=False)
        self.unreadable: Callable[[str, RequestUnreadable], HTTPResponse] = refuse_unreadable
        self.rules = Rules(header_bytes_max, take_body, budget)
        self.connections_per_client_max = connections_per_client_max
        self.connections: dict[_Connection, None] = {}
        self.http2_usage: dict[str, StreamUsage] = {}
        self.prefixes: dict[int, bytes] = {}
        self._now_utc = now_utc
        self._date = b""
        self._of_client: dict[str, int] = {}
        #: The connections that their clients have closed, the oldest first: by address, and by whether they have TLS.
        self._closed: dict[str | bool, dict[_Connection, None]] = {}
        self._tick: IDelayedCall | None = None
        self._waiting_turn: deque[_Connection] = deque()
        self._turn: IDelayedCall | None = None
        self._stopped: Deferred[None] | None = None
        self._stop_call: IDelayedCall | None = None
        self.slow_heads: Deadlines[Any] = Deadlines(head_seconds_max, _time_out)
        self.slow_bodies: Deadlines[Any] = Deadlines(BODY_PAUSE_SECONDS_MAX, _time_out)
        self.unread: Deadlines[Any] = Deadlines(UNREAD_SECONDS_MAX, _time_out)
        self.half_closed: Deadlines[Any] = Deadlines(HALF_CLOSED_SECONDS_MAX, _time_out)
        self.lingering: Deadlines[Any] = Deadlines(LINGER_SECONDS, _time_out)
        self.handshaking: Deadlines[Any] = Deadlines(handshake_seconds_max, _time_out)
        self.idle = None if limits is None else limits.idle
        self.connect = HTTPConnection if limits is None else limits.connect
        self._deadlines = (
            self.slow_heads,
            self.slow_bodies,
            self.unread,
            self.half_closed,
            self.lingering,
            self.handshaking,
            *(() if limits is None else limits.deadlines),
        )

    # ---- IProtocolFactory ----

    def doStart(self) -> None:
        """See L{IProtocolFactory}."""

    def doStop(self) -> None:
        """See L{IProtocolFactory}."""

    def buildProtocol(self, address: IAddress) -> IProtocol | None:
        """Return a new connection, or one of the reserve if its client has too many open ones."""
        host = getattr(address, "host", "")
        if not host:
            return self.connect(self, "unix", "")
        limit = self.connections_per_client_max
        if limit > 0 and self._of_client.get(host, 0) >= limit and not self.drop_closed(host):
            self.refusals.refused(host, limit)
            return self._client_reserve.buildProtocol(address)
        self.refusals.accepted(host)
        return self.connect(self, format_address(address), host)

    def _respond(self, request: Request) -> Deferred[HTTPResponse]:
        responding: Deferred[Any] = maybeDeferred(self.application, request)
        return responding.addErrback(lambda reason: self.failed(request, reason))

    def drop_closed(self, group: str | bool) -> bool:
        """
        Abort the oldest connection that its client has closed, to make room for a new one. Return whether there is one.

        @param group: the client's address, or whether the connection has TLS.
        """
        if not (closed := self._closed.get(group)):
            return False
        del closed[oldest := next(iter(closed))]
        oldest.abort()
        return True

    # ---- for connections ----

    def connected(self, connection: _Connection) -> None:
        """Count a new connection."""
        self.connections[connection] = None
        if connection.host and not connection.is_stream:
            self._of_client[connection.host] = self._of_client.get(connection.host, 0) + 1
        if self._tick is None:
            self._on_tick()

    def secured(self, connection: HTTPConnection, client: str) -> None:
        """Replace a connection whose client has chosen HTTP/2 in the handshake of TLS."""
        transport = connection.transport
        if isinstance(transport, TLSTransport) and transport.negotiatedProtocol == _HTTP2:
            from txconsul.net.http_server.http2_connection import (
                HTTP2Connection,  # an agent without HTTPS does not load it
            )

            transport.unregisterProducer()
            transport.replace_protocol(HTTP2Connection(self, client, connection.host))
            connection.connectionLost()

    def log_unread(self, host: str, client: str) -> None:
        """Log that a response is aborted after L{UNREAD_SECONDS_MAX}."""
        self.log.warn(host, "Response aborted: the client does not read it: client={client}", client=client)

    def closed_by_client(self, connection: HTTPConnection) -> None:
        """Note a connection that may give its place to a new one, although it has responses left."""
        for group in (connection.host, INegotiated.providedBy(connection.transport)):
            self._closed.setdefault(group, {})[connection] = None

    def disconnected(self, connection: _Connection) -> None:
        """Remove a closed connection."""
        self.connections.pop(connection, None)
        for group in (connection.host, False, True) if self._closed else ():
            if (closed := self._closed.get(group)) is not None:
                closed.pop(connection, None)
                if not closed:
                    del self._closed[group]
        if connection.host and not connection.is_stream:
            open_count = self._of_client[connection.host] - 1
            if open_count:
                self._of_client[connection.host] = open_count
            else:
                del self._of_client[connection.host]
        if not self.connections:
            if self._tick is not None:
                self._tick.cancel()
                self._tick = None
            self._on_all_closed()

    def queue_for_turn(self, connection: _Connection) -> None:
        """
        Queue a connection that has used its share of this turn. It continues after the others in the queue, if this
        turn's time allows.
        """
        self._waiting_turn.append(connection)
        if self._turn is None:
            self._turn = self.clock.callLater(0, self._next_turns)

    def _next_turns(self) -> None:
        self._turn = None
        seconds = self.clock.seconds
        deadline = seconds() + SLICE_SECONDS
        for _ in range(len(self._waiting_turn)):  # a connection that queues itself again goes last
            connection = self._waiting_turn.popleft()
            try:
                connection.take_turn()
            except Exception:  # an error in one connection must not stop the others
                _log.failure("An HTTP connection failed")
                connection.abort()
            if seconds() >= deadline:
                break
        if self._waiting_turn and self._turn is None:
            self._turn = self.clock.callLater(0, self._next_turns)

    def prefix(self, status: int) -> bytes:
        """The status line and the date, which is updated every second."""
        prefix = self.prefixes[status] = status_line(status) + self._date
        return prefix

    def failed(self, request: Request, failure: Failure) -> HTTPResponse:
        """The response to an error that the application should have handled, or to a cancellation within it."""
        if failure.check(CancelledError):
            return plain(Cancelled.status, Cancelled.text)
        path = request.target.partition(b"?")[0].decode("latin-1")  # the query may have a token
        _log.failure(
            "Request failed: method={method} path={path}", failure, method=request.method.decode("latin-1"), path=path
        )
        return plain(500, reason_phrase(500))

    def _on_tick(self) -> None:
        now = self.clock.seconds()
        self._date = b"Date: %b\r\n" % formatdate(self._now_utc(), usegmt=True).encode("ascii")
        self.prefixes.clear()
        for deadlines in self._deadlines:
            deadlines.expire(now)
        self._tick = self.clock.callLater(TICK_SECONDS, self._on_tick)

    # ---- stopping ----

    def stop(self, seconds_max: float) -> Deferred[None]:
        """
        Close all connections: idle ones immediately, others after their running requests, all after C{seconds_max}.
        Stop the listeners first.

        @return: a Deferred that fires when the last one is closed.
        """
        if not self.connections:
            return succeed(None)
        self._stopped = Deferred()
        self._stop_call = self.clock.callLater(0, self._continue_stop, self.clock.seconds() + seconds_max)
        stopped = self._stopped
        for connection in list(self.connections):
            connection.close_soon()
        return stopped

    def _continue_stop(self, deadline: float) -> None:
        """Close the connections that are done, or all at the deadline. An idle TLS client does not notice a close."""
        seconds_left = deadline - self.clock.seconds()
        self._stop_call = None
        if seconds_left > 0:
            self._stop_call = self.clock.callLater(min(seconds_left, STOP_CHECK_SECONDS), self._continue_stop, deadline)
        for connection in list(self.connections):
            if seconds_left <= 0:
                connection.abort()
            elif isinstance(connection.transport, TLSTransport):
                connection.transport.close_if_delivered()

    def _on_all_closed(self) -> None:
        stopped, self._stopped = self._stopped, None
        if self._stop_call is not None:
            self._stop_call.cancel()
            self._stop_call = None
        if stopped is not None:
            stopped.callback(None)
