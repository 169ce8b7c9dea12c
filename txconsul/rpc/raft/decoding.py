"""
Decode Raft messages between servers, in the format of hashicorp/raft's network transport.

A connection carries requests in one direction, and their responses in the same order in the other. Messages have no
length prefix:

  - request: a byte for the type, a msgpack map, and after an InstallSnapshot the raw data of C{Size} bytes;
  - response: a msgpack string (an error, empty for success), then a msgpack map, or nil after some errors.

L{txconsul.rpc.raft.encoding} encodes them. Each message has a L{RaftHeader} that identifies its sender. Fields that a
L{txconsul.raft.messages} class marks as "not on the wire" are not transmitted; in a response, they are taken from the
request.

Four fields are additions, which Go servers ignore. The C{Term} of a TimeoutNow lets a server that was paused recognize
an old one. The C{Committed} of an AppendEntries is the leader's commit index; it is sent only to a follower that lacks
committed entries. C{NoSpace} in a response means that the follower refuses entries because its disk is full.
C{Group} in a request is the ID of the sender's Raft group.

Source: docs/internals/wire/raft.md, section 1.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import NamedTuple

import msgpack

from txconsul.errors import error_text
from txconsul.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    TimeoutNow,
    VoteReply,
)
from txconsul.records.codec import gomsgpack
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.raft.log import Configuration, Entry

#: The supported protocol version of hashicorp/raft, and the oldest accepted one.
PROTOCOL_VERSION = 3
PROTOCOL_VERSION_MIN = 2

#: Maximum size of a request. A leader sends up to 64 entries at once, and each may have the size of the largest
#: transaction (C{txn_max_req_len}): 512 KiB by default. This limit is four times that. Requests are buffered as they
#: arrive.
REQUEST_BYTES_MAX = 1 << 27
#: Maximum size of a response. It has a few numbers, two names and perhaps an error text.
RESPONSE_BYTES_MAX = 1 << 18
#: Maximum number of entries in a request: hashicorp/raft allows 1024. The memory for a list is allocated as soon as its
#: length is read.
ENTRIES_MAX = 1024
#: Maximum number of keys in a map; a request has a dozen.
KEYS_MAX = 256
#: Maximum size of the group's configuration in a request for a snapshot: some hundred bytes for each server.
CONFIGURATION_BYTES_MAX = 1 << 20
#: Maximum size of a received snapshot. It is written to the disk as it arrives.
SNAPSHOT_BYTES_MAX = 64 << 30


class RaftRequestKind(IntEnum):
    """The type byte of a request."""

    APPEND_ENTRIES = 0
    REQUEST_VOTE = 1
    INSTALL_SNAPSHOT = 2
    TIMEOUT_NOW = 3
    REQUEST_PRE_VOTE = 4


class BadRaft(BadMessage):
    """A server sent a message that violates the Raft protocol."""


class RaftHeader(NamedTuple):
    """
    The sender of a message.

    @ivar id: its server id; empty if the server is older than protocol 3.
    @ivar address: its advertised RPC address, C{host:port}.
    @ivar version: of hashicorp/raft's protocol.
    @ivar group: the ID of its Raft group; empty if it has none, and in responses.
    """

    id: str = ""
    address: str = ""
    version: int = PROTOCOL_VERSION
    group: str = ""


#: The empty header that hashicorp/raft sends in responses to snapshots and TimeoutNow.
NOBODY = RaftHeader(version=0)


class RaftRequest(NamedTuple):
    """
    A received request. The data of a snapshot follows in separate events.

    @ivar legacy: the C{SnapshotVersion} of an L{InstallSnapshot} if it is not 1; otherwise None.
    """

    message: Message
    header: RaftHeader
    legacy: int | None = None


class RaftResponse(NamedTuple):
    """
    A received response.

    @ivar error: the error text of the other server, or empty.
    @ivar body: the map, or None.
    """

    error: str
    body: dict[bytes, object] | None

    @property
    def header(self) -> RaftHeader:
        """
        Return the sender.

        @raise BadRaft: its fields are malformed.
        """
        return _read_header(self.body or {})

    @property
    def sender(self) -> str:
        """Return only the ID of the L{header}; empty if the response has none."""
        return _string_field(self.body or {}, b"ID")

    def reply(self, request: Message) -> Message | None:
        """
        Return the response to C{request}, with the fields that are not transmitted; None for the response to a
        L{TimeoutNow}.

        @raise BadRaft: the map does not match the request.
        """
        body = self.body
        if body is None:
            raise BadRaft(f"an empty response to {type(request).__name__}")
        term = _uint(body, b"Term")
        match request:
            case AppendEntries():
                return AppendEntriesReply(
                    term,
                    _flag(body, b"Success"),
                    _uint(body, b"LastLog"),
                    _flag(body, b"NoRetryBackoff"),
                    request.prev_log_entry + len(request.entries),
                    request.prev_log_entry,
                    request.round,
                    _flag(body, b"NoSpace"),
                )
            case RequestVote():
                return VoteReply(term, _flag(body, b"Granted"), request.round)
            case RequestPreVote():
                return PreVoteReply(term, _flag(body, b"Granted"), request.round)
            case InstallSnapshot():
                return InstallSnapshotReply(term, _flag(body, b"Success"), request.last_log_index, request.round)
        return None


def _uint(body: dict[bytes, object], key: bytes) -> int:
    value = body.get(key)
    if value is None:
        return 0
    if type(value) is not int or value < 0:
        raise BadRaft(f"{key.decode()} is not an unsigned number")
    return value


def _reader[T](zero: T, what: str) -> Callable[[dict[bytes, object], bytes], T]:
    """A function that reads a field with the type of C{zero}, which stands for a missing one."""
    kind = type(zero)

    def read(body: dict[bytes, object], key: bytes) -> T:
        value = body.get(key)
        if value is None:
            return zero
        if type(value) is not kind:
            raise BadRaft(f"{key.decode()} is not {what}")
        return value

    return read


_int = _reader(0, "a number")
_flag = _reader(False, "a boolean")
_raw = _reader(b"", "a string")


def _string_field(body: dict[bytes, object], key: bytes) -> str:
    return _raw(body, key).decode("utf-8", "backslashreplace")


def _read_header(body: dict[bytes, object]) -> RaftHeader:
    id, address, version = _string_field(body, b"ID"), _string_field(body, b"Addr"), _int(body, b"ProtocolVersion")
    return RaftHeader(id, address, version, _string_field(body, b"Group"))


_read_entry: Callable[[object], Entry] = gomsgpack.from_wire(Entry)


def _decode_entry(value: object) -> Entry:
    if type(value) is dict:
        stamp = value.get(b"AppendedAt")
        if type(stamp) is msgpack.Timestamp:
            value[b"AppendedAt"] = _go_time(stamp)
    entry = _read_entry(value)
    if entry.index < 0 or entry.term < 0:
        raise BadRaft("an entry's index or term is negative")
    return entry


#: Seconds between Go's year 1 and Unix's 1970.
_UNIX_TO_GO = 62135596800


def _go_time(stamp: msgpack.Timestamp) -> bytes:
    """Convert a time in msgpack's own type, which newer versions of hashicorp/raft use, to Go's 15 bytes (UTC)."""
    seconds: int = stamp.seconds + _UNIX_TO_GO
    if not -(1 << 63) <= seconds < 1 << 63:
        raise BadRaft("a time is out of range")
    nanoseconds: int = stamp.nanoseconds
    return b"\x01" + seconds.to_bytes(8, "big", signed=True) + nanoseconds.to_bytes(4, "big") + b"\xff\xff"


def _read_append(body: dict[bytes, object]) -> AppendEntries:
    entries = body.get(b"Entries")
    if entries is not None and type(entries) is not list:
        raise BadRaft("Entries is not a list")
    return AppendEntries(
        _uint(body, b"Term"),
        _leader(body, b"Leader"),
        _uint(body, b"PrevLogEntry"),
        _uint(body, b"PrevLogTerm"),
        _uint(body, b"LeaderCommitIndex"),
        tuple([_decode_entry(entry) for entry in entries or ()]),
        committed=_uint(body, b"Committed"),
    )


def _leader(body: dict[bytes, object], older: bytes) -> str:
    """Return the leader's address: from the header, or from the field of older servers."""
    return _string_field(body, b"Addr") or _string_field(body, older)


