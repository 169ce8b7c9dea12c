"""
Streams: push/pull of full states, pings if packets are lost, and long user messages.

A connection has one request and at most one response. Only encryption adds a frame, so a L{StreamReader} takes bytes
as they arrive and returns the request when it is complete. The state of a large pool has megabytes, so messages are
written and read in steps.

Source: docs/internals/wire/gossip.md, section 2.3.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import batched
from typing import Any, NamedTuple

import msgpack

from txconsul.basics.steps import Steps
from txconsul.errors import error_text
from txconsul.records.codec import gomsgpack
from txconsul.swim import lzw
from txconsul.swim.keyring import NotDecrypted
from txconsul.swim.members import StateEntry
from txconsul.swim.messages import (
    Ack,
    BadGossip,
    ErrorMessage,
    NodeState,
    Ping,
    PushPullHeader,
    SwimMessageKind,
    User,
    UserHeader,
    read_fields,
    read_record,
    write_message,
)
from txconsul.swim.packet import Wrapping, compression_layer, decompress_in_pieces, with_label

#: The largest encrypted frame, and the largest user message or user state: memberlist's own limit.
FRAME_BYTES_MAX = 20 << 20
#: The largest unpacked state: the user state, and the same again for the members.
UNPACKED_BYTES_MAX = 2 * FRAME_BYTES_MAX
#: The most members in one push/pull. More would not fit into a frame.
NODES_MAX = 1 << 20
#: Larger states are sent uncompressed: compression takes 0.2 us per byte. Receivers accept both.
COMPRESSED_BYTES_MAX = 1 << 18

#: The header of an encrypted frame: type byte and length.
_FRAME_HEAD_BYTES = 5
#: The longest list or map in a message. The unpacker allocates memory for the announced length, true or not.
_FIELDS_MAX = 1 << 10
#: The unpacker's initial buffer, and the bytes that are read in one step. Most streams carry a few kilobytes.
_BUFFER_BYTES = 1 << 14
#: The first bytes of TLS records: an alert and a handshake (RFC 8446, section 5.1). No message has these types.
_TLS_RECORDS = (21, 22)
_SMALL = (SwimMessageKind.PING, SwimMessageKind.ACK, SwimMessageKind.ERROR)
#: New or changed members that are merged in one step.
STEP_NODES = 50
#: Members that are only written, checked or compared in one step.
STEP_ENTRIES = 250


class PushPull(NamedTuple):
    """
    A member's full state, to be merged (memberlist's anti-entropy).

    @ivar join: whether the sender is joining the pool.
    @ivar user_state: the state of the layer above.
    """

    join: bool
    nodes: Sequence[StateEntry]
    user_state: bytes


StreamMessage = PushPull | Ping | Ack | User | ErrorMessage


def write_stream(message: StreamMessage, wrapping: Wrapping, *, compress: bool) -> Steps[bytes]:
    """Encode a request or a response."""
    data = yield from _join_pieces(_pieces(message))
    if compress and len(data) <= COMPRESSED_BYTES_MAX:
        data = compression_layer((yield from _join_pieces(lzw.compress_in_pieces(data))))
    if wrapping.keyring is not None and wrapping.encrypts:
        head = bytes([SwimMessageKind.ENCRYPT]) + wrapping.encrypted_size(len(data)).to_bytes(4, "big")
        data = head + wrapping.encrypt(data, head + wrapping.label)
    return with_label(wrapping.label, data)


def _pieces(message: StreamMessage) -> Iterator[bytes]:
    if type(message) is PushPull:
        header = PushPullHeader(join=message.join, nodes=len(message.nodes), user_state_len=len(message.user_state))
        yield bytes([SwimMessageKind.PUSH_PULL]) + gomsgpack.encode(header)
        to_wire: Callable[[Any], object] = gomsgpack.to_wire(NodeState)
        for nodes in batched(message.nodes, STEP_ENTRIES, strict=False):
            yield b"".join(map(gomsgpack.pack, map(to_wire, nodes)))
        yield message.user_state
    elif type(message) is User:
        yield (
            bytes([SwimMessageKind.USER])
            + gomsgpack.encode(UserHeader(user_msg_len=len(message.payload)))
            + message.payload
        )
    else:
        yield write_message(message)  # type: ignore[arg-type]


def _join_pieces(pieces: Iterable[bytes]) -> Steps[bytes]:
    """Join pieces, with a step for each."""
    ready = []
    for piece in pieces:
        ready.append(piece)
        yield
    return b"".join(ready)


class StreamReader:
    """
    Reads one request or response from a connection.

    Call L{feed} with the incoming bytes until it returns a message. Later bytes are ignored, as in memberlist.
    """

    def __init__(self, wrapping: Wrapping) -> None:
        self._wrapping = wrapping
        self._data = bytearray()
        self._has_label = False
        self._plain: _PlainReader | None = None

    def feed(self, data: bytes) -> Steps[StreamMessage | None]:
        """
        Only the last bytes of a message take more than one step.

        @return: the message, when it is complete.
        @raise BadGossip: another pool's label, a malformed message, or a limit is exceeded. Stop reading then.
        """
        if self._plain is not None:
            return (yield from self._plain.feed(data))
        self._data += data
        self._has_label = self._has_label or self._read_label()
        if not self._has_label or not self._data:
            return None
        if self._data[0] == SwimMessageKind.ENCRYPT:
            plain = self._decrypt()
            return None if plain is None else (yield from _read_whole(plain, "encrypted"))
        if self._wrapping.keyring is not None and self._wrapping.verify_incoming:
            raise BadGossip("encryption is configured but remote state is not encrypted")
        self._plain = _PlainReader()
        return (yield from self._plain.feed(bytes(self._data)))

    def _read_label(self) -> bool:
        """Verify and remove the pool's label at the start of the stream. Return False if more bytes are needed."""
        data, wrapping = self._data, self._wrapping
        if not data:
            return False
        if data[0] in _TLS_RECORDS:
            raise BadGossip(
                "incompatible transports: the other agent gossips over TLS (transport tls or proxy), and this one does "
                "not; compare the block transports of both"
            )
        label = b""
        if data[0] == SwimMessageKind.LABEL:
            if len(data) < 2 or len(data) < 2 + data[1]:
                return False
            label = bytes(data[2 : 2 + data[1]])
            if not label:
                raise BadGossip("empty label")
            del data[: 2 + len(label)]
        wrapping.check_label(label)
        return True

    def _decrypt(self) -> bytes | None:
        """Return the content of the encrypted frame; None if it is incomplete."""
        data, wrapping = self._data, self._wrapping
        if wrapping.keyring is None:
            raise BadGossip("remote state is encrypted and encryption is not configured")
        if len(data) < _FRAME_HEAD_BYTES:
            return None
        size = int.from_bytes(data[1:_FRAME_HEAD_BYTES], "big")
        if size > FRAME_BYTES_MAX:
            raise BadGossip(f"remote node state is larger than limit ({size})")
        if len(data) < _FRAME_HEAD_BYTES + size:
            return None
        head = bytes(data[:_FRAME_HEAD_BYTES])
        sealed = bytes(data[_FRAME_HEAD_BYTES : _FRAME_HEAD_BYTES + size])
        try:
            return wrapping.keyring.open(sealed, head + wrapping.label)
        except NotDecrypted as error:
            raise BadGossip(str(error)) from None


