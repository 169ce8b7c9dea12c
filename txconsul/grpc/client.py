"""
A gRPC client: one call, on its own connection.

Source: gRPC's "gRPC over HTTP2"; RFC 9113, which the h2 library implements.
"""

from __future__ import annotations

from collections.abc import Callable

from h2.events import (
    ConnectionTerminated,
    DataReceived,
    Event,
    RemoteSettingsChanged,
    StreamEnded,
    StreamReset,
    WindowUpdated,
)
from h2.exceptions import ProtocolError
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IPushProducer
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import CallLost
from txconsul.grpc.framing import CallFailed, Conversation, Incoming, frame_message, status_and_message
from txconsul.grpc.server import REQUEST_BYTES_MAX, StatusCode
from txconsul.net.http.http2 import HTTP2Connection
from txconsul.net.http.http2_state import GoingAway
from txconsul.net.interfaces import IStreamTransport

__all__ = ["Call", "CallFailed", "UnaryConversation"]


@implementer(IPushProducer)
class Call(HTTP2Connection):
    """
    A call of one method.

    @ivar ended: fires when the server has ended the call without an error; fails with L{CallFailed}, or with
        L{CallLost} if the connection is lost. Cancelling it closes the connection.
    """

    transport: IStreamTransport

    def __init__(self, path: str, authority: str, converse: Callable[[Call], Conversation]) -> None:
        """
        @param path: C{/package.Service/Method}.
        @param authority: the name of the server.
        @param converse: makes the object that sends and receives messages, once the connection is open.
        """
        super().__init__()
        self.ended: Deferred[None] = Deferred(lambda _: self._close())
        self._path = path
        self._authority = authority
        self._converse = converse
        self._number = 0
        self._conversation: Conversation | None = None
        self._incoming: Incoming
        self._unsent = memoryview(b"")
        self._is_paused = False
        self._is_last = False
        self._is_whole = False

    # ---- for the conversation ----

    def end(self) -> None:
        """End the stream after the messages that are available now."""
        self._is_last = True
        self.wake()

    def fail(self, error: BaseException) -> None:
        """End the call with a local error."""
        self._finish(error)

    # ---- the connection ----

    def connectionMade(self) -> None:
        self.transport.registerProducer(self, True)
        super().connectionMade()
        self._number = self.http.get_next_available_stream_id()
        self.http.send_headers(
            self._number,
            [
                (b":method", b"POST"),
                (b":scheme", b"https"),
                (b":path", self._path.encode()),
                (b":authority", self._authority.encode()),
                (b"te", b"trailers"),
                (b"content-type", b"application/grpc"),
                (b"user-agent", b"txconsul"),
            ],
        )
        self._conversation = self._converse(self)
        self._incoming = Incoming(self._conversation, self._acknowledge_data, self.fail, self._all_received)
        self.wake()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.http.connection_lost()
        self._finish(CallLost(f"the connection was lost: {reason.getErrorMessage()}"))

    def failed(self, error: Exception | Failure) -> None:
        self._finish(CallLost(str(error)))

    def pauseProducing(self) -> None:
        self._is_paused = True

    def resumeProducing(self) -> None:
        self._is_paused = False
        self.wake()

    def stopProducing(self) -> None:
        """See L{IPushProducer}."""

    def _close(self) -> None:
        if self.transport is not None:
            self.transport.unregisterProducer()
            self.transport.loseConnection()

    # ---- receiving ----

    def eventReceived(self, event: Event) -> None:
        match event:
            case DataReceived():
                self._incoming.feed(event.data, event.flow_controlled_length)
            case StreamEnded():
                self._incoming.end()
            case StreamReset() | ConnectionTerminated():
                self._finish(CallLost("the server reset the call"))
            case GoingAway(last_stream_id=last) if last < self._number:
                self._finish(CallLost("the server accepts no more calls"))
            case WindowUpdated() | RemoteSettingsChanged():
                self.wake()

    def _acknowledge_data(self, size: int) -> None:
        if not self.ended.called:
            self.http.acknowledge_received_data(size, self._number)
            self.flush()

    def _all_received(self) -> None:
        number, text = status_and_message(self.headers)
        if number == StatusCode.OK:
            self._finish(None)
        else:
            status = self.headers.get(b":status", b"").decode("ascii", "replace")
            self._finish(CallFailed(number, text or f"status {status}"))

    def _finish(self, error: BaseException | None) -> None:
        conversation, self._conversation = self._conversation, None
        if conversation is not None:
            conversation.stop()
        if not self.ended.called:
            if error is None:
                self.ended.callback(None)
            else:
                self.ended.errback(error)
            self._close()

    # ---- sending ----

    def wake(self) -> None:
        """Send the messages that have become available, as far as flow control allows."""
        try:
            self._send_messages()
        except ProtocolError:  # the server has closed the stream; its event follows
            self._unsent = memoryview(b"")
        self.flush()

    def _send_messages(self) -> None:
        http, number = self.http, self._number
        while self._conversation is not None and not (self._is_paused or self._is_whole):
            if not self._unsent:
                message = self._conversation.next()
                if message is None:
                    if self._is_last:
                        self._is_whole = True
                        http.end_stream(number)
                    return
                self._unsent = memoryview(frame_message(message))
            room = min(http.local_flow_control_window(number), http.max_outbound_frame_size)
            if room <= 0:
                return
            http.send_data(number, bytes(self._unsent[:room]))
            self._unsent = self._unsent[room:]
            self.flush()


class UnaryConversation:
    """
    A L{Conversation} with one request and one response.

    @ivar answer: None before the response.
    """

    message_bytes_max = REQUEST_BYTES_MAX

    def __init__(self, message: bytes) -> None:
        self.answer: bytes | None = None
        self._message: bytes | None = message

    def begin(self, call: Call) -> UnaryConversation:
        """For L{Call}: send the request, and end the stream."""
        call.end()
        return self

    def next(self) -> bytes | None:
        message, self._message = self._message, None
        return message

    def received(self, message: bytes) -> None:
        self.answer = message

    def finished(self) -> None:
        """See L{Conversation}."""

    def stop(self) -> None:
        """See L{Conversation}."""
