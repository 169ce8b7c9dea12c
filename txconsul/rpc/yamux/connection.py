"""
A yamux session on a connection.

As with other cores (L{txconsul.system.scheduling.core_driver}), its outputs are handled at the end of the turn, so that
all data of a turn is sent together. After received data, they are handled immediately, since nothing else in that turn
can affect them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import inf

from twisted.internet.interfaces import IDelayedCall, IPushProducer, IReactorTime
from twisted.internet.protocol import Protocol as BaseProtocol
from twisted.internet.protocol import connectionDone
from twisted.logger import Logger
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.steps import SLICE_SECONDS
from txconsul.net.stream import stalled_seconds
from txconsul.rpc.yamux.session import (
    Broken,
    Ended,
    Flushed,
    GoneAway,
    Output,
    Received,
    SendBytes,
    SessionClosed,
    StreamOpened,
    YamuxSession,
)
from txconsul.rpc.yamux.stream import StreamReceiver, YamuxStream
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.scheduling.alarm import Alarm

#: Seconds after which a connection is closed if no data could be sent, as in yamux (ConnectionWriteTimeout).
WRITE_TIMEOUT = 10.0
#: Maximum size of one write to the transport. Each completed write shows that the connection works.
_PIECE_BYTES = 1 << 18
#: Maximum size of unsent frames. Above it, reading is paused, so that responses to the other side do not accumulate.
#: Data that waits for a stream's window does not count.
UNSENT_BYTES_MAX = 16 << 20
#: Received bytes that are handled between two looks at the clock.
_STEP_BYTES = 1 << 14

_log = Logger("txconsul.rpc")


def _release_if_over(stream: YamuxStream) -> None:
    """End the reference cycle between a closed stream and its receiver."""
    if stream.over:
        stream.receiver = None


@implementer(IPushProducer)
class Multiplex(TimeoutMixin, BaseProtocol):
    """
    One side of a multiplexed connection.

    @ivar session: the core. After direct calls to it, L{schedule_drain} must be called.
    @ivar is_congested: the connection has unsent data. Callers that can wait should not write more now.
    @ivar received_at: when data was last received.
    @ivar on_next_data: called once, before the next data is handled.
    """

    transport: IStreamTransport
    session: YamuxSession

    def __init__(
        self,
        clock: IReactorTime,
        client: bool,
        *,
        accept: Callable[[YamuxStream], StreamReceiver | None] = lambda stream: None,
        gone_away: Callable[[], object] = lambda: None,
        closed: Callable[[str], object] = lambda why: None,
        on_pong: Callable[[float], object] = lambda sent_at: None,
    ) -> None:
        """
        @param client: this side opened the connection.
        @param accept: returns the receiver for a stream that the other side opened; None refuses it.
        @param gone_away: called when the other side accepts no new streams.
        @param closed: called once with the reason when the session has ended.
        @param on_pong: called with the time of a L{ping} when its response arrives.
        """
        self.is_congested = False
        self.received_at = -inf
        self.on_next_data: Callable[[], object] | None = None
        self._clock = clock
        self._client = client
        self._accept = accept
        self._gone_away = gone_away
        self._closed = closed
        self._on_pong = on_pong
        #: When each ping was sent that has no response yet.
        self._pings: deque[float] = deque()
        self._alarm = Alarm(clock, self._on_alarm)
        self._soon: IDelayedCall | None = None
        self._draining = False
        self._unsent: deque[bytes] = deque()
        self._unsent_bytes = 0
        self._reading = True
        #: Received data that waits for the next turn.
        self._postponed = b""
        self.callLater = clock.callLater  # type: ignore[assignment, method-assign]
        self._closing = False
        self._lost = False

    # ---- streams ----

    def open(self, receiver: StreamReceiver) -> YamuxStream:
        """
        Open a stream.

        @raise SessionOver: this is not possible any more.
        """
        stream = self.session.open(self._clock.seconds())
        stream.receiver = receiver
        self.schedule_drain()
        return stream

    def write(self, stream: YamuxStream, data: bytes) -> None:
        """Send data on a stream; see L{YamuxSession.write}."""
        self.session.write(stream, data)
        self.schedule_drain()

    def consumed(self, stream: YamuxStream, size: int) -> None:
        """This many received bytes were handled, for flow control."""
        self.session.consumed(stream, size)
        self.schedule_drain()

    def end(self, stream: YamuxStream) -> None:
        """End this side's direction of a stream."""
        self.session.end(stream, self._clock.seconds())
        _release_if_over(stream)
        self.schedule_drain()

    def reset(self, stream: YamuxStream) -> None:
        """Abort a stream. Its receiver gets no more calls."""
        stream.receiver = None
        self.session.reset(stream, self._clock.seconds())
        self.schedule_drain()

    def ping(self) -> None:
        """Make the other side send something."""
        self._pings.append(self._clock.seconds())
        self.session.ping()
        self.schedule_drain()

    def close(self, why: str = "") -> None:
        """Close the session."""
        self.session.close(why)
        self.schedule_drain()

    def discard(self) -> None:
        """End the reference cycles of a protocol that is closed or was never connected: frozen ones are never freed."""
        self._alarm.close()
        del self._accept, self._gone_away, self._closed, self._on_pong

    def schedule_drain(self) -> None:
        """The core had input: handle its outputs at the end of this turn."""
        if self._soon is None and not self._draining and not self._lost:
            self._soon = self._clock.callLater(0, self._on_turn_end)

    # ---- the connection ----

    def connectionMade(self) -> None:
        self.session = YamuxSession(self._client, self._clock.seconds())
        self.transport.registerProducer(self, True)
        self._alarm.set(self.session.next_deadline())

    def dataReceived(self, data: bytes) -> None:
        if self._postponed:  # TLS may still pass on what it has read before the pause
            self._postponed += data
            return
        started = self.received_at = self._clock.seconds()
        if self.on_next_data is not None:
            callback, self.on_next_data = self.on_next_data, None
            callback()
        while len(data) > _STEP_BYTES and not self._client:
            self.session.receive(data[:_STEP_BYTES], started)
            self._drain()
            data = data[_STEP_BYTES:]
            if self._clock.seconds() - started > SLICE_SECONDS and not self._closing:
                self._postponed = data
                self._update_reading()
                self._clock.callLater(0, self._receive_postponed)
                return
        self.session.receive(data, started)
        self._drain()
        pongs, self.session.pongs = self.session.pongs, 0
        for _ in range(min(pongs, len(self._pings))):
            if not self.session.over:
                self._on_pong(self._pings.popleft())

    def _receive_postponed(self) -> None:
        data, self._postponed = self._postponed, b""
        if not self._closing:
            self.dataReceived(data)
            self._update_reading()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._closing = self._lost = True
        self.setTimeout(None)
        self._unsent.clear()
        self.session.lost()
        self._drain()
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None

    def pauseProducing(self) -> None:
        """See L{IPushProducer}: the connection's send buffer is full."""
        self.is_congested = True
        if not self._closing:
            self.setTimeout(WRITE_TIMEOUT)

    def resumeProducing(self) -> None:
        """See L{IPushProducer}: the send buffer has space again."""
        self.is_congested = False
        self.setTimeout(None)
        self._send_unsent()
        if self.is_congested or self._closing:
            return
        for stream in list(self.session.streams.values()):
            if stream.receiver is not None:
                stream.receiver.flushed()
        self.schedule_drain()

    def stopProducing(self) -> None:
        """See L{IPushProducer}: the connection ends, and L{connectionLost} follows."""

    # ---- outputs ----

    def _on_turn_end(self) -> None:
        self._soon = None
        self._drain()

    def _on_alarm(self) -> None:
        self.session.wake(self._clock.seconds())
        self._drain()

    def _drain(self) -> None:
        if self._draining:
            return
        self._draining = True
        try:
            while output := self.session.take_output():
                for item in output:
                    self._carry_out(item)
            self._alarm.set(self.session.next_deadline())
        except Exception:
            _log.failure("a multiplexed connection failed")
            self.transport.abortConnection()
        finally:
            self._draining = False

    def _carry_out(self, output: Output) -> None:
        if type(output) is Received:
            receiver = output.stream.receiver
            if receiver is not None:
                receiver.received(output.data)
        elif type(output) is SendBytes:
            self._send(output.data)
        elif type(output) is StreamOpened:
            receiver = self._accept(output.stream)
            if receiver is None:
                self.session.reset(output.stream, self._clock.seconds())
            else:
                output.stream.receiver = receiver
                self.session.accept(output.stream)
        elif type(output) is Ended:
            if output.stream.receiver is not None:
                output.stream.receiver.ended()
                _release_if_over(output.stream)
        elif type(output) is Flushed:
            if output.stream.receiver is not None:
                output.stream.receiver.flushed()
                _release_if_over(output.stream)
        elif type(output) is Broken:
            receiver, output.stream.receiver = output.stream.receiver, None
            if receiver is not None:
                receiver.broken(output.why)
        elif type(output) is GoneAway:
            self._gone_away()
        elif type(output) is SessionClosed:
            self._close(output.why)

    def _send(self, data: bytes) -> None:
        if not self._unsent and not self.is_congested and len(data) <= _PIECE_BYTES:
            self.transport.write(data)
            return
        for start in range(0, len(data), _PIECE_BYTES):
            self._unsent.append(data[start : start + _PIECE_BYTES])
        self._unsent_bytes += len(data)
        self._send_unsent()

    def _send_unsent(self) -> None:
        unsent = self._unsent
        while unsent and not self.is_congested:
            data = unsent.popleft()
            self._unsent_bytes -= len(data)
            self.transport.write(data)
        self._update_reading()

    def _update_reading(self) -> None:
        reading = self._unsent_bytes < UNSENT_BYTES_MAX and not self._postponed
        if reading is not self._reading and not self._closing:
            self._reading = reading
            if reading:
                self.transport.resumeProducing()
            else:
                self.transport.pauseProducing()

    def _close(self, why: str) -> None:
        """The session has ended. Close the connection when all data is sent, or after a timeout."""
        self._alarm.close()
        if not self._closing:
            self._closing = True
            self.transport.unregisterProducer()
            if self._unsent:
                self.transport.abortConnection()
            else:
                self.transport.loseConnection()
                if not self.is_congested:
                    self.setTimeout(WRITE_TIMEOUT)
        self._closed(why)
        self.discard()

    def timeoutConnection(self) -> None:
        """See L{TimeoutMixin}: abort if the other side does not read."""
        if not self._closing and (left := WRITE_TIMEOUT - stalled_seconds(self.transport)) > 0:
            self.setTimeout(left)
        else:
            self.transport.abortConnection()