def _read_vote(body: dict[bytes, object]) -> RequestVote:
    return RequestVote(
        _uint(body, b"Term"),
        _leader(body, b"Candidate"),
        _uint(body, b"LastLogIndex"),
        _uint(body, b"LastLogTerm"),
        _flag(body, b"LeadershipTransfer"),
    )


def _read_pre_vote(body: dict[bytes, object]) -> RequestPreVote:
    return RequestPreVote(_uint(body, b"Term"), _uint(body, b"LastLogIndex"), _uint(body, b"LastLogTerm"))


def _read_snapshot(body: dict[bytes, object]) -> InstallSnapshot:
    configuration = _raw(body, b"Configuration")
    if len(configuration) > CONFIGURATION_BYTES_MAX:
        raise BadRaft(f"a configuration of more than {CONFIGURATION_BYTES_MAX} bytes")
    size = _uint(body, b"Size")
    if size > SNAPSHOT_BYTES_MAX:
        raise BadRaft(f"a snapshot of more than {SNAPSHOT_BYTES_MAX} bytes")
    return InstallSnapshot(
        _uint(body, b"Term"),
        _leader(body, b"Leader"),
        _uint(body, b"LastLogIndex"),
        _uint(body, b"LastLogTerm"),
        gomsgpack.decode(Configuration, configuration) if configuration else Configuration(),
        _uint(body, b"ConfigurationIndex"),
        size,
    )


