"""
The frames and the flow control of HTTP/2, for gRPC and the HTTP API: no push, and no priorities.

A server holds tens of thousands of streams, and sends one message to thousands of them. The h2 library needs too much
time for each frame, and too much memory for each stream.

Source: RFC 9113; RFC 7541 for the headers, which the hpack library decodes.
"""

from __future__ import annotations

import re
import struct
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from struct import Struct
from typing import Generic, TypeVar

from hpack import Decoder, HPACKError
from twisted.internet.protocol import Protocol

from txconsul.errors import PeerMisbehaved
from txconsul.net.interfaces import IStreamTransport

#: The name of HTTP/2 within TLS.
ALPN = b"h2"
#: What a client sends first.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
#: The longest payload of a frame, in both directions. Every implementation must accept it.
FRAME_BYTES_MAX = 1 << 14
#: The most bytes of the headers of one response, which may have a long error.
HEADER_BYTES_MAX = 64 << 10
#: The same for a request, as in gRPC's own servers. Each byte takes a microsecond to decode.
REQUEST_HEADER_BYTES_MAX = 16 << 10
#: The size of each window until the receiver changes it.
DEFAULT_WINDOW = 65_535
#: The highest value of a window, and of a stream's number.
NUMBER_MAX = (1 << 31) - 1

#: Error codes.
NO_ERROR, PROTOCOL_ERROR, INTERNAL_ERROR, REFUSED_STREAM, CANCEL, ENHANCE_YOUR_CALM = 0, 1, 2, 7, 8, 11
_ERROR_NAMES = (
    *("NO_ERROR", "PROTOCOL_ERROR", "INTERNAL_ERROR", "FLOW_CONTROL_ERROR", "SETTINGS_TIMEOUT", "STREAM_CLOSED"),
    *("FRAME_SIZE_ERROR", "REFUSED_STREAM", "CANCEL", "COMPRESSION_ERROR", "CONNECT_ERROR", "ENHANCE_YOUR_CALM"),
    *("INADEQUATE_SECURITY", "HTTP_1_1_REQUIRED"),
)
#: Settings.
ENABLE_PUSH, MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_HEADER_LIST_SIZE = 2, 3, 4, 6

#: Types of frames, and their flags.
_DATA, _HEADERS = 0, 1
_RST_STREAM, _SETTINGS, _PUSH_PROMISE, _PING, _GOAWAY, _WINDOW_UPDATE, _CONTINUATION = range(3, 10)
_USEFUL = frozenset({_DATA, _HEADERS, _CONTINUATION, _WINDOW_UPDATE})
_END_STREAM = _ACK = 1
_END_HEADERS, _PADDED, _HAS_PRIORITY = 4, 8, 32
_PRIORITY_BYTES = 5

#: Length and type in one number, flags, and the stream's number.
_FRAME_HEAD = Struct(">IBI")
_NUMBER = Struct(">I")
_SETTING = Struct(">HI")
_GOAWAY_HEAD = Struct(">II")
_PING_DATA = Struct("8s")
#: Tells the other side's decoder that no table of headers is used. This satisfies any limit that it sets for the table.
_NO_HEADER_TABLE = b"\x20"
#: Headers may start with two changes of the table's size. The limit of their size does not count these.
_match_many_table_sizes = re.compile(rb"(?:[\x20-\x3e]|\x3f[\x80-\xff]*+[\x00-\x7f]){9}").match
_NO_HEADERS: tuple[bytes, Mapping[str, str]] = (b"", {})


def error_name(code: int) -> str:
    """Return the name of an error code."""
    return _ERROR_NAMES[code] if code < len(_ERROR_NAMES) else str(code)


def encode_headers(headers: Iterable[tuple[str, str]]) -> bytes:
    """Encode headers without compression, so that the result is valid on any connection."""
    return b"".join([b"\0" + encode_string(name.encode()) + encode_string(value.encode()) for name, value in headers])


def encode_string(data: bytes) -> bytes:
    """Encode the name or the value of a header without compression."""
    if len(data) < 127:
        return bytes((len(data),)) + data
    length, rest = [127], len(data) - 127
    while rest >= 128:
        length.append(rest & 127 | 128)
        rest >>= 7
    return bytes((*length, rest)) + data


