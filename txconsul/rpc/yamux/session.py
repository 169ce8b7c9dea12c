"""
yamux: many streams on one connection, each with its own flow control. No I/O.

The inputs are received bytes and the user's calls. L{YamuxSession.take_output} returns the outputs, bytes to send and
events, once a turn, so that the frames of a turn are sent together.

Source: docs/internals/wire/rpc.md, section 2; hashicorp/yamux, spec.md.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from struct import Struct

import msgspec

from txconsul.rpc.yamux.stream import INITIAL_WINDOW, TRANSITIONS, StreamEvent, StreamState, YamuxStream

#: Maximum number of streams that one side opened and the other has not acknowledged yet. Both sides use the same limit
#: (yamux's AcceptBacklog), and refuse more with a reset.
BACKLOG = 256
#: Seconds without data after which a ping is sent. Pings also keep the connection open in firewalls.
KEEPALIVE_INTERVAL = 30.0
#: Seconds for any data after a ping. The response itself may wait behind much data on a slow link.
KEEPALIVE_TIMEOUT = 10.0
#: Seconds within which a stream must be acknowledged. Otherwise the session is closed.
OPEN_TIMEOUT = 75.0
#: Seconds for which a stream may stay half closed after this side ended it, so that it does not use memory for ever.
CLOSE_TIMEOUT = 300.0
#: Maximum number of streams that the other side may have open. A client agent has one for each pending call, so
#: thousands are normal. This number needs at most some 40 MB.
SESSION_STREAMS_MAX = 65536

_HEADER = Struct(">BBHII")
_HEADER_BYTES = 12
_DATA, _WINDOW_UPDATE, _PING, _GO_AWAY = range(4)
_SYN, _ACK, _FIN, _RST = 1, 2, 4, 8
_NORMAL, _PROTOCOL_ERROR, _INTERNAL_ERROR = range(3)
_WINDOW_MAX = 0xFFFFFFFF
_STREAM_ID_MAX = 0xFFFFFFFD


class SendBytes(msgspec.Struct, frozen=True):
    """Output: send bytes on the connection."""

    data: bytes


class StreamOpened(msgspec.Struct, frozen=True):
    """Output: the other side opened a stream. The user calls L{YamuxSession.accept} or L{YamuxSession.reset}."""

    stream: YamuxStream


class Received(msgspec.Struct, frozen=True):
    """Output: a stream received data. The user calls L{YamuxSession.consumed} for it, to open the window again."""

    stream: YamuxStream
    data: bytes


class Ended(msgspec.Struct, frozen=True):
    """Output: the other side ended its direction of a stream."""

    stream: YamuxStream


class Flushed(msgspec.Struct, frozen=True):
    """Output: the unsent data of a stream has been sent."""

    stream: YamuxStream


class Broken(msgspec.Struct, frozen=True):
    """Output: a stream was aborted."""

    stream: YamuxStream
    why: str


class GoneAway(msgspec.Struct, frozen=True):
    """Output: the other side accepts no new streams. Open ones continue."""


class SessionClosed(msgspec.Struct, frozen=True):
    """
    Output: the session and all its streams have ended, and the connection must be closed. It is the last output.

    @ivar why: for the log; empty after a normal close.
    """

    why: str


Output = SendBytes | StreamOpened | Received | Ended | Flushed | Broken | GoneAway | SessionClosed


class SessionOver(Exception):
    """This session accepts no new streams."""


class _Misbehaved(Exception):
    """The other side violated the protocol."""


class YamuxSession:
    """
    One side of a yamux connection.

    @ivar streams: the open streams, by number.
    @ivar takes_streams: whether the other side accepts new streams.
    @ivar over: the session has ended.
    @ivar pongs: counts the responses to L{ping}. The user may reset it.
    """

    def __init__(self, client: bool, now: float) -> None:
        """@param client: this side opened the connection. Its streams have odd numbers."""
        self.streams: dict[int, YamuxStream] = {}
        self.takes_streams = True
        self.over = False
        self.pongs = 0
        self._client = client
        self._next_id = 1 if client else 2
        self._buffer = b""
        #: Inside a data frame: its stream (None if it is closed) and the number of missing bytes.
        self._frame_stream: YamuxStream | None = None
        self._frame_left = 0
        self._frame_ends = False
        self._output: list[Output] = []
        self._frames: list[bytes] = []
        self._leaving = False
        #: Streams that the other side opened and this side has not accepted yet.
        self._pending = 0
        #: Streams that were opened here and are not acknowledged yet.
        self._unacknowledged = 0
        self._waiting: deque[YamuxStream] = deque()
        #: In the order of their deadlines, since the timeout is the same for all. Outdated entries are skipped.
        self._opening: deque[tuple[float, YamuxStream]] = deque()
        #: Streams that only this side has ended, in the order of their deadlines. Closed ones are removed immediately,
        #: since the other side determines their number.
        self._closing: dict[YamuxStream, float] = {}
        self._ping_number = 0
        self._ping_due = now + KEEPALIVE_INTERVAL
        self._pong_due: float | None = None

    # ---- called by the user ----

    def open(self, now: float) -> YamuxStream:
        """
        Open a stream. It can be written to immediately. While L{BACKLOG} streams are not acknowledged, it is announced
        later.

        @raise SessionOver: the other side accepts no more streams, or there are no more numbers.
        """
        if self.over or not self.takes_streams or self._next_id > _STREAM_ID_MAX:
            raise SessionOver("the session takes no new streams")
        stream = YamuxStream(self._next_id)
        self._next_id += 2
        self.streams[stream.id] = stream
        if self._unacknowledged >= BACKLOG:
            self._waiting.append(stream)
        else:
            self._announce(stream, now)
        return stream

    def accept(self, stream: YamuxStream) -> None:
        """Accept a stream that the other side opened."""
        if stream.acknowledged:
            return
        self._pending -= 1
        stream.acknowledged = True
        if not stream.over and not self.over:
            self._frames.append(_HEADER.pack(0, _WINDOW_UPDATE, _ACK, stream.id, 0))

    def write(self, stream: YamuxStream, data: bytes) -> None:
        """
        Send data on a stream. The part that exceeds its window is sent later, followed by the output L{Flushed}. This
        has no effect on a stream that this side ended, or that is closed.
        """
        if stream.ending or stream.over or not data or self.over:
            return
        size = len(data)
        if stream.announced and not stream.unsent and size <= stream.send_window:
            stream.send_window -= size
            self._frames += (_HEADER.pack(0, _DATA, 0, stream.id, size), data)
            return
        stream.unsent.append(data)
        if stream.announced:
            self._send_unsent(stream)

    def end(self, stream: YamuxStream, now: float) -> None:
        """End this side's direction of a stream, after the unsent data. It may still receive data."""
        if stream.ending or stream.over or self.over:
            return
        stream.ending = True
        self._closing[stream] = now + CLOSE_TIMEOUT
        if stream.announced and not stream.unsent:
            self._send_fin(stream)

    def reset(self, stream: YamuxStream, now: float) -> None:
        """Abort a stream, or refuse one that the other side opened."""
        if not stream.acknowledged and not self._is_own_stream(stream.id):
            self._pending -= 1
            stream.acknowledged = True
        if stream.over or self.over:
            return
        if stream.announced:
            self._frames.append(_HEADER.pack(0, _WINDOW_UPDATE, _RST, stream.id, 0))
        self._drop(stream, StreamEvent.SENT_RST, now)

    def consumed(self, stream: YamuxStream, size: int) -> None:
        """Note that C{size} received bytes were handled. Send a window update once they add up to half a window."""
        stream.consumed += size
        if (
            stream.consumed < INITIAL_WINDOW // 2
            or stream.over
            or stream.state is StreamState.REMOTE_ENDED
            or self.over
        ):
            return
        delta, stream.consumed = stream.consumed, 0
        stream.receive_window += delta
        self._frames.append(_HEADER.pack(0, _WINDOW_UPDATE, 0, stream.id, delta))

    def ping(self) -> None:
        """Send a ping in addition to those of the keepalive."""
        if not self.over:
            self._frames.append(_HEADER.pack(0, _PING, _SYN, 0, 0))

    def go_away(self) -> None:
        """Refuse new streams. Open ones continue."""
        if not self._leaving and not self.over:
            self._leaving = True
            self._frames.append(_HEADER.pack(0, _GO_AWAY, 0, 0, _NORMAL))

    def close(self, why: str = "") -> None:
        """End the session and all its streams."""
        if not self.over:
            self.go_away()
            self._close(why)

    # ---- called by the driver ----

    def receive(self, data: bytes, now: float) -> None:
        """Handle received bytes. Frames may be split at any point."""
        if self.over:
            return
        self._pong_due, self._ping_due = None, now + KEEPALIVE_INTERVAL
        try:
            self._receive(data, now)
        except _Misbehaved as error:
            self._leaving = True
            self._frames.append(_HEADER.pack(0, _GO_AWAY, 0, 0, _PROTOCOL_ERROR))
            self._close(str(error))

    def lost(self) -> None:
        """The connection was lost."""
        if not self.over:
            self._close("connection lost")
            self._frames.clear()

    def wake(self, now: float) -> None:
        """Send a ping if it is time, and handle expired timeouts."""
        if self.over:
            return
        if self._pong_due is not None and self._pong_due <= now:
            self._close("no response to a keepalive ping")
            return
        if self._pong_due is None and self._ping_due <= now:
            self._ping_number = (self._ping_number + 1) & 0xFFFFFFFF
            self._pong_due = now + KEEPALIVE_TIMEOUT
            self._frames.append(_HEADER.pack(0, _PING, _SYN, 0, self._ping_number))
        opening = self._opening
        while opening and (opening[0][0] <= now or _is_acknowledged_or_over(opening[0][1])):
            if not _is_acknowledged_or_over(opening.popleft()[1]):
                self._close("a stream was not acknowledged in time")
                return
        closing = self._closing
        while closing and closing[stream := next(iter(closing))] <= now:
            self.reset(stream, now)
            self._output.append(Broken(stream, "the other side did not end the stream in time"))

    def next_deadline(self) -> float | None:
        """Return the time of the next call to L{wake}."""
        if self.over:
            return None
        deadline = self._ping_due if self._pong_due is None else self._pong_due
        opening, closing = self._opening, self._closing
        while opening and _is_acknowledged_or_over(opening[0][1]):
            opening.popleft()
        if opening:
            deadline = min(deadline, opening[0][0])
        if closing:
            deadline = min(deadline, next(iter(closing.values())))
        return deadline

    def take_output(self) -> list[Output]:
        """Return all outputs since the last call: events, then the bytes to send, then L{SessionClosed}."""
        output, self._output = self._output, []
        if self._frames:
            send_bytes = SendBytes(b"".join(self._frames))
            self._frames.clear()
            if output and type(output[-1]) is SessionClosed:
                output.insert(-1, send_bytes)
            else:
                output.append(send_bytes)
        return output

    # ---- frames ----

    def _receive(self, data: bytes, now: float) -> None:
        if self._buffer:
            data = self._buffer + data
            self._buffer = b""
        position, size = 0, len(data)
        while True:
            if self._frame_left:
                end = min(size, position + self._frame_left)
                if end == position:
                    return
                self._frame_left -= end - position
                if self._frame_stream is not None and not self._frame_stream.over:
                    self._output.append(Received(self._frame_stream, data[position:end]))
                position = end
                if self._frame_left:
                    return
                if self._frame_ends:
                    self._frame_ends = False
                    if self._frame_stream is not None and not self._frame_stream.over:
                        self._on_fin(self._frame_stream)
                self._frame_stream = None
            if size - position < _HEADER_BYTES:
                self._buffer = data[position:]
                return
            version, kind, flags, id, length = _HEADER.unpack_from(data, position)
            position += _HEADER_BYTES
            if version:
                raise _Misbehaved(f"a frame of version {version}")
            if kind == _DATA:
                self._on_data(flags, id, length, now)
            elif kind == _WINDOW_UPDATE:
                self._on_window_update(flags, id, length, now)
            elif kind == _PING:
                self._on_ping(flags, length)
            elif kind == _GO_AWAY:
                self._on_go_away(length, now)
                if self.over:
                    return
            else:
                raise _Misbehaved(f"a frame of the unknown type {kind}")

    def _on_data(self, flags: int, id: int, length: int, now: float) -> None:
        stream = self._apply_syn_or_ack(flags, id, now)
        self._frame_left = length
        if stream is None:
            return
        if flags & _RST:
            self._on_rst(stream, now)
        elif length:
            if length > stream.receive_window:
                raise _Misbehaved(f"{length} bytes for a window of {stream.receive_window}")
            if stream.state is StreamState.REMOTE_ENDED:
                raise _Misbehaved("data after the end of a stream")
            stream.receive_window -= length
            self._frame_stream = stream
            self._frame_ends = bool(flags & _FIN)
        elif flags & _FIN:
            self._on_fin(stream)

    def _on_window_update(self, flags: int, id: int, length: int, now: float) -> None:
        stream = self._apply_syn_or_ack(flags, id, now)
        if stream is None:
            return
        if length:
            stream.send_window += length
            if stream.send_window > _WINDOW_MAX:
                raise _Misbehaved("a window of more than 32 bits")
            if stream.unsent and stream.announced:
                self._send_unsent(stream)
                if stream.over:  # that was its last data
                    return
        if flags & _RST:
            self._on_rst(stream, now)
        elif flags & _FIN:
            self._on_fin(stream)

    def _apply_syn_or_ack(self, flags: int, id: int, now: float) -> YamuxStream | None:
        """Open a frame's stream on SYN, or confirm it on ACK, and return it; None if the frame can be ignored."""
        if flags & _SYN:
            return self._on_syn(id)
        stream = self.streams.get(id)
        if stream is not None and flags & _ACK and not stream.acknowledged and self._is_own_stream(id):
            if not stream.announced:
                raise _Misbehaved("a stream was acknowledged before it was opened")
            self._on_ack(stream, now)
        return stream

    def _on_syn(self, id: int) -> YamuxStream | None:
        if id in self.streams or not id or self._is_own_stream(id):
            raise _Misbehaved(f"an invalid stream number {id}")
        if self._leaving or self._pending >= BACKLOG or len(self.streams) >= SESSION_STREAMS_MAX:
            self._frames.append(_HEADER.pack(0, _WINDOW_UPDATE, _RST, id, 0))
            return None
        stream = YamuxStream(id)
        stream.announced = True
        self.streams[id] = stream
        self._pending += 1
        self._output.append(StreamOpened(stream))
        return stream

    def _on_rst(self, stream: YamuxStream, now: float) -> None:
        self._drop(stream, StreamEvent.GOT_RST, now)
        self._output.append(Broken(stream, "stream reset"))

    def _on_fin(self, stream: YamuxStream) -> None:
        state = TRANSITIONS.get((stream.state, StreamEvent.GOT_FIN))
        if state is None:
            raise _Misbehaved(f"a second end of a stream ({stream.state.value})")
        stream.state = state
        self._output.append(Ended(stream))
        if state is StreamState.CLOSED:
            self._forget(stream)

    def _on_ping(self, flags: int, number: int) -> None:
        if flags & _SYN:
            self._frames.append(_HEADER.pack(0, _PING, _ACK, 0, number))
        elif not number:  # the keepalive numbers its pings
            self.pongs += 1

    def _on_go_away(self, code: int, now: float) -> None:
        if code == _NORMAL:
            if self.takes_streams:
                self.takes_streams = False
                self._output.append(GoneAway())
                while self._waiting:
                    stream = self._waiting.popleft()
                    if not stream.over:
                        self._drop(stream, StreamEvent.GOT_RST, now)
                        self._output.append(Broken(stream, "the other side takes no new streams"))
            return
        self._close(_GO_AWAY_TEXTS.get(code, f"the other side closed the session for an unknown reason code={code}"))

    # ---- streams ----

    def _is_own_stream(self, id: int) -> bool:
        return bool(id & 1) is self._client

    def _announce(self, stream: YamuxStream, now: float) -> None:
        stream.announced = True
        self._unacknowledged += 1
        self._opening.append((now + OPEN_TIMEOUT, stream))
        self._frames.append(_HEADER.pack(0, _WINDOW_UPDATE, _SYN, stream.id, 0))
        if stream.unsent or stream.ending:
            self._send_unsent(stream)

    def _on_ack(self, stream: YamuxStream, now: float) -> None:
        stream.acknowledged = True
        self._unacknowledged -= 1
        self._announce_waiting(now)

    def _announce_waiting(self, now: float) -> None:
        while self._waiting and self._unacknowledged < BACKLOG:
            waiting = self._waiting.popleft()
            if not waiting.over:
                self._announce(waiting, now)

    def _send_unsent(self, stream: YamuxStream) -> None:
        unsent, frames = stream.unsent, self._frames
        had_unsent = bool(unsent)
        while unsent and stream.send_window:
            data = unsent.pop(0)
            if len(data) > stream.send_window:
                unsent.insert(0, data[stream.send_window :])
                data = data[: stream.send_window]
            stream.send_window -= len(data)
            frames += (_HEADER.pack(0, _DATA, 0, stream.id, len(data)), data)
        if unsent:
            return
        if stream.ending:
            self._send_fin(stream)
        if had_unsent:
            self._output.append(Flushed(stream))

    def _send_fin(self, stream: YamuxStream) -> None:
        self._frames.append(_HEADER.pack(0, _WINDOW_UPDATE, _FIN, stream.id, 0))
        stream.state = TRANSITIONS[stream.state, StreamEvent.SENT_FIN]
        if stream.state is StreamState.CLOSED:
            self._forget(stream)

    def _forget(self, stream: YamuxStream) -> None:
        del self.streams[stream.id]
        self._closing.pop(stream, None)

    def _drop(self, stream: YamuxStream, event: StreamEvent, now: float) -> None:
        stream.state = TRANSITIONS[stream.state, event]
        stream.unsent.clear()
        self._forget(stream)
        if stream.announced and not stream.acknowledged and self._is_own_stream(stream.id):
            # A later acknowledgement will be ignored.
            self._unacknowledged -= 1
            self._announce_waiting(now)

    def _close(self, why: str) -> None:
        self.over = True
        self.takes_streams = False
        for stream in self.streams.values():
            stream.state = StreamState.RESET
            stream.unsent.clear()
            self._output.append(Broken(stream, why or "session closed"))
        self.streams.clear()
        self._waiting.clear()
        self._opening.clear()
        self._closing.clear()
        self._buffer = b""
        self._output.append(SessionClosed(why))


_GO_AWAY_TEXTS: Mapping[int, str] = {
    _PROTOCOL_ERROR: "the other side reported a protocol error",
    _INTERNAL_ERROR: "the other side had an internal error",
}


def _is_acknowledged_or_over(stream: YamuxStream) -> bool:
    return stream.acknowledged or stream.over
