"""
Time limits of HTTP connections that are off by default: for whole requests, for responses, and between requests.

Connections without them have no code for them.

Source: Consul's documentation of C{http_config}.
"""

from __future__ import annotations

from operator import methodcaller
from typing import TYPE_CHECKING, Any

from twisted.internet.interfaces import ITransport
from twisted.python.failure import Failure

from txconsul.metrics.entrances import Entrance
from txconsul.net.http_server.connection import DONE, HTTPConnection
from txconsul.net.http_server.deadlines import Deadlines
from txconsul.net.http_server.request import RequestUnreadable
from txconsul.records.operator.entrances import SETTING

if TYPE_CHECKING:
    from txconsul.net.http_server.request import Request
    from txconsul.net.http_server.response import HTTPResponse
    from txconsul.net.http_server.server import HTTPFactory


class TimeLimits:
    """The limits of all connections of a server, in seconds; infinite for none."""

    def __init__(self, *, read: float, write: float, idle: float, entrance: Entrance) -> None:
        """
        Set the limits.

        @param read: from the first to the last byte of a request.
        @param write: from a request, or the response before, to its response; then again for a long response's body.
        @param idle: without a request.
        @param entrance: counts the requests that were ended before they had a response.
        """
        self.entrance = entrance
        self.reading = Deadlines(read, _Limited.on_read_timeout)
        self.writing: Deadlines[_Limited] = Deadlines(write, _Limited.on_write_timeout)
        self.idle: Deadlines[Any] = Deadlines(idle, methodcaller("close_soon"))
        self.deadlines = (self.reading, self.writing, self.idle)

    def connect(self, factory: HTTPFactory, client: str, host: str) -> HTTPConnection:
        """Create a connection with these limits."""
        return _Limited(factory, client, host, self)


class _Limited(HTTPConnection):
    """A connection that always has one of the limits."""

    __slots__ = ("_limit", "_limits", "_responding")

    def __init__(self, factory: HTTPFactory, client: str, host: str, limits: TimeLimits) -> None:
        super().__init__(factory, client, host)
        self._limits = limits
        self._limit = limits.idle
        self._responding: object = None

    def makeConnection(self, transport: ITransport) -> None:
        super().makeConnection(transport)
        self._update_limit()

    def dataReceived(self, data: bytes) -> None:
        super().dataReceived(data)
        self._update_limit()

    def connectionLost(self, reason: Failure = DONE) -> None:
        super().connectionLost(reason)
        self._limit.stop(self)

    def _advance(self) -> None:
        super()._advance()
        self._update_limit()

    def _add_response(self, request: Request, response: HTTPResponse, out: list[bytes]) -> None:
        super()._add_response(request, response, out)
        self._responding = request  # the next request has its whole time

    def _update_limit(self) -> None:
        """Start the time limit for the connection's current activity, unless that limit is already running."""
        if self._lost:
            return
        limits = self._limits
        responding = self._queue[0] if self._queue else self._body
        if responding is not None:
            limit = limits.writing
        else:
            limit = limits.idle if self._reader.empty else limits.reading
        if limit is self._limit and responding is self._responding and limit is not limits.idle:
            return
        self._limit.stop(self)
        self._limit, self._responding = limit, responding
        limit.start(self, self.factory.clock.seconds())

    def on_read_timeout(self) -> None:
        """The request is not complete in time."""
        if not self._closing:
            self.refuse_unreadable(RequestUnreadable(408))

    def on_write_timeout(self) -> None:
        """The response is not ready or not sent in time. Only the first is not the client's fault."""
        if self._queue and self._body is None:
            self._limits.entrance.requests += 1
            self._limits.entrance.failed(SETTING, "http_config.write_timeout has ended a request before its response")
        self.abort()
