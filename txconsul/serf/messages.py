"""
The messages of Serf, inside memberlist's user messages and push/pulls.

A message is one type byte and a msgpack map with Serf's field names. Source: docs/internals/wire/gossip.md, section 5.
"""

from __future__ import annotations

from enum import IntEnum, IntFlag
from functools import cache

import msgspec

from txconsul.errors import PeerMisbehaved
from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import Position
from txconsul.records.codec import gomsgpack
from txconsul.records.member import AgentMember
from txconsul.serf.lamport import LTIME_MAX
from txconsul.swim.messages import NAME_CHARACTERS_MAX


class BadSerfMessage(PeerMisbehaved):
    """Not a Serf message, or an invalid one."""


class SerfMessageKind(IntEnum):
    """The first byte of a message."""

    LEAVE = 0
    JOIN = 1
    PUSH_PULL = 2
    USER_EVENT = 3
    QUERY = 4
    QUERY_RESPONSE = 5
    CONFLICT_RESPONSE = 6
    KEY_REQUEST = 7
    KEY_RESPONSE = 8
    RELAY = 9


class MemberStatus(IntEnum):
    """The status of a member."""

    NONE = 0
    ALIVE = 1
    LEAVING = 2
    LEFT = 3
    FAILED = 4


class QueryFlag(IntFlag):
    """Flags of a query or of a response."""

    #: In a query: acknowledge it. In a response: this is only the acknowledgement.
    ACK = 1
    #: Do not send the query on.
    NO_BROADCAST = 2


class JoinIntent(Record, frozen=True):
    """
    A member joined, or refutes a leave intent.

    @ivar l_time: of the member clock.
    """

    l_time: int = 0
    node: str = ""


class LeaveIntent(Record, frozen=True):
    """
    A member leaves, or a failed one counts as left.

    @ivar prune: whether to forget it at once.
    """

    l_time: int = 0
    node: str = ""
    prune: bool = False


class UserEventsEntry(Record, frozen=True):
    """One event in the list of recent events."""

    name: str = ""
    payload: bytes | None = None


class EventsAtTime(Record, frozen=True):
    """All events with one Lamport time."""

    events: tuple[UserEventsEntry, ...] | None = None
    l_time: int = 0


class PushPullState(Record, frozen=True):
    """
    Serf's part of a push/pull.

    @ivar events: the ring of recent events; unused slots are None.
    @ivar left_members: names of the members that left and are still kept.
    @ivar status_l_times: the Lamport time of each member's last intent.
    """

    event_l_time: int = 0
    events: tuple[EventsAtTime | None, ...] | None = None
    l_time: int = 0
    left_members: tuple[str, ...] | None = None
    query_l_time: int = 0
    status_l_times: dict[str, int] | None = None


class UserEventMessage(Record, frozen=True):
    """
    A user event.

    @ivar cc: whether it may be coalesced: only the last event of a name matters.
    """

    cc: bool = msgspec.field(default=False, name="CC")
    l_time: int = 0
    name: str = ""
    payload: bytes | None = None


class Query(Record, frozen=True):
    """
    A query to all members, or to those that pass its filters.

    @ivar addr: with C{port}, the address for responses.
    @ivar id: a random number, to distinguish queries with the same time.
    @ivar relay_factor: the number of members that relay a copy of each response.
    @ivar timeout: nanoseconds.
    """

    addr: bytes = b""
    filters: tuple[bytes, ...] | None = None
    flags: int = 0
    id: int = 0
    l_time: int = 0
    name: str = ""
    payload: bytes | None = None
    port: int = 0
    relay_factor: int = 0
    source_node: str = ""
    timeout: int = 0


class QueryResponse(Record, frozen=True):
    """
    A member's response or acknowledgement.

    @ivar from_: its name.
    """

    flags: int = 0
    from_: str = ""
    id: int = 0
    l_time: int = 0
    payload: bytes | None = None


class ConflictResponse(AgentMember, frozen=True):
    """The member that a node knows under a name that two nodes claim."""


class KeyMessage(Record, frozen=True):
    """A key to install, use or remove."""

    key: bytes | None = None


class KeyResponse(Record, frozen=True):
    """
    The result of a key operation on one member.

    @ivar keys: its keys in base64, if the query requested them.
    @ivar result: whether the operation succeeded.
    """

    keys: tuple[str, ...] | None = None
    message: str = ""
    primary_key: str = ""
    result: bool = False


class RelayAddress(Record, frozen=True):
    """
    An address in Go's form.

    @ivar zone: of IPv6.
    """

    ip: bytes = b""
    port: int = 0
    zone: str = ""


class RelayHeader(Record, frozen=True):
    """The header of a relayed message."""

    dest_addr: RelayAddress = RelayAddress()
    dest_name: str = ""


