"""
Packets: the layers around messages, from the outermost in: label, encryption, checksum, compression, compound.

L{Wrapping} has a pool's label and keys, and encodes and decodes with them. It is the same for packets and, except for
the framing (L{txconsul.swim.stream}), for streams. Source: docs/internals/wire/gossip.md, section 2.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from struct import unpack_from
from typing import NamedTuple
from zlib import crc32

from txconsul.records.base import Record
from txconsul.records.codec import gomsgpack
from txconsul.swim import lzw
from txconsul.swim.keyring import NONCE_BYTES, OVERHEAD_BYTES, Keyring, NotDecrypted
from txconsul.swim.messages import BadGossip, ErrorMessage, Message, SwimMessageKind, read_message, read_record

LABEL_BYTES_MAX = 255
#: The most bytes in an unpacked packet. Members send packets of at most 64 KiB, and compressed ones hold a few times
#: that. This limits compression bombs.
UNPACKED_BYTES_MAX = 1 << 20
#: The most nested layers. Members write compound, compression and again compound.
DEPTH_MAX = 8
#: Messages in one packet, nested compounds included.
MESSAGES_MAX = 4096
#: Parts of one compound: their number is one byte.
PARTS_MAX = 255
#: What a compound adds for itself, and for each part.
COMPOUND_OVERHEAD_BYTES = (2, 2)

_CRC_BYTES = 5
_ALGORITHM_LZW = 0


class Compressed(Record, frozen=True):
    """@ivar algo: 0, which is LZW; there is no other."""

    algo: int = _ALGORITHM_LZW
    buf: bytes = b""


class OpenedPacket(NamedTuple):
    """
    @ivar messages: the valid messages.
    @ivar damage: the reasons why others were dropped.
    """

    messages: list[Message]
    damage: list[str]


def compound(messages: list[bytes]) -> bytes:
    """Combine up to 255 messages, each of at most 65535 bytes."""
    lengths = b"".join([len(message).to_bytes(2, "big") for message in messages])
    return bytes([SwimMessageKind.COMPOUND, len(messages)]) + lengths + b"".join(messages)


def with_compression(data: bytes) -> bytes:
    """Add a layer of compression."""
    return compression_layer(lzw.compress(data))


def compression_layer(data: bytes) -> bytes:
    """The layer for data that is compressed already."""
    return bytes([SwimMessageKind.COMPRESS]) + gomsgpack.encode(Compressed(buf=data))


def decompress_in_pieces(fields: object, bytes_max: int) -> Iterator[bytes]:
    """
    Remove a layer of compression, and yield the data in pieces.

    @param fields: the layer's unpacked map.
    @raise BadGossip: malformed, an unknown algorithm, or more than C{bytes_max}.
    """
    layer = read_record(Compressed, fields)
    if layer.algo != _ALGORITHM_LZW:
        raise BadGossip(f"unknown compression algorithm {layer.algo}")
    try:
        yield from lzw.decompress_in_pieces(layer.buf, bytes_max)
    except lzw.BadCompression as error:
        raise BadGossip(str(error)) from None


def with_checksum(data: bytes) -> bytes:
    """Add a CRC-32, which members with protocol 5 or later verify."""
    return bytes([SwimMessageKind.CRC]) + crc32(data).to_bytes(4, "big") + data


def with_label(label: bytes, data: bytes) -> bytes:
    """Add the pool's label, if it has one."""
    return bytes([SwimMessageKind.LABEL, len(label)]) + label + data if label else data


