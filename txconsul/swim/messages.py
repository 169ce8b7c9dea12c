"""
The messages between members: their fields and byte formats.

A message is one type byte and a msgpack map of its fields, with memberlist's names and types. Source:
docs/internals/wire/gossip.md, section 3; SWIM section 4 for their meaning.
"""

from __future__ import annotations

from enum import IntEnum
from functools import cache
from typing import Annotated

from txconsul.errors import PeerMisbehaved
from txconsul.records.base import OMIT_WIRE, Record
from txconsul.records.codec import gomsgpack

#: The longest member name: host names have at most 253 characters, and a datacenter name may follow.
NAME_CHARACTERS_MAX = 512
#: The size limit of a member's metadata.
META_BYTES_MAX = 512
_UINT32_MAX = (1 << 32) - 1
_UINT16_MAX = (1 << 16) - 1
_INT64_MAX = (1 << 63) - 1


class BadGossip(PeerMisbehaved):
    """The packet or stream belongs to another pool, or is not from memberlist."""


class SwimMessageKind(IntEnum):
    """The first byte of a message, or of a layer around messages."""

    PING = 0
    INDIRECT_PING = 1
    ACK = 2
    SUSPECT = 3
    ALIVE = 4
    DEAD = 5
    PUSH_PULL = 6
    COMPOUND = 7
    USER = 8
    COMPRESS = 9
    ENCRYPT = 10
    NACK = 11
    CRC = 12
    ERROR = 13
    LABEL = 244


