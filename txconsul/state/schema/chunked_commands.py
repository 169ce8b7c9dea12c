"""
Commands in several entries: Consul's servers split a large command, and apply it with the last piece.

The extensions of each entry identify its command (go-raftchunking's C{ChunkInfo}, in protobuf). The pieces are part of
the state, because a snapshot may be written between them. Pieces of an older term are dropped when the first piece of a
newer one arrives: their proposer received an error.

Departure: after a restart, go-raftchunking does not know the term of pieces from a snapshot, and drops all of them with
the next one. Here each piece has its own term, so a restarted server does not lose a command.

Source: docs/internals/wire/raft.md, sections 2 and 3.1.
"""

from __future__ import annotations

from txconsul.errors import Corrupt, InvalidRequest
from txconsul.records.codec.gomsgpack import BadMessage, from_wire, to_wire
from txconsul.records.codec.varint import read_varint
from txconsul.records.command import IGNORABLE, Command
from txconsul.records.raft.chunk import ChunkInfo

#: The most pieces of one command. Consul's have 512 KiB each, and no request is that large.
CHUNKS_MAX = 1 << 14
#: The first bytes of the extensions that Consul's log store writes for its checks. Protobuf never starts like this.
_CHECKPOINT = (0xAFD1F9D60392A503).to_bytes(8, "little")

#: Protobuf's wire types.
_VARINT, _FIXED64, _BYTES, _FIXED32 = 0, 1, 2, 5


def is_checkpoint(data: bytes, extensions: bytes) -> bool:
    """Whether an entry is a checkpoint of Consul's log store, which changes nothing."""
    mark = Command.RAFT_LOG_VERIFIER_CHECKPOINT | IGNORABLE
    return len(data) == 2 and data[0] == mark and extensions.startswith(_CHECKPOINT)


def read_extensions(extensions: bytes) -> tuple[int, int, int]:
    """
    Decode the number of a command, the position of this piece, and the number of pieces.

    @raise InvalidRequest: invalid extensions.
    """
    values = {1: 0, 2: 0, 3: 0}
    position = 0
    while position < len(extensions):
        key, position = _read_varint(extensions, position)
        field_number, kind = key >> 3, key & 7
        if kind == _VARINT:
            value, position = _read_varint(extensions, position)
            if field_number in values:
                values[field_number] = value
        elif kind == _BYTES:
            size, position = _read_varint(extensions, position)
            position += size
        elif kind in (_FIXED64, _FIXED32):
            position += 8 if kind == _FIXED64 else 4
        else:
            raise InvalidRequest(f"error unmarshaling chunk info: wire type {kind}")
    if position != len(extensions):
        raise InvalidRequest("error unmarshaling chunk info: it is cut short")
    return values[1], values[2], values[3]


def _read_varint(data: bytes, position: int) -> tuple[int, int]:
    try:
        return read_varint(data, position)
    except ValueError as error:
        raise InvalidRequest(f"error unmarshaling chunk info: {error}") from None


class Chunks:
    """The pieces of incomplete commands."""

    def __init__(self) -> None:
        self._commands: dict[int, list[ChunkInfo | None]] = {}
        self._term = 0

    def add(self, term: int, data: bytes, extensions: bytes) -> bytes | None:
        """
        Add a piece.

        @return: the complete command after its last piece. The pieces are kept until L{drop}: if this program cannot
            apply the command, a newer release will, and a snapshot may contain the other pieces.
        @raise InvalidRequest: not a valid piece.
        """
        command_id, place, count = read_extensions(extensions)
        if not place < count <= CHUNKS_MAX:
            raise InvalidRequest(f"piece {place} of {count} of a command")
        if term != self._term:
            self._commands.clear()
            self._term = term
        pieces = self._commands.setdefault(command_id, [None] * count)
        if place >= len(pieces):
            raise InvalidRequest(f"piece {place} of a command of {len(pieces)}")
        pieces[place] = ChunkInfo(data=data, num_chunks=count, op_num=command_id, sequence_num=place, term=term)
        received = [piece.data for piece in pieces if piece is not None and piece.data]
        if len(received) < len(pieces):
            return None
        return b"".join(received)

    def drop(self, extensions: bytes) -> None:
        """Drop the pieces of a command that was applied."""
        del self._commands[read_extensions(extensions)[0]]

    # ---- snapshots ----

    def snapshot_record(self) -> dict[str, object]:
        """The record for a snapshot."""
        write = to_wire(ChunkInfo)
        return {
            "ChunkMap": {
                number: [None if piece is None else write(piece) for piece in pieces]
                for number, pieces in sorted(self._commands.items())
            }
        }

    def restore(self, value: object) -> None:
        """
        Restore the pieces from a snapshot's record.

        @raise Corrupt: invalid record.
        """
        read = from_wire(ChunkInfo)
        commands = value.get(b"ChunkMap") if type(value) is dict else None
        if type(commands) is not dict:
            raise BadMessage("the chunking state is no map")
        restored: dict[int, list[ChunkInfo | None]] = {}
        for number, pieces in commands.items():
            if type(number) is not int or type(pieces) is not list or not 0 < len(pieces) <= CHUNKS_MAX:
                raise Corrupt("the pieces of a command are no list")
            restored[number] = [None if piece is None else read(piece) for piece in pieces]
        self._commands = restored
        self._term = max(
            (piece.term for pieces in restored.values() for piece in pieces if piece is not None), default=0
        )
