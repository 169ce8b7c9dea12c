"""
The connection between txconsul agents: frames of many concurrent calls, without a stream for each.

A frame has a header with its kind, the number of its call and the length of its payload. Each is written at once; the
transport sends all writes of a turn together.

Source: docs/internals/wire/rpc.md, section 10.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import inf
from struct import Struct

from twisted.internet.interfaces import IDelayedCall, IPushProducer, IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.protocols.policies import TimeoutMixin
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.steps import SLICE_SECONDS
from txconsul.net.stream import stalled_seconds
from txconsul.rpc.yamux.connection import WRITE_TIMEOUT
from txconsul.system.reactor_types import IStreamTransport

#: Servers that accept frames and typed bodies announce this feature in gossip.
FEATURE = "tx"

HEADER = Struct(">BQI")
_HEADER_BYTES = HEADER.size

# The kinds of frames that a client sends.
#: A call: the method's name, a space, and the body.
CALL = 1
#: The client does not wait for this call any more.
CANCEL = 2
#: The client has received L{WINDOW_STEP} more bytes of this reply.
MORE = 3
#: The server must send L{READY}.
PING = 4

# The kinds of frames that a server sends.
#: Its first frame, and its response to a ping.
READY = 5
#: The body of a reply, or the last piece of it.
REPLY = 6
#: Any other piece of a reply.
PIECE = 7
#: The text of a call's error.
ERROR = 8
#: The server has dropped the call, which it may have carried out.
RESET = 9

#: The longest body in a frame. A longer request goes through yamux, which has flow control for it.
BODY_BYTES_MAX = 1 << 17
PAYLOAD_BYTES_MAX = BODY_BYTES_MAX + 1024
#: A server makes no more pieces of a reply while two of these steps are not confirmed by L{MORE}. So short replies do
#: not wait long behind it.
WINDOW_STEP = 1 << 17
#: Frames between two looks at the clock.
_FRAMES_UNTIMED = 8


class BadFrame(Exception):
    """The other side violated the protocol."""


@implementer(IPushProducer)
class FrameConnection(TimeoutMixin, Protocol):
    """
    One side of a connection. Subclasses handle its frames.

    @ivar is_congested: the transport has unsent data. Callers that can wait should not send more now.
    @ivar unsent_bytes: the size of the frames that wait for that.
    @ivar received_at: when data was last received.
    @ivar on_next_data: called once, before the next data is handled.
    """

    transport: IStreamTransport

    def __init__(self, clock: IReactorTime) -> None:
        self.is_congested = False
        self.is_closed = False
        self.unsent_bytes = 0
        self.received_at = -inf
        self.on_next_data: Callable[[], object] | None = None
        self._clock = clock
        self._seconds = clock.seconds
        self._buffer = b""
        self._unsent: deque[bytes] = deque()
        self.callLater = clock.callLater  # type: ignore[assignment, method-assign]
        #: Handles the rest of the buffer in the next turn.
        self._next_turn: IDelayedCall | None = None
        self._is_reading = True

    # ---- for subclasses ----

    def on_frame(self, kind: int, number: int, payload: bytes) -> None:
        """@raise BadFrame: this closes the connection."""
        raise NotImplementedError

    def on_sent(self) -> None:
        """Some frames that had to wait were sent."""

    def on_closed(self, why: str) -> None:
        """Called once. No frames are handled or sent after it."""

    def is_overloaded(self) -> bool:
        """Whether nothing more should be read now. Call L{update_reading} when this may have changed."""
        return False

    def send(self, kind: int, number: int, payload: bytes = b"") -> None:
        """Send a frame."""
        frame = HEADER.pack(kind, number, len(payload)) + payload
        if not self.is_congested:
            self.transport.write(frame)
        elif not self.is_closed:
            self._unsent.append(frame)
            self.unsent_bytes += len(frame)
            self.update_reading()

    def update_reading(self) -> None:
        """Pause or resume reading."""
        should_read = self._next_turn is None and not self.is_overloaded()
        if should_read is not self._is_reading and not self.is_closed:
            self._is_reading = should_read
            if should_read:
                self.transport.resumeProducing()
            else:
                self.transport.pauseProducing()

    def close(self, why: str = "") -> None:
        """
        Close the connection.

        @param why: the problem, if there is one. Then unsent data is dropped.
        """
        if self.is_closed:
            return
        is_aborted = bool(why) or self.is_congested
        self._end(why)
        self.transport.unregisterProducer()
        if is_aborted:
            self.transport.abortConnection()
        else:
            self.setTimeout(WRITE_TIMEOUT)
            self.transport.loseConnection()

    # ---- the transport ----

    def connectionMade(self) -> None:
        self.transport.registerProducer(self, True)

    def dataReceived(self, data: bytes) -> None:
        if self.on_next_data is not None:
            callback, self.on_next_data = self.on_next_data, None
            callback()
        if self._buffer:
            data = self._buffer + data
        if self._next_turn is not None:  # TLS may still pass on what it has read before the pause
            self._buffer = data
            return
        started_at = self.received_at = self._seconds()
        position = frame_count = 0
        size = len(data)
        try:
            while size - position >= _HEADER_BYTES and not self.is_closed:
                kind, number, length = HEADER.unpack_from(data, position)
                if length > PAYLOAD_BYTES_MAX:
                    raise BadFrame(f"a frame of {length} bytes")
                payload_start = position + _HEADER_BYTES
                if payload_start + length > size:
                    break
                frame_count += 1
                if not frame_count % _FRAMES_UNTIMED and self._seconds() - started_at > SLICE_SECONDS:
                    self._next_turn = self._clock.callLater(0, self._continue)
                    self.update_reading()
                    break
                position = payload_start + length
                self.on_frame(kind, number, data[payload_start:position])
        except BadFrame as error:
            self.close(str(error))
        self._buffer = b"" if self.is_closed else data[position:]

    def _continue(self) -> None:
        self._next_turn = None
        self.dataReceived(b"")
        self.update_reading()

    def pauseProducing(self) -> None:
        """See L{IPushProducer}: the connection's send buffer is full."""
        if not self.is_congested:
            self.is_congested = True
            self.setTimeout(WRITE_TIMEOUT)

    def resumeProducing(self) -> None:
        """See L{IPushProducer}: the send buffer has space again."""
        if self.is_closed:
            return
        self.is_congested = False
        self.setTimeout(None)
        while self._unsent and not self.is_congested:
            frame = self._unsent.popleft()
            self.unsent_bytes -= len(frame)
            self.transport.write(frame)
        self.on_sent()
        self.update_reading()

    def stopProducing(self) -> None:
        """See L{IPushProducer}: the connection ends, and L{connectionLost} follows."""

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.setTimeout(None)
        if not self.is_closed:
            self._end("connection lost")

    def timeoutConnection(self) -> None:
        """See L{TimeoutMixin}: nothing could be sent in time."""
        if self.is_closed:
            self.transport.abortConnection()
        elif (seconds_left := WRITE_TIMEOUT - stalled_seconds(self.transport)) > 0:
            self.setTimeout(seconds_left)
        else:
            self.close("the other side does not read")

    def _end(self, why: str) -> None:
        self.is_closed = self.is_congested = True
        self._unsent.clear()
        self.unsent_bytes = 0
        if self._next_turn is not None:
            self._next_turn.cancel()
            self._next_turn = None
        self.on_closed(why)