class MemberState(IntEnum):
    """The state of a member."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


class Ping(Record, frozen=True):
    """
    Tests whether a member is alive (SWIM 4.1).

    @ivar node: the member's name. A member with another name at this address does not respond.
    @ivar source_addr: 4 or 16 bytes; with C{source_port} the address for the response. Empty: the sender's address.
    """

    node: str = ""
    seq_no: int = 0
    source_addr: Annotated[bytes, OMIT_WIRE] = b""
    source_node: Annotated[str, OMIT_WIRE] = ""
    source_port: Annotated[int, OMIT_WIRE] = 0


class IndirectPing(Record, frozen=True):
    """
    Requests another member to ping the target (SWIM 4.1, ping-req).

    @ivar nack: whether to send a nack if the target does not respond in time (Lifeguard's local health awareness).
    @ivar target: the target's address, 4 or 16 bytes.
    """

    nack: bool = False
    node: str = ""
    port: int = 0
    seq_no: int = 0
    source_addr: Annotated[bytes, OMIT_WIRE] = b""
    source_node: Annotated[str, OMIT_WIRE] = ""
    source_port: Annotated[int, OMIT_WIRE] = 0
    target: bytes = b""


class Ack(Record, frozen=True):
    """
    The response to a ping.

    @ivar payload: from the layer above: the member's network coordinate.
    """

    payload: bytes | None = None
    seq_no: int = 0


class Nack(Record, frozen=True):
    """Reports that the target of an indirect ping did not respond, but the request arrived in time (Lifeguard)."""

    seq_no: int = 0


class Suspect(Record, frozen=True):
    """
    Reports that a member did not respond (SWIM 4.2).

    @ivar from_: the reporting member.
    @ivar incarnation: the incarnation of the suspected member.
    """

    from_: str = ""
    incarnation: int = 0
    node: str = ""


class Alive(Record, frozen=True):
    """
    Reports that a member is alive (SWIM 4.2).

    @ivar meta: at most 512 bytes of metadata from the layer above.
    @ivar vsn: six bytes: smallest, largest and current version of the protocol, then the same of the delegate protocol.
    """

    addr: bytes = b""
    incarnation: int = 0
    meta: bytes | None = None
    node: str = ""
    port: int = 0
    vsn: bytes = b""


class Dead(Record, frozen=True):
    """Reports that a member has failed or, if C{from_} is C{node}, has left."""

    from_: str = ""
    incarnation: int = 0
    node: str = ""


class User(Record, frozen=True):
    """A message of the layer above."""

    payload: bytes = b""


class ErrorMessage(Record, frozen=True):
    """Why a request over a stream failed."""

    error: str = ""


class PushPullHeader(Record, frozen=True):
    """Header of a push/pull: the number of members and the size of the user state that follow."""

    join: bool = False
    nodes: int = 0
    user_state_len: int = 0


class UserHeader(Record, frozen=True):
    """Header of a user message in a stream."""

    user_msg_len: int = 0


class NodeState(Record, frozen=True):
    """
    One member in a push/pull.

    @ivar state: a L{MemberState}.
    """

    addr: bytes = b""
    incarnation: int = 0
    meta: bytes | None = None
    name: str = ""
    port: int = 0
    state: int = MemberState.ALIVE
    vsn: bytes = b""


Message = Ping | IndirectPing | Ack | Nack | Suspect | Alive | Dead | User

_MAPS: dict[int, type[Record]] = {
    SwimMessageKind.PING: Ping,
    SwimMessageKind.INDIRECT_PING: IndirectPing,
    SwimMessageKind.ACK: Ack,
    SwimMessageKind.SUSPECT: Suspect,
    SwimMessageKind.ALIVE: Alive,
    SwimMessageKind.DEAD: Dead,
    SwimMessageKind.NACK: Nack,
    SwimMessageKind.ERROR: ErrorMessage,
}
_BYTE_OF: dict[type[Record], bytes] = {record: bytes([kind]) for kind, record in _MAPS.items()}
_USER_BYTE = bytes([SwimMessageKind.USER])


def write_message(message: Message | ErrorMessage) -> bytes:
    """Encode one message, with its type byte."""
    if type(message) is User:
        return _USER_BYTE + message.payload
    return _BYTE_OF[type(message)] + gomsgpack.encode(message)


def read_message(data: bytes) -> Message | ErrorMessage:
    """
    Decode one message. Its type byte must not be that of a layer.

    @raise BadGossip: an unknown type, a malformed message, or an invalid number or address.
    """
    if data[:1] == _USER_BYTE:
        return User(payload=data[1:])
    if not data:
        raise BadGossip("empty message")
    try:
        fields = gomsgpack.unpack(data[1:])
    except gomsgpack.BadMessage as error:
        raise BadGossip(str(error)) from None
    return read_fields(data[0], fields)


def read_fields(kind: int, fields: object) -> Message | ErrorMessage:
    """
    Decode one message from its type byte and its unpacked map.

    @raise BadGossip: as L{read_message}.
    """
    record = _MAPS.get(kind)
    if record is None:
        raise BadGossip(f"unknown message type {kind}")
    return read_record(record, fields)  # type: ignore[return-value]


def read_record[R: Record](record: type[R], fields: object) -> R:
    """
    Decode a record from an unpacked map.

    @raise BadGossip: a field has the wrong type, a number is out of range, or an address has the wrong length.
    """
    try:
        message: R = gomsgpack.from_wire(record)(fields)
    except gomsgpack.BadMessage as error:
        raise BadGossip(f"{record.__name__}: {error}") from None
    number_limits, address_sizes, length_limits = _limits(record)
    for name, most in number_limits:
        if not 0 <= getattr(message, name) <= most:
            raise BadGossip(f"{record.__name__}: {name} is out of range")
    for name, sizes in address_sizes:
        if len(getattr(message, name)) not in sizes:
            raise BadGossip(f"{record.__name__}: {name} is not an IP address")
    for name, most in length_limits:
        if len(getattr(message, name) or b"") > most:
            raise BadGossip(f"{record.__name__}: {name} is longer than {most}")
    return message


#: The largest value of each number. Negative numbers are invalid.
_LARGEST = {
    "seq_no": _UINT32_MAX,
    "incarnation": _UINT32_MAX,
    "port": _UINT16_MAX,
    "source_port": _UINT16_MAX,
    "state": MemberState.LEFT,
    "nodes": _INT64_MAX,
    "user_state_len": _INT64_MAX,
    "user_msg_len": _INT64_MAX,
}
#: The valid lengths of an address: IPv4 or IPv6. A source may be empty: then the response goes to the sender's address.
_ADDRESS_BYTES = {"addr": (4, 16), "target": (4, 16), "source_addr": (0, 4, 16)}
#: The length limits of strings and bytes that are stored and sent to others. Together they fit into a packet.
_LONGEST = {
    "node": NAME_CHARACTERS_MAX,
    "from_": NAME_CHARACTERS_MAX,
    "name": NAME_CHARACTERS_MAX,
    "source_node": NAME_CHARACTERS_MAX,
    "meta": META_BYTES_MAX,
    "vsn": 6,
}

_Limits = tuple[list[tuple[str, int]], list[tuple[str, tuple[int, ...]]], list[tuple[str, int]]]


@cache
def _limits(record: type[Record]) -> _Limits:
    """
    The number fields of a record with their largest value, the address fields with their lengths, and the fields of
    limited length.
    """
    names = record.__struct_fields__
    numbers = [(name, _LARGEST[name]) for name in names if name in _LARGEST]
    addresses = [(name, _ADDRESS_BYTES[name]) for name in names if name in _ADDRESS_BYTES]
    return numbers, addresses, [(name, _LONGEST[name]) for name in names if name in _LONGEST]
