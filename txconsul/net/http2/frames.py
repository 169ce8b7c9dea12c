"""
The frames, the states of streams and the flow control of HTTP/2: no push, and no priorities.

The h2 library is too slow for this; see docs/internals/design.md. A client is lenient about the states of streams,
since it gains nothing by refusing its server.

Source: RFC 9113.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from struct import Struct

from twisted.internet.protocol import Protocol

from txconsul.errors import PeerMisbehaved
from txconsul.net.http2.errors import ErrorCode, HTTP2Violation
from txconsul.system.reactor_types import IStreamTransport

#: The name of HTTP/2 within TLS.
ALPN = b"h2"
#: What a client sends first.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
#: The longest payload of a frame, in both directions. Every implementation must accept it.
FRAME_BYTES_MAX = 1 << 14
#: The size of each window until the receiver changes it.
DEFAULT_WINDOW = 65_535
#: The highest value of a window, and of a stream's number.
NUMBER_MAX = (1 << 31) - 1

#: Settings.
ENABLE_PUSH, MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE, MAX_HEADER_LIST_SIZE = range(2, 7)
#: A server remembers so many streams that it has reset, and ignores the frames that were on their way to them.
REMEMBERED_RESETS_MAX = 256

#: Types of frames, and their flags.
_DATA, _HEADERS, _PRIORITY, _RST_STREAM, _SETTINGS = range(5)
_PUSH_PROMISE, _PING, _GOAWAY, _WINDOW_UPDATE, _CONTINUATION = range(5, 10)
_USEFUL = frozenset({_DATA, _HEADERS, _CONTINUATION, _WINDOW_UPDATE})
_END_STREAM = _ACK = 1
_END_HEADERS, _PADDED, _HAS_PRIORITY = 4, 8, 32
_PRIORITY_BYTES = 5
#: The frames that need a stream, those that must have none, and those whose payload has a fixed length.
_OF_STREAM = frozenset({_DATA, _HEADERS, _PRIORITY, _RST_STREAM})
_OF_CONNECTION = frozenset({_SETTINGS, _PING, _GOAWAY})
_LENGTHS = {_PRIORITY: _PRIORITY_BYTES, _RST_STREAM: 4, _PING: 8, _WINDOW_UPDATE: 4}
#: The settings that have invalid values: the valid ones, and the error for others.
_SETTING_RANGES = {
    ENABLE_PUSH: (range(2), ErrorCode.PROTOCOL_ERROR),
    INITIAL_WINDOW_SIZE: (range(NUMBER_MAX + 1), ErrorCode.FLOW_CONTROL_ERROR),
    MAX_FRAME_SIZE: (range(FRAME_BYTES_MAX, 1 << 24), ErrorCode.PROTOCOL_ERROR),
}

#: Length and type in one number, flags, and the stream's number.
_FRAME_HEAD = Struct(">IBI")
_NUMBER = Struct(">I")
_SETTING = Struct(">HI")
_GOAWAY_HEAD = Struct(">II")
#: Tells the other side's decoder that no table of headers is used. This satisfies any limit that it sets for the table.
_NO_HEADER_TABLE = b"\x20"


class HTTP2Stream:
    """
    The flow control of one stream.

    @ivar credit: the bytes that may be sent, beyond the initial window.
    @ivar unacknowledged: received bytes that were handled, and not reported to the sender yet.
    @ivar is_whole: the other side has sent everything.
    """

    __slots__ = ("credit", "is_whole", "number", "unacknowledged")

    def __init__(self, number: int) -> None:
        self.number = number
        self.credit = 0
        self.unacknowledged = 0
        self.is_whole = False


class HTTP2Frames[S: HTTP2Stream](Protocol, ABC):
    """
    One side of a connection. Frames are collected until L{flush}, or until all received data is handled.

    @ivar streams: the open streams by number. Subclasses add and remove them.
    @ivar unhandled: received bytes of frames that are incomplete or postponed.
    @ivar has_settings: the other side has sent its first frame, so it speaks HTTP/2.
    @ivar last_number: of the last stream that a server's client has opened.
    """

    transport: IStreamTransport

    def __init__(self, *, is_client: bool, window: int, header_bytes_max: int) -> None:
        """
        Start without streams.

        @param window: the most received bytes that are not handled yet, of each stream and of all together.
        @param header_bytes_max: the most bytes of the headers of one message.
        """
        self.streams: dict[int, S] = {}
        self.has_settings = False
        self.last_number = 0
        self._last_accepted = NUMBER_MAX
        self._resets: dict[int, None] = {}
        self._is_client = is_client
        self._window = window
        self._receivable = window
        self._unacknowledged = 0
        self._sendable = DEFAULT_WINDOW
        self._initial_window = DEFAULT_WINDOW
        self._needs_preface = not is_client
        self.unhandled = b""
        self._is_receiving = False
        self._is_closed = False
        self._frames: list[bytes] = []
        self._header_bytes_max = header_bytes_max
        self._before_headers = _NO_HEADER_TABLE
        #: While headers continue in further frames: the stream's number, the first frame's flags, and the bytes.
        self._continued: tuple[int, int, bytearray] | None = None

    # ---- for subclasses to implement ----

    @abstractmethod
    def on_header_block(self, number: int, encoded: bytes, is_last: bool) -> None:
        """Headers or trailers were received. Decode all of them in their order, and then ask L{accepts_headers}."""

    @abstractmethod
    def on_data(self, stream: S, data: bytes, size: int) -> None:
        """Data was received. Call L{acknowledge} with C{size} when it is handled."""

    @abstractmethod
    def on_end(self, stream: S) -> None:
        """The other side has sent everything."""

    @abstractmethod
    def on_reset(self, stream: S, code: int) -> None:
        """A stream is closed in both directions, by the other side or because of its error."""

    @abstractmethod
    def on_window(self, stream: S | None) -> None:
        """More data may be sent on a stream; None for any stream."""

    @abstractmethod
    def on_going_away(self, code: int, last_number: int) -> None:
        """The other side accepts no new streams. With C{NO_ERROR}, those up to C{last_number} may continue."""

    @abstractmethod
    def on_violation(self, error: PeerMisbehaved) -> None:
        """The other side has violated the protocol. The connection is closed after this call."""

    def on_connection_window(self) -> None:
        """The window of the connection was closed, and is open again."""
        self.on_window(None)

    def on_ping_response(self) -> None:
        """The other side has responded to L{send_ping}."""

    def on_idle_frame(self) -> None:
        """A frame was received that adds nothing to a message and opens no window, such as a ping or a reset."""

    def postpones_frames(self) -> bool:
        """Whether the next received frames must wait. If so, the subclass calls L{dataReceived} again later."""
        return False

    # ---- sending ----

    def send_greeting(self, settings: dict[int, int]) -> None:
        """Send the first bytes of the connection."""
        if self._is_client:
            self._frames.append(PREFACE)
        settings = {**settings, INITIAL_WINDOW_SIZE: self._window, MAX_HEADER_LIST_SIZE: self._header_bytes_max}
        self._send_frame(_SETTINGS, 0, 0, b"".join([_SETTING.pack(*setting) for setting in settings.items()]))
        if self._window > DEFAULT_WINDOW:
            self._send_frame(_WINDOW_UPDATE, 0, 0, _NUMBER.pack(self._window - DEFAULT_WINDOW))

    def send_headers(self, stream: S, headers: bytes, *, is_last: bool = False) -> None:
        """
        Send a header block, in several frames if it is long.

        @param headers: from L{encode_headers<txconsul.net.http2.header_compression.encode_headers>}.
        """
        headers, self._before_headers = self._before_headers + headers, b""
        kind, flags = _HEADERS, _END_STREAM if is_last else 0
        while len(headers) > FRAME_BYTES_MAX:
            self._send_frame(kind, flags, stream.number, headers[:FRAME_BYTES_MAX])
            kind, flags, headers = _CONTINUATION, 0, headers[FRAME_BYTES_MAX:]
        self._send_frame(kind, flags | _END_HEADERS, stream.number, headers)

    @property
    def has_window(self) -> bool:
        """Whether the window of the connection allows more data."""
        return self._sendable > 0

    def window_of(self, stream: S) -> int:
        """Return the bytes that the window of a stream allows. They may be negative."""
        return self._initial_window + stream.credit

    def room(self, stream: S) -> int:
        """The most bytes of the next L{send_data}. It may be negative."""
        return min(self._sendable, self._initial_window + stream.credit, FRAME_BYTES_MAX)

    def send_data(self, stream: S, data: bytes | bytearray | memoryview, *, is_last: bool = False) -> None:
        """Send one frame of data, for which there is L{room}."""
        self._sendable -= len(data)
        stream.credit -= len(data)
        self._send_frame(_DATA, _END_STREAM if is_last else 0, stream.number, data)

    def send_reset(self, number: int, code: ErrorCode) -> None:
        """Close a stream in both directions."""
        self._send_frame(_RST_STREAM, 0, number, _NUMBER.pack(code))
        if not self._is_client:
            self._resets[number] = None
            if len(self._resets) > REMEMBERED_RESETS_MAX:
                del self._resets[next(iter(self._resets))]

    def send_going_away(self, code: ErrorCode) -> None:
        """Announce the end of the connection. A server must refuse all further streams."""
        self._last_accepted = min(self._last_accepted, self.last_number)
        self._send_frame(_GOAWAY, 0, 0, _GOAWAY_HEAD.pack(self._last_accepted, code))

    def send_ping(self) -> None:
        """Make the other side send something."""
        self._send_frame(_PING, 0, 0, b"txconsul")

    def acknowledge(self, stream: S | None, size: int) -> None:
        """
        Let the other side send more, because received bytes were handled.

        @param stream: None if it is closed.
        """
        self._unacknowledged += size
        if self._unacknowledged > self._window // 4:
            self._send_frame(_WINDOW_UPDATE, 0, 0, _NUMBER.pack(self._unacknowledged))
            self._receivable += self._unacknowledged
            self._unacknowledged = 0
        if stream is not None:
            self.acknowledge_stream(stream, size)

    def acknowledge_stream(self, stream: S, size: int) -> None:
        """Open only the window of a stream. That of the connection was opened for these bytes before."""
        stream.unacknowledged += size
        if stream.unacknowledged > self._window // 4:
            self._send_frame(_WINDOW_UPDATE, 0, stream.number, _NUMBER.pack(stream.unacknowledged))
            stream.unacknowledged = 0

    def flush(self) -> None:
        """Write the collected frames, unless more may follow from the data that is being received."""
        if not self._is_receiving:
            self.write_frames()

    def write_frames(self) -> None:
        """Write the collected frames now."""
        if self._frames:
            data = b"".join(self._frames)
            self._frames.clear()
            self.transport.write(data)

    def close(self) -> None:
        """Write the collected frames, and close the connection. Nothing more is received."""
        self._is_closed = True
        self.write_frames()
        self.transport.loseConnection()

    def close_for(self, error: PeerMisbehaved) -> None:
        """Close the connection because the other side has violated the protocol."""
        self.send_going_away(error.code if isinstance(error, HTTP2Violation) else ErrorCode.PROTOCOL_ERROR)
        self.on_violation(PeerMisbehaved(f"http2: {error}"))
        self.close()

    def fail_stream(self, stream: S, code: ErrorCode) -> None:
        """Reset a stream because the other side has violated the protocol on it."""
        self.send_reset(stream.number, code)
        self.on_reset(stream, code)
        self.on_idle_frame()

    def _send_frame(self, kind: int, flags: int, number: int, payload: bytes | bytearray | memoryview) -> None:
        self._frames.append(_FRAME_HEAD.pack(len(payload) << 8 | kind, flags, number) + payload)

    # ---- receiving ----

    @property
    def unfinished_header_bytes(self) -> int | None:
        """The size of the headers that continue in further frames; None if there are none."""
        return None if self._continued is None else len(self._continued[2])

    def accepts_headers(self, number: int) -> bool:
        """Return whether to handle headers: their stream still receives, or a client opens a new stream with them."""
        if (stream := self.streams.get(number)) is not None:
            if stream.is_whole:
                self.fail_stream(stream, ErrorCode.STREAM_CLOSED)
            return not stream.is_whole
        if self._is_client or number in self._resets:
            self.on_idle_frame()
            return False
        if not number & 1:
            raise HTTP2Violation(f"a client cannot open stream {number}")
        if number <= self.last_number:
            raise HTTP2Violation(f"stream {number} is closed, and has got headers", ErrorCode.STREAM_CLOSED)
        self.last_number = number
        return True

    def receive_end(self, stream: S) -> None:
        """Handle the end of what the other side sends on an open stream."""
        stream.is_whole = True
        self.on_end(stream)

    def dataReceived(self, data: bytes) -> None:
        self._is_receiving = True
        try:
            self.unhandled = self._handle_frames(self.unhandled + data)
        except PeerMisbehaved as error:
            self.close_for(error)
        finally:
            self._is_receiving = False
        self.write_frames()

    def _handle_frames(self, data: bytes) -> bytes:
        """Handle the complete frames, and return the remaining bytes."""
        position = 0
        if self._needs_preface and not self._is_closed:
            if not PREFACE.startswith(data[: len(PREFACE)]):
                raise HTTP2Violation("the preface is missing; is it another protocol?")
            if len(data) < len(PREFACE):
                return data
            self._needs_preface, position = False, len(PREFACE)
        while not self._is_closed:
            start = position + _FRAME_HEAD.size
            if len(data) < start:
                return data[position:]
            length_and_kind, flags, number = _FRAME_HEAD.unpack_from(data, position)
            length, kind = length_and_kind >> 8, length_and_kind & 255
            if not self.has_settings and kind != _SETTINGS:
                raise HTTP2Violation("the first frame has no settings; is it another protocol?")
            if length > FRAME_BYTES_MAX:
                raise HTTP2Violation(f"a frame has {length} bytes", ErrorCode.FRAME_SIZE_ERROR)
            if len(data) < start + length or (position and self.postpones_frames()):
                return data[position:]
            position = start + length
            self._handle_frame(kind, flags, number & NUMBER_MAX, data[start:position])
            if kind not in _USEFUL or not (length or flags & _END_STREAM):
                self.on_idle_frame()
        return b""

    def _handle_frame(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if self._continued is not None or kind == _CONTINUATION:
            self._continue_headers(kind, flags, number, payload)
        elif kind in (_OF_CONNECTION if number else _OF_STREAM):
            raise HTTP2Violation(f"a frame of type {kind} is not allowed on stream {number}")
        elif kind == _HEADERS:
            self._receive_headers(flags, number, _without_padding(flags, payload))
        elif kind == _DATA:
            self._receive_data(flags, number, payload)
        elif not _has_valid_length(kind, flags, len(payload)):
            raise HTTP2Violation(f"a frame of type {kind} has {len(payload)} bytes", ErrorCode.FRAME_SIZE_ERROR)
        elif kind == _WINDOW_UPDATE:
            self._open_window(number, _NUMBER.unpack(payload)[0] & NUMBER_MAX)
        elif kind == _RST_STREAM:
            if (stream := self._stream_of(number)) is not None:
                self.on_reset(stream, *_NUMBER.unpack(payload))
        elif kind == _PRIORITY:
            _check_priority(number, payload)
        elif kind == _GOAWAY:
            last_number, code = _GOAWAY_HEAD.unpack_from(payload)
            self.on_going_away(code, last_number & NUMBER_MAX)
        elif kind == _PUSH_PROMISE:
            raise HTTP2Violation("push is not enabled")
        elif kind == _PING and not flags & _ACK:
            self._send_frame(_PING, _ACK, 0, payload)
        elif kind == _PING:
            self.on_ping_response()
        elif kind == _SETTINGS and not flags & _ACK:
            self._apply_settings(payload)

    def _stream_of(self, number: int) -> S | None:
        """Return the stream of a frame that cannot open one; None if it is closed."""
        stream = self.streams.get(number)
        if stream is None and not self._is_client and (number > self.last_number or not number & 1):
            raise HTTP2Violation(f"stream {number} has got a frame before its headers")
        return stream

    def _receive_headers(self, flags: int, number: int, headers: bytes) -> None:
        if flags & _HAS_PRIORITY:
            _check_priority(number, headers)
            headers = headers[_PRIORITY_BYTES:]
        if flags & _END_HEADERS:
            self.on_header_block(number, headers, bool(flags & _END_STREAM))
        else:
            self._continued = (number, flags, bytearray(headers))

    def _receive_data(self, flags: int, number: int, payload: bytes) -> None:
        self._receivable -= len(payload)
        if self._receivable < 0:
            raise HTTP2Violation("more data was sent than the window allows", ErrorCode.FLOW_CONTROL_ERROR)
        stream, data = self._stream_of(number), _without_padding(flags, payload)
        if stream is not None and not stream.is_whole:
            self.on_data(stream, data, len(payload))
            if flags & _END_STREAM and number in self.streams:
                self.receive_end(stream)
            return
        self.acknowledge(None, len(payload))
        if stream is not None:
            self.fail_stream(stream, ErrorCode.STREAM_CLOSED)
        elif not (self._is_client or number in self._resets):
            self.send_reset(number, ErrorCode.STREAM_CLOSED)
            self.on_idle_frame()

    def _continue_headers(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if self._continued is None or kind != _CONTINUATION or number != self._continued[0]:
            raise HTTP2Violation("the frames of headers are not consecutive")
        _, first_flags, headers = self._continued
        headers += payload
        if len(headers) > self._header_bytes_max:
            raise HTTP2Violation(f"headers have more than {self._header_bytes_max} bytes", ErrorCode.ENHANCE_YOUR_CALM)
        if flags & _END_HEADERS:
            self._continued = None
            self.on_header_block(number, bytes(headers), bool(first_flags & _END_STREAM))

    def _open_window(self, number: int, size: int) -> None:
        code = ErrorCode.FLOW_CONTROL_ERROR if size else ErrorCode.PROTOCOL_ERROR
        if not number:
            was_closed = self._sendable <= 0
            self._sendable += size
            if not size or self._sendable > NUMBER_MAX:
                raise HTTP2Violation(f"the window cannot grow by {size} bytes", code)
            if was_closed:
                self.on_connection_window()
        elif (stream := self._stream_of(number)) is not None:
            stream.credit += size
            if not size or self.window_of(stream) > NUMBER_MAX:
                self.fail_stream(stream, code)
            else:
                self.on_window(stream)

    def _apply_settings(self, payload: bytes) -> None:
        old_window = self._initial_window
        for name, value in _SETTING.iter_unpack(payload):
            if name in _SETTING_RANGES and value not in _SETTING_RANGES[name][0]:
                raise HTTP2Violation(f"setting {name} cannot be {value}", _SETTING_RANGES[name][1])
            if name == INITIAL_WINDOW_SIZE:
                self._initial_window = value
        has_grown = self._initial_window > old_window
        if has_grown and max(map(self.window_of, self.streams.values()), default=0) > NUMBER_MAX:
            raise HTTP2Violation("the settings make a window too large", ErrorCode.FLOW_CONTROL_ERROR)
        self.has_settings = True
        self._send_frame(_SETTINGS, _ACK, 0, b"")
        if has_grown:
            self.on_window(None)


def _has_valid_length(kind: int, flags: int, length: int) -> bool:
    if kind == _SETTINGS:
        return not (length if flags & _ACK else length % _SETTING.size)
    return length >= _GOAWAY_HEAD.size if kind == _GOAWAY else length == _LENGTHS.get(kind, length)


def _check_priority(number: int, payload: bytes) -> None:
    if len(payload) < _PRIORITY_BYTES:
        raise HTTP2Violation("the priority of a stream is cut off", ErrorCode.FRAME_SIZE_ERROR)
    if _NUMBER.unpack_from(payload)[0] & NUMBER_MAX == number:
        raise HTTP2Violation(f"stream {number} depends on itself")


def _without_padding(flags: int, payload: bytes) -> bytes:
    if not flags & _PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise HTTP2Violation("the padding of a frame is too long")
    return payload[1 : len(payload) - payload[0]]