_READERS: dict[int, Callable[[dict[bytes, object]], Message]] = {
    RaftRequestKind.APPEND_ENTRIES: _read_append,
    RaftRequestKind.REQUEST_VOTE: _read_vote,
    RaftRequestKind.INSTALL_SNAPSHOT: _read_snapshot,
    RaftRequestKind.TIMEOUT_NOW: lambda body: TimeoutNow(_uint(body, b"Term")),
    RaftRequestKind.REQUEST_PRE_VOTE: _read_pre_vote,
}


class _Containers:
    """Counts maps and lists. As a method of L{_Values}, it would be in a cycle that keeps the unpacker's buffer."""

    count = 0

    def add[T](self, value: T) -> T:
        """
        Count a complete map or list. A message has only the list of entries, which contain none. An empty one is one
        byte in the message, but sixty in memory.
        """
        self.count += 1
        if self.count > ENTRIES_MAX + 2:
            raise ValueError("too many lists and maps")
        return value


class _Values:
    """A stream of msgpack values, with raw bytes between them."""

    def __init__(self, bytes_max: int) -> None:
        self._containers = _Containers()
        self._unpacker = msgpack.Unpacker(
            raw=True,
            strict_map_key=False,
            max_buffer_size=bytes_max,
            max_array_len=ENTRIES_MAX,
            max_map_len=KEYS_MAX,
            object_hook=self._containers.add,
            list_hook=self._containers.add,
        )

    @property
    def position(self) -> int:
        """The number of bytes that were read."""
        position: int = self._unpacker.tell()
        return position

    def add(self, data: bytes) -> None:
        """Add received bytes. Raises L{BadRaft} if the message is too large."""
        try:
            self._unpacker.feed(data)
        except msgpack.BufferFull:
            raise BadRaft("a message is too large") from None

    def raw(self, size: int) -> bytes:
        """Return up to C{size} of the buffered bytes."""
        chunk: bytes = self._unpacker.read_bytes(size)
        return chunk

    def value(self) -> object:
        """
        Return the next value.

        @raise OutOfData: it is incomplete.
        @raise BadRaft: it is malformed.
        """
        try:
            value = self._unpacker.unpack()
            self._containers.count = 0
            return value
        except msgpack.OutOfData:
            raise
        except (ValueError, msgpack.UnpackException, TypeError, RecursionError, OverflowError) as error:
            raise BadRaft(f"malformed msgpack: {error_text(error)}") from None