class Wrapping:
    """
    The label and encryption settings that all members of a pool share.

    @ivar keyring: the keys, or None for a pool without encryption. It may change at any time.
    """

    def __init__(
        self,
        label: bytes = b"",
        keyring: Keyring | None = None,
        *,
        entropy: Callable[[int], bytes],
        verify_incoming: bool = True,
        verify_outgoing: bool = True,
        skip_inbound_label_check: bool = False,
    ) -> None:
        """
        @param label: the pool's label; packets with another one are refused.
        @param entropy: returns that many unpredictable bytes, for nonces.
        @param verify_incoming: refuse unencrypted packets, if there are keys.
        @param verify_outgoing: encrypt outgoing packets, if there are keys.
        @param skip_inbound_label_check: a proxy in front removes the label: refuse packets that still have one.
        @raise ValueError: the label is too long.
        """
        if len(label) > LABEL_BYTES_MAX:
            raise ValueError(f"the label has {len(label)} bytes, the limit is {LABEL_BYTES_MAX}")
        self.label = label
        self.keyring = keyring
        self.verify_incoming = verify_incoming
        self.encrypts = verify_outgoing
        self.skip_inbound_label_check = skip_inbound_label_check
        self._entropy = entropy

    @property
    def overhead_bytes(self) -> int:
        """The bytes that label and encryption add to a packet."""
        label = 2 + len(self.label) if self.label else 0
        return label + (OVERHEAD_BYTES if self.keyring is not None and self.encrypts else 0)

    def encrypted_size(self, size: int) -> int:
        """The length of C{size} bytes after encryption."""
        return size + OVERHEAD_BYTES

    # ---- outgoing ----

    def seal(self, data: bytes, *, compress: bool = False, checksum: bool = False) -> bytes:
        """
        Encode one packet.

        @param data: a message or a compound.
        @param compress: compress the data if that makes it shorter.
        @param checksum: whether the receiver verifies checksums.
        """
        if compress:
            shorter = with_compression(data)
            if len(shorter) < len(data):
                data = shorter
        if checksum:
            data = with_checksum(data)
        if self.keyring is not None and self.encrypts:
            data = self.encrypt(data, self.label)
        return with_label(self.label, data)

    def encrypt(self, data: bytes, associated: bytes) -> bytes:
        """Encrypt with the primary key. There must be a keyring."""
        assert self.keyring is not None
        return self.keyring.seal(data, associated, self._entropy(NONCE_BYTES))

    # ---- incoming ----

    def open(self, packet: bytes) -> OpenedPacket:
        """
        Decode the messages of a packet.

        @raise BadGossip: the whole packet is damaged or belongs to another pool. Partial damage is reported in the
            result.
        """
        data = self._without_label(packet)
        if self.keyring is not None:
            try:
                data = self.keyring.open(data, self.label)
            except NotDecrypted as error:
                if self.verify_incoming:
                    raise BadGossip(str(error)) from None
        if len(data) >= _CRC_BYTES and data[0] == SwimMessageKind.CRC:
            if crc32(data[_CRC_BYTES:]) != int.from_bytes(data[1:_CRC_BYTES], "big"):
                raise BadGossip("wrong checksum")
            data = data[_CRC_BYTES:]
        opened = OpenedPacket([], [])
        _unpack(data, opened, DEPTH_MAX, UNPACKED_BYTES_MAX)
        return opened

    def _without_label(self, packet: bytes) -> bytes:
        label = b""
        if packet[:1] == b"\xf4":
            size = packet[1] if len(packet) > 1 else 0
            label, packet = packet[2 : 2 + size], packet[2 + size :]
            if not size or len(label) < size:
                raise BadGossip("empty or truncated label")
        self.check_label(label)
        return packet

    def check_label(self, label: bytes) -> None:
        """Raise L{BadGossip} if the label of a packet or stream, empty for none, is not that of this pool."""
        if self.skip_inbound_label_check:
            if label:
                raise BadGossip("unexpected label: skip_inbound_label_check is set")
        elif label != self.label:
            raise BadGossip(f"label {label!r} belongs to another pool")


def _unpack(data: bytes, opened: OpenedPacket, depth: int, room: int) -> int:
    """
    Add the messages in C{data} to C{opened}.

    @param room: how many bytes may still be unpacked.
    @return: how many bytes remain.
    """
    kind = data[0] if data else -1
    try:
        if len(opened.messages) + len(opened.damage) >= MESSAGES_MAX:
            raise BadGossip("too many messages in a packet")
        if kind == SwimMessageKind.COMPOUND or kind == SwimMessageKind.COMPRESS:
            if not depth:
                raise BadGossip("too many layers in a packet")
            nested_parts: Iterable[bytes]
            if kind == SwimMessageKind.COMPOUND:
                nested_parts = parts(data, opened.damage)
            else:
                decompressed = b"".join(decompress_in_pieces(gomsgpack.unpack(data[1:]), room))
                room -= len(decompressed)
                nested_parts = (decompressed,)
            for part in nested_parts:
                room = _unpack(part, opened, depth - 1, room)
                if len(opened.messages) + len(opened.damage) > MESSAGES_MAX:
                    break  # the limit was reported once; ignore the rest
        else:
            message = read_message(data)
            if type(message) is ErrorMessage:
                raise BadGossip("an error message outside of a stream")
            opened.messages.append(message)  # type: ignore[arg-type]
    except (BadGossip, gomsgpack.BadMessage) as error:
        opened.damage.append(str(error))
    return room


def parts(data: bytes, damage: list[str]) -> list[bytes]:
    """The complete parts of a compound. Truncated ones are reported in C{damage}."""
    count = data[1] if len(data) > 1 else 0
    start = 2 + 2 * count
    if len(data) < max(start, 2):
        raise BadGossip("truncated compound message")
    complete_parts = []
    for number, size in enumerate(unpack_from(f">{count}H", data, 2)):
        if start + size > len(data):
            damage.append(f"truncated compound message: {count - number} parts are missing")
            break
        complete_parts.append(data[start : start + size])
        start += size
    return complete_parts
