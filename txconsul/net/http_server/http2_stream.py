"""One stream of an HTTP/2 connection, which carries a single request and its response."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from twisted.internet.defer import Deferred

from txconsul.net.http2.errors import ErrorCode
from txconsul.net.http2.frames import HTTP2Stream
from txconsul.net.http_server.connection import HTTPConnection
from txconsul.net.http_server.http2_headers import response_headers
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import BodySource, HTTPResponse
from txconsul.net.http_server.streaming import WHOLE_STREAM_BODY_BYTES_MAX, close

if TYPE_CHECKING:
    from txconsul.net.http_server.http2_connection import HTTP2Connection

#: A response is reset if its client reads less than this in the time for unread responses.
READ_BYTES_MIN = 1 << 14


class RequestStream(HTTP2Stream):
    """
    A stream, as the transport of the L{HTTPConnection} that handles its request.

    @ivar left: the missing bytes of the request's body; None if its length is unknown.
    @ivar is_lingering: the response is sent, and the rest of the request is read and dropped. After a reset, curl would
        not show the response.
    @ivar withheld: received bytes for which the stream's window stays closed, because the handler has paused.
    @ivar held: the bytes that count for the limits; C{counted_body} and C{counted_unsent} are parts of them.
    @ivar source: of the response, while it counts too. Before the response is made again, it stands for its size.
    @ivar sent: the bytes of the response's body.
    """

    __slots__ = (
        "_progress",
        "connection",
        "counted_body",
        "counted_unsent",
        "handler",
        "has_head",
        "has_response",
        "held",
        "is_lingering",
        "is_open",
        "is_reading",
        "left",
        "sent",
        "source",
        "unsent",
        "withheld",
    )

    def __init__(self, number: int, connection: HTTP2Connection, handler: HTTPConnection, is_whole: bool) -> None:
        super().__init__(number)
        self.connection = connection
        self.handler = handler
        self.is_whole = is_whole
        self.has_head = self.has_response = self.is_lingering = False
        self.is_open = self.is_reading = True
        self.left: int | None = None
        self.held = self.withheld = self.counted_body = self.counted_unsent = self.sent = 0
        self.source: BodySource | None = None
        self.unsent: bytes | memoryview = b""
        self._progress = 0, 0

    def respond(self, request: Request) -> Any:
        """See L{SharedStream<txconsul.net.http_server.connection.SharedStream>}."""
        response = self.handler.factory.application(request)
        if isinstance(response, Deferred):
            return response.addCallback(self._keep_or_repeat, request)
        return self._keep_or_repeat(response, request)

    def _keep_or_repeat(self, response: object, request: Request) -> Any:
        if not isinstance(response, HTTPResponse) or not self.is_open:
            return response
        body, source = response.body, None if response.source is None else response.source()
        if type(body) is bytes and len(body) > WHOLE_STREAM_BODY_BYTES_MAX:
            source = BodySource(body, len(body))
        if (
            source is None
            or (room := self.connection.hold_response(self, source, may_wait=request.method == b"GET")) is None
        ):
            return response
        close(body)
        return room.addCallback(lambda _: self.respond(request))

    def note_progress(self) -> None:
        """Start the time in which the client must read."""
        self._progress = self.sent, self.connection.sent

    def is_being_read(self) -> bool:
        """See L{SharedStream<txconsul.net.http_server.connection.SharedStream>}."""
        (own, of_all), connection = self._progress, self.connection
        self.note_progress()
        waits_for_others = not self.is_lingering and connection.window_of(self) > 0
        return self.sent - own >= READ_BYTES_MIN or (waits_for_others and connection.sent - of_all >= READ_BYTES_MIN)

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
        self.connection.reset(self, ErrorCode.NO_ERROR if self.is_lingering else ErrorCode.INTERNAL_ERROR)

    def pauseProducing(self) -> None:
        """Acknowledge no more of the request's body."""
        self.is_reading = False

    def resumeProducing(self) -> None:
        """Let the client continue with the request's body."""
        self.is_reading = True
        if self.withheld and self.is_open:
            if not self.is_whole:
                self.connection.acknowledge_stream(self, self.withheld)
            self.withheld = 0
            self.connection.wait_for_turn()

    def registerProducer(self, producer: object, streaming: bool) -> None:
        """Do nothing: the producer is always the handler."""

    def unregisterProducer(self) -> None:
        """Do nothing: a handler with a whole response is not paused or resumed."""