class Requests:
    """
    Reads the requests of one connection.

    @ivar snapshot_left: the number of bytes of the current snapshot that are still missing.
    """

    def __init__(self) -> None:
        self._values = _Values(REQUEST_BYTES_MAX)
        self._type: int | None = None
        self.snapshot_left = 0
        #: The number of bytes that were added to the values, and of those that belong to returned requests.
        self._added = self._returned = 0

    @property
    def held(self) -> int:
        """The size of an incomplete request."""
        return self._added - self._returned

    def feed(self, data: bytes) -> Iterator[RaftRequest | bytes]:
        """
        Add received data. The result must be exhausted before the next call.

        @return: requests, each with a snapshot followed by its data, in pieces as they arrive.
        @raise BadRaft: the message is malformed. The rest of the stream cannot be read.
        """
        if not data:
            return
        if self.snapshot_left >= len(data):  # snapshot data is never buffered
            self.snapshot_left -= len(data)
            yield data
            return
        if self.snapshot_left:
            piece, data = data[: self.snapshot_left], data[self.snapshot_left :]
            self.snapshot_left = 0
            yield piece
        self._values.add(data)
        self._added += len(data)
        while True:
            item: RaftRequest | bytes | None
            if self.snapshot_left:
                item = self._values.raw(self.snapshot_left)
                self.snapshot_left -= len(item)
            else:
                item = self._next_request()
            if not item:
                return
            self._returned = self._values.position
            yield item

    def _next_request(self) -> RaftRequest | None:
        if self._type is None:
            byte = self._values.raw(1)
            if not byte:
                return None
            if byte[0] not in _READERS:
                raise BadRaft(f"unknown rpc type {byte[0]}")
            self._type = byte[0]
        try:
            body = self._values.value()
        except msgpack.OutOfData:
            return None
        request_kind, self._type = self._type, None
        if type(body) is not dict:
            raise BadRaft("a request is not a map")
        try:
            message = _READERS[request_kind](body)
            header = _read_header(body)
            unsupported_version = None
            if isinstance(message, InstallSnapshot):
                self.snapshot_left = message.size
                version = _int(body, b"SnapshotVersion")
                unsupported_version = None if version == 1 else version
        except BadRaft:
            raise
        except BadMessage as error:
            raise BadRaft(str(error)) from None
        return RaftRequest(message, header, unsupported_version)


class Responses:
    """Reads the responses of one connection."""

    def __init__(self) -> None:
        self._values = _Values(RESPONSE_BYTES_MAX)
        self._error: str | None = None

    def feed(self, data: bytes) -> Iterator[RaftResponse]:
        """
        Add received data. The result must be exhausted before the next call.

        @raise BadRaft: the message is malformed. The rest of the stream cannot be read.
        """
        self._values.add(data)
        while True:
            try:
                value = self._values.value()
            except msgpack.OutOfData:
                return
            if self._error is None:
                if type(value) is not bytes:
                    raise BadRaft("a response does not start with a string")
                self._error = value.decode("utf-8", "backslashreplace")
                continue
            if value is not None and type(value) is not dict:
                raise BadRaft("a response is not a map")
            error, self._error = self._error, None
            yield RaftResponse(error, value)
