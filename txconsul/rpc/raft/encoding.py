"""Encode Raft messages between servers; see L{txconsul.rpc.raft.decoding}."""

from __future__ import annotations

from collections.abc import Mapping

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
from txconsul.records.raft.log import Entry, Suffrage
from txconsul.rpc.raft.decoding import RaftHeader, RaftRequestKind

#: Encoded batches of entries that are cached for the other followers.
_CACHED_BATCHES = 4


def _encode_signed(number: int) -> bytes:
    """Encode a Go int. Above 127, it uses msgpack's signed types, while the shortest form would be unsigned."""
    if -33 < number < 128:
        return gomsgpack.pack(number)
    for tag, size in ((b"\xd1", 2), (b"\xd2", 4)):
        if -(1 << (8 * size - 1)) <= number < 1 << (8 * size - 1):
            return tag + number.to_bytes(size, "big", signed=True)
    return b"\xd3" + number.to_bytes(8, "big", signed=True)


def _map(fields: dict[str, bytes]) -> bytes:
    """Encode a map whose values are encoded already. The keys are sorted here."""
    return bytes([0x80 | len(fields)]) + b"".join([gomsgpack.pack(key) + fields[key] for key in sorted(fields)])


def _header(header: RaftHeader) -> Mapping[str, bytes]:
    return {
        "Addr": gomsgpack.pack(header.address or None),
        "ID": gomsgpack.pack(header.id or None),
        "ProtocolVersion": _encode_signed(header.version),
        **({"Group": gomsgpack.pack(header.group)} if header.group else {}),
    }


class RequestEncoder:
    """Encodes the requests of one server. Entries for several followers are encoded once."""

    def __init__(self, header: RaftHeader) -> None:
        self._batches: list[tuple[Entry, Entry, bytes]] = []
        self.set_header(header)

    def set_header(self, header: RaftHeader) -> None:
        """Use this header for all later requests."""
        self._header = _header(header)
        pack = gomsgpack.pack
        # The kind of an append and the size of its map, without and with the key Committed.
        self._starts = [bytes([RaftRequestKind.APPEND_ENTRIES, 0x80 | len(self._header) + more]) for more in (6, 7)]
        group = pack("Group") + self._header["Group"] if header.group else b""
        self._before = pack("Addr") + self._header["Addr"]
        self._after = group + pack("ID") + self._header["ID"] + pack("Leader")
        self._middle = pack("ProtocolVersion") + self._header["ProtocolVersion"] + pack("Term")

    def encode(self, message: Message) -> bytes:
        """
        Encode a request. For a snapshot, the data follows separately.

        @raise TypeError: the message is a response.
        """
        pack = gomsgpack.pack
        match message:
            case AppendEntries():
                return self._encode_append(message)
            case RequestVote():
                request_kind, fields = (
                    RaftRequestKind.REQUEST_VOTE,
                    {
                        "Candidate": pack(message.candidate.encode()),
                        "LastLogIndex": pack(message.last_log_index),
                        "LastLogTerm": pack(message.last_log_term),
                        "LeadershipTransfer": pack(message.leadership_transfer),
                        "Term": pack(message.term),
                    },
                )
            case RequestPreVote():
                request_kind, fields = (
                    RaftRequestKind.REQUEST_PRE_VOTE,
                    {
                        "LastLogIndex": pack(message.last_log_index),
                        "LastLogTerm": pack(message.last_log_term),
                        "Term": pack(message.term),
                    },
                )
            case InstallSnapshot():
                servers = message.configuration.servers
                voters = [server.address for server in servers if server.suffrage == Suffrage.VOTER]
                request_kind, fields = (
                    RaftRequestKind.INSTALL_SNAPSHOT,
                    {
                        "Configuration": pack(gomsgpack.encode(message.configuration)),
                        "ConfigurationIndex": pack(message.configuration_index),
                        "LastLogIndex": pack(message.last_log_index),
                        "LastLogTerm": pack(message.last_log_term),
                        "Leader": pack(message.leader.encode()),
                        "Peers": pack(pack(voters)),
                        "Size": _encode_signed(message.size),
                        "SnapshotVersion": _encode_signed(1),
                        "Term": pack(message.term),
                    },
                )
            case TimeoutNow():
                request_kind, fields = RaftRequestKind.TIMEOUT_NOW, {"Term": pack(message.term)} if message.term else {}
            case _:
                raise TypeError(f"{type(message).__name__} is not a request")
        return bytes([request_kind]) + _map({**self._header, **fields})

    def _encode_append(self, message: AppendEntries) -> bytes:
        pack = gomsgpack.pack
        return b"".join(
            (
                self._starts[message.committed != 0],
                self._before,
                _COMMITTED + pack(message.committed) if message.committed else b"",
                _ENTRIES,
                b"\xc0" if message.is_heartbeat else self._encode_entries(message.entries),
                self._after,
                pack(message.leader.encode()),
                _LEADER_COMMIT_INDEX,
                pack(message.leader_commit_index),
                _PREV_LOG_ENTRY,
                pack(message.prev_log_entry),
                _PREV_LOG_TERM,
                pack(message.prev_log_term),
                self._middle,
                pack(message.term),
            )
        )

    def _encode_entries(self, entries: tuple[Entry, ...]) -> bytes:
        if not entries:
            return b"\x90"
        first, last = entries[0], entries[-1]
        for cached_first, cached_last, encoded in self._batches:
            # Entries of a leader are unique objects, and the entries between two of them never change.
            if cached_first is first and cached_last is last:
                return encoded
        write = gomsgpack.to_wire(Entry)
        encoded = gomsgpack.pack([write(entry) for entry in entries])
        self._batches.append((first, last, encoded))
        if len(self._batches) > _CACHED_BATCHES:
            del self._batches[0]
        return encoded


_COMMITTED = gomsgpack.pack("Committed")
_ENTRIES = gomsgpack.pack("Entries")
_LEADER_COMMIT_INDEX = gomsgpack.pack("LeaderCommitIndex")
_PREV_LOG_ENTRY = gomsgpack.pack("PrevLogEntry")
_PREV_LOG_TERM = gomsgpack.pack("PrevLogTerm")


def encode_reply(message: Message, header: RaftHeader, error: str = "") -> bytes:
    """
    Encode a response. For a L{TimeoutNow}, this is the response to it.

    @param header: identifies this server. hashicorp/raft leaves it out for snapshots and TimeoutNow: L{NOBODY}.
    @param error: the error text, if any.
    @raise TypeError: the message is not a response.
    """
    pack = gomsgpack.pack
    match message:
        case AppendEntriesReply():
            fields = {
                "LastLog": pack(message.last_log),
                "NoRetryBackoff": pack(message.no_retry_backoff),
                "Success": pack(message.success),
                "Term": pack(message.term),
            }
            if message.no_space:
                fields["NoSpace"] = pack(True)
        case VoteReply():
            fields = {"Granted": pack(message.granted), "Peers": b"\xc0", "Term": pack(message.term)}
        case PreVoteReply():
            fields = {"Granted": pack(message.granted), "Term": pack(message.term)}
        case InstallSnapshotReply():
            fields = {"Success": pack(message.success), "Term": pack(message.term)}
        case TimeoutNow():
            fields = {}
        case _:
            raise TypeError(f"{type(message).__name__} is not a response")
    return pack(error) + _map({**_header(header), **fields})


def encode_error(text: str) -> bytes:
    """Encode the response to a request that was refused unread."""
    return gomsgpack.pack(text) + b"\xc0"
