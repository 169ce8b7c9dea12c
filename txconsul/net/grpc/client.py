"""Connections for one gRPC call with streams in both directions, or for one ping of HTTP/2."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Iterable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IPushProducer, IReactorTime
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import CallLost
from txconsul.net.dialing import as_go_error
from txconsul.net.grpc.channel import ClientConnection, StreamingCall
from txconsul.net.grpc.framing import CallFailed, Conversation, frame_message
from txconsul.net.grpc.pings import PingTimer
from txconsul.net.grpc.server import REQUEST_BYTES_MAX, StatusCode
from txconsul.net.http2.errors import ErrorCode

__all__ = ["CallFailed", "LastingCall", "SingleCall", "SinglePing", "UnaryConversation"]

#: With this header, a server allows a ping after L{FREQUENT_PING_SECONDS} without data.
FREQUENT_PINGS = "txconsul-frequent-pings"
FREQUENT_PING_SECONDS = 3.0


class _SingleUse(ClientConnection):
    """
    A connection that is closed after one result.

    @ivar ended: fires with None, or fails with L{CallFailed} or L{CallLost}. Cancelling it
        closes the connection.
    """

    def __init__(self) -> None:
        super().__init__()
        reference = weakref.ref(self)  # if the dial fails, the Deferred never fires, and keeps its canceller

        def cancel(_: Deferred[None]) -> None:
            if (connection := reference()) is not None:
                connection._disconnect()

        self.ended: Deferred[None] = Deferred(cancel)

    def abort(self, error: BaseException | None) -> None:
        """Close the connection, and report an error, or with None a success."""
        self._disconnect()
        if self.ended.called:
            return
        if error is None:
            self.ended.callback(None)
        else:
            self.ended.errback(error)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.abort(CallLost(as_go_error(reason).getErrorMessage()))

    def _disconnect(self) -> None:
        if self.connected:
            self.send_going_away(ErrorCode.NO_ERROR)
            self.write_frames()
            self.connected = False
            self.close()


class SinglePing(_SingleUse):
    """Sends a ping, and ends with its response."""

    def connectionMade(self) -> None:
        self.send_ping()
        self.flush()

    def on_ping_response(self) -> None:
        self.abort(None)


@implementer(IPushProducer)
class SingleCall(_SingleUse):
    """
    A call of one method.

    @ivar headers: those of the response, with its trailers.
    """

    def __init__(
        self,
        path: str,
        authority: str,
        converse: Callable[[SingleCall], Conversation],
        metadata: Iterable[tuple[str, str]] = (),
        scheme: str = "https",
    ) -> None:
        """@param converse: makes the object that sends and receives messages, once the connection is open."""
        super().__init__()
        self.headers: dict[bytes, bytes] = {}
        self._target = path, authority, [("user-agent", "txconsul"), *metadata], scheme
        self._converse = converse
        self._conversation: Conversation | None = None
        self._is_paused = self._is_last = False

    # ---- for the conversation ----

    def wake(self) -> None:
        """Send the messages that have become available, as far as flow control allows."""
        self.on_window(None)
        self.flush()

    def end(self) -> None:
        """End the stream after the messages that are available now."""
        self._is_last = True
        self.wake()

    def fail(self, error: BaseException) -> None:
        """End the call with a local error."""
        self.abort(error)

    # ---- the connection ----

    def connectionMade(self) -> None:
        self.transport.registerProducer(self, True)
        self._conversation = conversation = self._converse(self)
        path, authority, metadata, scheme = self._target
        self.headers = self.call(path, authority, None, _Responses(self, conversation), metadata, scheme).headers

    def on_window(self, stream: StreamingCall | None) -> None:
        for call in list(self.streams.values()):
            super().on_window(call)
            while self._conversation is not None and not (call.unsent or call.is_last or self._is_paused):
                if (message := self._conversation.next()) is not None:
                    call.unsent = memoryview(frame_message(message))
                    super().on_window(call)
                    self.write_frames()  # so that the transport can pause this
                elif self._is_last and not call.is_last:
                    call.is_last = True
                    self.send_data(call, b"", is_last=True)
                else:
                    break

    def pauseProducing(self) -> None:
        self._is_paused = True

    def resumeProducing(self) -> None:
        self._is_paused = False
        self.wake()

    def stopProducing(self) -> None:
        """See L{IPushProducer}."""

    def _disconnect(self) -> None:
        for call in list(self.streams.values()):
            self._remove(call)
        conversation, self._conversation = self._conversation, None
        if conversation is not None:
            conversation.stop()
            self.transport.unregisterProducer()
        super()._disconnect()


class LastingCall(SingleCall):
    """A call without an end. It fails when its connection is silent."""

    _pings: PingTimer

    def __init__(
        self, path: str, authority: str, converse: Callable[[SingleCall], Conversation], clock: IReactorTime
    ) -> None:
        super().__init__(path, authority, converse)
        self._clock = clock

    def connectionMade(self) -> None:
        self._pings = PingTimer(self._clock, self._ping, self._on_silence)
        self._pings.on_data()
        super().connectionMade()

    def dataReceived(self, data: bytes) -> None:
        super().dataReceived(data)
        if FREQUENT_PINGS.encode() in self.headers:
            self._pings.interval = FREQUENT_PING_SECONDS
        if self.connected:
            self._pings.on_data()

    def _ping(self) -> None:
        self.send_ping()
        self.flush()

    def _on_silence(self) -> None:
        self.abort(CallLost("the peer does not respond"))
        self.transport.abortConnection()

    def _disconnect(self) -> None:
        if self.connected:
            self._pings.close()
        super()._disconnect()


class _Responses:
    """Passes the responses of a call to its conversation; see L{txconsul.net.grpc.channel.Listener}."""

    def __init__(self, call: SingleCall, conversation: Conversation) -> None:
        self._call = call
        self._conversation = conversation

    @property
    def message_bytes_max(self) -> int:
        return self._conversation.message_bytes_max

    def received(self, message: bytes) -> Deferred[None] | None:
        return self._conversation.received(message)

    def ended(self, error: BaseException) -> None:
        if isinstance(error, CallFailed) and not str(error):
            status = self._call.headers.get(b":status", b"").decode()
            error = CallFailed(error.status, f"status {status}")
        self._call.abort(None if isinstance(error, CallFailed) and error.status == StatusCode.OK else error)


class UnaryConversation:
    """
    A L{Conversation} with one request and one response.

    @ivar answer: None before the response.
    """

    message_bytes_max = REQUEST_BYTES_MAX

    def __init__(self, message: bytes) -> None:
        self.answer: bytes | None = None
        self._message: bytes | None = message

    def begin(self, call: SingleCall) -> UnaryConversation:
        """For L{SingleCall}: send the request, and end the stream."""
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
