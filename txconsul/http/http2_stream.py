"""One stream of an HTTP/2 connection, which carries a single request and its response."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.grpc import http2
from txconsul.grpc.http2 import HTTP2Stream
from txconsul.http.connection import HTTPConnection
from txconsul.http.http2_headers import response_headers

if TYPE_CHECKING:
    from txconsul.http.http2_connection import HTTP2Connection


class RequestStream(HTTP2Stream):
    """
    A stream, as the transport of the L{HTTPConnection} that handles its request.

    @ivar left: the missing bytes of the request's body; None if its length is unknown.
    @ivar is_lingering: the response is sent, and the rest of the request is read and dropped. After a reset, curl would
        not show the response.
    @ivar withheld: received bytes that are not acknowledged, because the handler has paused.
    @ivar held: the bytes that count for the limits; C{counted_body} and C{counted_response} are parts of them.
    """

    __slots__ = (
        "connection",
        "counted_body",
        "counted_response",
        "handler",
        "has_head",
        "has_request",
        "has_response",
        "held",
        "is_lingering",
        "is_open",
        "is_reading",
        "left",
        "unsent",
        "withheld",
    )

    def __init__(self, number: int, connection: HTTP2Connection, handler: HTTPConnection, has_request: bool) -> None:
        super().__init__(number)
        self.connection = connection
        self.handler = handler
        self.has_request = has_request
        self.has_head = self.has_response = self.is_lingering = False
        self.is_open = self.is_reading = True
        self.left: int | None = None
        self.held = self.withheld = self.counted_body = self.counted_response = 0
        self.unsent = b""

    def start(self, head: bytes) -> None:
        """Give the handler the head of its only request."""
        self.handler.dataReceived(head)
        self.handler.close_soon()

    def write(self, data: bytes) -> None:
        """Send a part of the response. The first one has the whole head."""
        if not self.is_open:
            return
        if not self.has_head:
            head, _, data = data.partition(b"\r\n\r\n")
            self.has_head = not head.startswith(b"HTTP/1.1 100")
            self.connection.send_headers(self, response_headers(head))
        self.connection.send_body(self, data)

    def loseConnection(self) -> None:
        """End the stream after what was written."""
        if not self.has_head:
            self.abortConnection()
        elif self.is_open and not self.has_response:
            self.has_response = True
            self.connection.send_body(self, b"")

    def abortConnection(self) -> None:
        """Reset the stream."""
        self.connection.reset(self, http2.NO_ERROR if self.is_lingering else http2.INTERNAL_ERROR)

    def pauseProducing(self) -> None:
        """Acknowledge no more of the request's body."""
        self.is_reading = False

    def resumeProducing(self) -> None:
        """Let the client continue with the request's body."""
        self.is_reading = True
        if self.withheld and self.is_open:
            self.connection.acknowledge(None if self.has_request else self, self.withheld)
            self.withheld = 0
            self.connection.wait_for_turn()

    def registerProducer(self, producer: object, streaming: bool) -> None:
        """Do nothing: the producer is always the handler."""

    def unregisterProducer(self) -> None:
        """Do nothing: a handler with a whole response is not paused or resumed."""