class HTTP2Stream:
    """
    The flow control of one stream.

    @ivar credit: the bytes that may be sent, beyond the initial window.
    @ivar unacknowledged: received bytes that were handled, and not reported to the sender yet.
    """

    __slots__ = ("credit", "number", "unacknowledged")

    def __init__(self, number: int) -> None:
        self.number = number
        self.credit = 0
        self.unacknowledged = 0


S = TypeVar("S", bound=HTTP2Stream)


class HTTP2Frames(Protocol, Generic[S], ABC):
    """
    One side of a connection. Frames are collected until L{flush}, or until all received data is handled.

    @ivar streams: the open streams by number. Subclasses add and remove them.
    @ivar unhandled: received bytes of frames that are incomplete or postponed.
    @ivar has_settings: the other side has sent its first frame, so it speaks HTTP/2.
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
        """Headers or trailers were received. They must be decoded in their order, also those of a closed stream."""

    @abstractmethod
    def on_data(self, stream: S, data: bytes, size: int) -> None:
        """Data was received. Call L{acknowledge} with C{size} when it is handled."""

    @abstractmethod
    def on_end(self, stream: S) -> None:
        """The other side has sent everything."""

    @abstractmethod
    def on_reset(self, stream: S, code: int) -> None:
        """The other side has closed a stream in both directions."""

    @abstractmethod
    def on_window(self, stream: S | None) -> None:
        """More data may be sent on a stream; None for any stream."""

    @abstractmethod
    def on_going_away(self, code: int, last_number: int) -> None:
        """The other side accepts no new streams. With L{NO_ERROR}, those up to C{last_number} may continue."""

    @abstractmethod
    def on_violation(self, error: PeerMisbehaved) -> None:
        """The other side has violated the protocol. The connection is closed after this call."""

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
        """@param headers: from L{encode_headers}."""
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

    def room(self, stream: S) -> int:
        """The most bytes of the next L{send_data}. It may be negative."""
        return min(self._sendable, self._initial_window + stream.credit, FRAME_BYTES_MAX)

    def send_data(self, stream: S, data: bytes | bytearray | memoryview, *, is_last: bool = False) -> None:
        """Send one frame of data, for which there is L{room}."""
        self._sendable -= len(data)
        stream.credit -= len(data)
        self._send_frame(_DATA, _END_STREAM if is_last else 0, stream.number, data)

    def send_reset(self, number: int, code: int) -> None:
        """Close a stream in both directions."""
        self._send_frame(_RST_STREAM, 0, number, _NUMBER.pack(code))

    def send_going_away(self, code: int, last_number: int = NUMBER_MAX) -> None:
        """Announce the end of the connection. A server handles no stream after C{last_number}."""
        self._send_frame(_GOAWAY, 0, 0, _GOAWAY_HEAD.pack(0 if self._is_client else last_number, code))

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

    def close_for(self, error: Exception, code: int = PROTOCOL_ERROR) -> None:
        """Close the connection because the other side has violated the protocol."""
        self.send_going_away(code)
        self.on_violation(PeerMisbehaved(f"http2: {error}"))
        self.close()

    def _send_frame(self, kind: int, flags: int, number: int, payload: bytes | bytearray | memoryview) -> None:
        self._frames.append(_FRAME_HEAD.pack(len(payload) << 8 | kind, flags, number) + payload)

    # ---- receiving ----

    @property
    def unfinished_header_bytes(self) -> int | None:
        """The size of the headers that continue in further frames; None if there are none."""
        return None if self._continued is None else len(self._continued[2])

    def dataReceived(self, data: bytes) -> None:
        self._is_receiving = True
        try:
            self.unhandled = self._handle_frames(self.unhandled + data)
        except (PeerMisbehaved, HPACKError, UnicodeDecodeError, struct.error) as error:
            self.close_for(error)
        finally:
            self._is_receiving = False
        self.write_frames()

    def _handle_frames(self, data: bytes) -> bytes:
        """Handle the complete frames, and return the remaining bytes."""
        position = 0
        if self._needs_preface and not self._is_closed:
            if not PREFACE.startswith(data[: len(PREFACE)]):
                raise PeerMisbehaved("the preface is missing; is it another protocol?")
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
                raise PeerMisbehaved("the first frame has no settings; is it another protocol?")
            if length > FRAME_BYTES_MAX:
                raise PeerMisbehaved(f"a frame has {length} bytes")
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
        elif kind == _DATA:
            self._receive_data(flags, number, payload)
        elif kind == _HEADERS:
            headers = _without_padding(flags, payload)[_PRIORITY_BYTES if flags & _HAS_PRIORITY else 0 :]
            if flags & _END_HEADERS:
                self.on_header_block(number, headers, bool(flags & _END_STREAM))
            else:
                self._continued = (number, flags, bytearray(headers))
        elif kind == _WINDOW_UPDATE:
            self._open_window(number, _NUMBER.unpack(payload)[0] & NUMBER_MAX)
        elif kind == _RST_STREAM:
            if number in self.streams:
                self.on_reset(self.streams[number], *_NUMBER.unpack(payload))
        elif kind == _GOAWAY:
            last_number, code = _GOAWAY_HEAD.unpack_from(payload)
            self.on_going_away(code, last_number & NUMBER_MAX)
        elif kind == _PUSH_PROMISE:
            raise PeerMisbehaved("push is not enabled")
        elif kind == _PING and not flags & _ACK:
            self._send_frame(_PING, _ACK, 0, *_PING_DATA.unpack(payload))
        elif kind == _PING:
            self.on_ping_response()
        elif kind == _SETTINGS and not flags & _ACK:
            self._apply_settings(dict(_SETTING.iter_unpack(payload)))

    def _receive_data(self, flags: int, number: int, payload: bytes) -> None:
        self._receivable -= len(payload)
        if self._receivable < 0:
            raise PeerMisbehaved("more data was sent than the window allows")
        stream = self.streams.get(number)
        if stream is None:
            self.acknowledge(None, len(payload))
            return
        self.on_data(stream, _without_padding(flags, payload), len(payload))
        if flags & _END_STREAM and number in self.streams:
            self.on_end(stream)

    def _continue_headers(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if self._continued is None or kind != _CONTINUATION or number != self._continued[0]:
            raise PeerMisbehaved("the frames of headers are not consecutive")
        _, first_flags, headers = self._continued
        headers += payload
        if len(headers) > self._header_bytes_max:
            raise PeerMisbehaved(f"headers have more than {self._header_bytes_max} bytes")
        if flags & _END_HEADERS:
            self._continued = None
            self.on_header_block(number, bytes(headers), bool(first_flags & _END_STREAM))

    def _open_window(self, number: int, size: int) -> None:
        if not number:
            was_closed = self._sendable <= 0
            self._sendable += size
            if was_closed:
                self.on_window(None)
        elif (stream := self.streams.get(number)) is not None:
            stream.credit += size
            self.on_window(stream)

    def _apply_settings(self, settings: dict[int, int]) -> None:
        self.has_settings = True
        self._send_frame(_SETTINGS, _ACK, 0, b"")
        before, self._initial_window = self._initial_window, settings.get(INITIAL_WINDOW_SIZE, self._initial_window)
        if self._initial_window > before:
            self.on_window(None)


class HTTP2Protocol(HTTP2Frames[S]):
    """One side of a connection whose headers are short text, so that they are decoded at once."""

    def __init__(self, *, is_client: bool, window: int = DEFAULT_WINDOW) -> None:
        limit = HEADER_BYTES_MAX if is_client else REQUEST_HEADER_BYTES_MAX
        super().__init__(is_client=is_client, window=window, header_bytes_max=limit)
        self._decoder = Decoder(limit)
        self._last_headers = _NO_HEADERS

    @abstractmethod
    def on_headers(self, number: int, headers: Mapping[str, str]) -> None:
        """Headers or trailers were received, for a stream that may be new or closed."""

    def on_header_block(self, number: int, encoded: bytes, is_last: bool) -> None:
        last, headers = self._last_headers
        if encoded != last or self._decoder.header_table_size:  # without a table, equal bytes are equal headers
            if _match_many_table_sizes(encoded):
                raise PeerMisbehaved("headers have more than 8 changes of the table's size")
            headers = dict(self._decoder.decode(encoded))  # type: ignore[arg-type]  # they are text
            self._last_headers = _NO_HEADERS if self._decoder.header_table_size else (encoded, headers)
        self.on_headers(number, headers)
        if is_last and number in self.streams:
            self.on_end(self.streams[number])


def _without_padding(flags: int, payload: bytes) -> bytes:
    if not flags & _PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise PeerMisbehaved("the padding of a frame is too long")
    return payload[1 : len(payload) - payload[0]]