def _read_whole(data: bytes, layer: str) -> Steps[StreamMessage]:
    """
    Read the content of a layer.

    @param layer: C{encrypted} or C{compressed}.
    """
    reader = _PlainReader(compressed=layer != "compressed")
    for start in range(0, len(data), _BUFFER_BYTES):
        message = yield from reader.feed(data[start : start + _BUFFER_BYTES])
        if message is not None:
            return message
        yield
    raise BadGossip(f"truncated {layer} message")


class _PlainReader:
    """Reads the decrypted message."""

    def __init__(self, compressed: bool = True) -> None:
        """@param compressed: whether a layer of compression may follow."""
        self._kind: int | None = None
        self._may_compress = compressed
        self._unpacker = msgpack.Unpacker(
            raw=True,
            strict_map_key=False,
            read_size=_BUFFER_BYTES,
            max_buffer_size=UNPACKED_BYTES_MAX,
            max_array_len=_FIELDS_MAX,
            max_map_len=_FIELDS_MAX,
        )
        self._header: PushPullHeader | None = None
        self._user: UserHeader | None = None
        self._nodes: list[NodeState] = []
        self._rest = bytearray()

    def feed(self, data: bytes) -> Steps[StreamMessage | None]:
        """Add bytes, and return the message when it is complete. Raises L{BadGossip} if it is invalid or too large."""
        if self._kind is None:
            if not data:
                return None
            self._kind, data = data[0], data[1:]
        try:
            self._unpacker.feed(data)
            return (yield from self._read())
        except msgpack.OutOfData:
            return None
        except (ValueError, msgpack.UnpackException, TypeError, RecursionError, OverflowError) as error:
            raise BadGossip(f"malformed msgpack: {error_text(error)}") from None

    def _read(self) -> Steps[StreamMessage | None]:
        kind, unpack = self._kind, self._unpacker.unpack
        if kind == SwimMessageKind.PUSH_PULL:
            return self._read_push_pull()
        if kind == SwimMessageKind.USER:
            if self._user is None:
                self._user = read_record(UserHeader, unpack())
                _check_limit(self._user.user_msg_len, FRAME_BYTES_MAX, "user message")
            payload = self._read_rest(self._user.user_msg_len)
            return None if payload is None else User(payload=payload)
        if kind == SwimMessageKind.COMPRESS and self._may_compress:
            data = yield from _join_pieces(decompress_in_pieces(unpack(), UNPACKED_BYTES_MAX))
            return (yield from _read_whole(data, "compressed"))
        if kind in _SMALL:
            return read_fields(kind, unpack())  # type: ignore[return-value]
        raise BadGossip(f"message type {kind} is not allowed in streams")

    def _read_push_pull(self) -> StreamMessage | None:
        header = self._header
        if header is None:
            header = self._header = read_record(PushPullHeader, self._unpacker.unpack())
            _check_limit(header.nodes, NODES_MAX, "number of members")
            _check_limit(header.user_state_len, FRAME_BYTES_MAX, "user state")
        while len(self._nodes) < header.nodes:
            self._nodes.append(read_record(NodeState, self._unpacker.unpack()))
        state = self._read_rest(header.user_state_len)
        return None if state is None else PushPull(header.join, self._nodes, state)

    def _read_rest(self, size: int) -> bytes | None:
        """Return C{size} raw bytes when all have arrived, else None."""
        self._rest += self._unpacker.read_bytes(size - len(self._rest))
        return bytes(self._rest) if len(self._rest) == size else None


def _check_limit(value: int, most: int, what: str) -> None:
    """@raise BadGossip: the value exceeds the limit."""
    if value > most:
        raise BadGossip(f"{what} is larger than limit ({value})")