_KINDS: dict[int, type[Record]] = {
    SerfMessageKind.LEAVE: LeaveIntent,
    SerfMessageKind.JOIN: JoinIntent,
    SerfMessageKind.PUSH_PULL: PushPullState,
    SerfMessageKind.USER_EVENT: UserEventMessage,
    SerfMessageKind.QUERY: Query,
    SerfMessageKind.QUERY_RESPONSE: QueryResponse,
    SerfMessageKind.CONFLICT_RESPONSE: ConflictResponse,
    SerfMessageKind.KEY_REQUEST: KeyMessage,
    SerfMessageKind.KEY_RESPONSE: KeyResponse,
}
_BYTE_OF = {record: bytes([kind]) for kind, record in _KINDS.items()}

#: The longest message in a packet or in a stream of its own. Serf's own limit for events is 9 KiB.
MESSAGE_BYTES_MAX = 1 << 14

#: The largest value of each number. Negative numbers are invalid.
_LARGEST = {
    "l_time": LTIME_MAX,
    "event_l_time": LTIME_MAX,
    "query_l_time": LTIME_MAX,
    "id": (1 << 32) - 1,
    "flags": (1 << 32) - 1,
    "port": (1 << 16) - 1,
    "relay_factor": (1 << 8) - 1,
    "timeout": (1 << 63) - 1,
}

#: The version of the payloads of acks.
_PING_VERSION = bytes([1])


def write(message: Record) -> bytes:
    """Encode a message, with its type byte."""
    return _BYTE_OF[type(message)] + gomsgpack.encode(message)


def read[R: Record](kind: type[R], data: bytes) -> R:
    """
    Decode a message.

    @param kind: the expected record.
    @raise BadSerfMessage: another type, malformed, or a number is out of range.
    """
    if data[:1] != _BYTE_OF[kind]:
        raise BadSerfMessage(f"expected a {kind.__name__}, found type {data[0] if data else 'nothing'}")
    try:
        message = gomsgpack.decode(kind, data[1:])
    except gomsgpack.BadMessage as error:
        raise BadSerfMessage(f"{kind.__name__}: {error}") from None
    for name, maximum in _limits(kind):
        if not 0 <= getattr(message, name) <= maximum:
            raise BadSerfMessage(f"{kind.__name__}: {name} is out of range")
    for name in _names(kind):
        if len(getattr(message, name)) > NAME_CHARACTERS_MAX:
            raise BadSerfMessage(f"{kind.__name__}: {name} is longer than {NAME_CHARACTERS_MAX} characters")
    if isinstance(message, Query):
        _check_address(message.addr)
    elif isinstance(message, PushPullState):
        times = [slot.l_time for slot in message.events or () if slot is not None]
        for l_time in (*times, *(message.status_l_times or {}).values()):
            if not 0 <= l_time <= LTIME_MAX:
                raise BadSerfMessage("PushPullState: a time is out of range")
    return message


def _check_address(addr: bytes) -> None:
    """@raise BadSerfMessage: not an IP address."""
    if len(addr) not in (4, 16):
        raise BadSerfMessage("not an IP address")


def read_any(data: bytes) -> Record:
    """
    Decode a message of any type.

    @raise BadSerfMessage: as L{read}, or an unknown type.
    """
    if len(data) > MESSAGE_BYTES_MAX:
        raise BadSerfMessage(f"a message of {len(data)} bytes is longer than {MESSAGE_BYTES_MAX}")
    record = _KINDS.get(data[0]) if data else None
    if record is None:
        raise BadSerfMessage(f"unknown message type {data[0]}" if data else "empty message")
    return read(record, data)


def write_relay(header: RelayHeader, message: bytes) -> bytes:
    """Encode a message that another member will relay."""
    return bytes([SerfMessageKind.RELAY]) + gomsgpack.encode(header) + message


def read_relay(data: bytes) -> tuple[RelayHeader, bytes]:
    """
    Decode a relayed message into its header and the inner message.

    @raise BadSerfMessage: malformed.
    """
    try:
        fields, rest = gomsgpack.unpack_first(data[1:])
        header: RelayHeader = gomsgpack.from_wire(RelayHeader)(fields)
    except gomsgpack.BadMessage as error:
        raise BadSerfMessage(f"RelayHeader: {error}") from None
    _check_address(header.dest_addr.ip)
    if not 0 <= header.dest_addr.port <= _LARGEST["port"]:
        raise BadSerfMessage("RelayHeader: port is out of range")
    return header, rest


def write_coordinate(position: Position) -> bytes:
    """Encode the payload of an ack: the sender's network coordinate."""
    return _PING_VERSION + gomsgpack.encode(position)


def read_coordinate(payload: bytes) -> Position:
    """
    Decode the payload of an ack.

    @raise BadSerfMessage: malformed, or another version.
    """
    if payload[:1] != _PING_VERSION:
        raise BadSerfMessage(f"unknown coordinate version {payload[0] if payload else 'nothing'}")
    try:
        return gomsgpack.decode(Position, payload[1:])
    except gomsgpack.BadMessage as error:
        raise BadSerfMessage(f"coordinate: {error}") from None


@cache
def _limits(record: type[Record]) -> list[tuple[str, int]]:
    return [(name, _LARGEST[name]) for name in record.__struct_fields__ if name in _LARGEST]


@cache
def _names(record: type[Record]) -> list[str]:
    """The fields that contain member names."""
    return [name for name in record.__struct_fields__ if name in ("node", "from_", "source_node")]
