"""The connection for one request of an HTTP check, by HTTP/1.1 or HTTP/2."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import ITransport
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.agent.checks.http_response import CheckResponse, TolerantReader
from txconsul.errors import PeerMisbehaved, drop_frames
from txconsul.net.dialing import as_go_error
from txconsul.net.http_client.client import OutgoingRequest
from txconsul.net.tls.transport import TLSTransport
from txconsul.system.reactor_types import IStreamTransport

_HTTP2 = b"h2"
ONLY_HTTP1 = (b"http/1.1",)
#: For ALPN. The server chooses.
PROTOCOLS = (*ONLY_HTTP1, _HTTP2)


def close_first(transport: ITransport) -> None:
    """Close the connection of a check. By itself, TLS would wait for the server, which may never close."""
    transport.loseConnection()
    if isinstance(transport, TLSTransport):
        transport.transport.loseConnection()


class CheckConnection(Protocol):
    """
    Sends one request, and closes when the response is complete.

    @ivar error: why the connection has ended before that; empty if it has not.
    """

    transport: IStreamTransport

    def __init__(self, request: OutgoingRequest, body_size_max: int) -> None:
        self.response = CheckResponse(body_size_max)
        self.error = ""
        self._request = request
        self._feed: Callable[[bytes], None] | None = None
        self._has_received = False
        self._progress: Deferred[None] | None = None

    @property
    def is_open(self) -> bool:
        """Whether more of the response may arrive."""
        return self._feed is not None

    def progress(self) -> Deferred[None]:
        """Return a Deferred that fires when the status has arrived, or else when the connection has ended."""
        self._progress = Deferred()
        return self._progress

    def close(self) -> None:
        """Close the connection. It is reset unless the response is complete."""
        feed, self._feed = self._feed, None
        if feed is not None and self.response.is_complete:
            close_first(self.transport)
        elif feed is not None:
            self.transport.abortConnection()

    def connectionMade(self) -> None:
        request = self._request
        if request.target.tls is not None and getattr(self.transport, "negotiatedProtocol", None) == _HTTP2:
            from txconsul.agent.checks.http2_request import HTTP2CheckRequest  # most agents do not need HTTP/2

            http2 = HTTP2CheckRequest(request, self.response)
            self._feed = http2.feed
            http2.makeConnection(self.transport)
        else:
            self._feed = TolerantReader(self.response, has_body=request.method != "HEAD").feed
            self.transport.write(request.data)

    def dataReceived(self, data: bytes) -> None:
        if self._feed is None:
            return
        self._has_received, status_before = True, self.response.status
        try:
            self._feed(data)
        except PeerMisbehaved as error:
            self.error = str(error)
            drop_frames(error)
        if self.error or self.response.is_complete:
            self.close()
        if self._feed is None or self.response.status != status_before:
            self._report_progress()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self._feed is not None:
            self._feed = None
            message = as_go_error(reason).getErrorMessage()
            self.error = "unexpected EOF" if message == "EOF" and self._has_received else message
            self._report_progress()

    def _report_progress(self) -> None:
        waiting, self._progress = self._progress, None
        if waiting is not None and not waiting.called:
            waiting.callback(None)
