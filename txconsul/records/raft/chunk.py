"""
The pieces of incomplete commands, as a snapshot contains them.

Source: docs/internals/wire/raft.md, sections 2 and 3.1; go-raftchunking's records.
"""

from __future__ import annotations

from txconsul.records.base import Record, Uint


class ChunkInfo(Record, frozen=True, gc=False):
    """
    One piece.

    @ivar op_num: identifies its command.
    @ivar sequence_num: its position, from 0.
    @ivar num_chunks: the number of pieces.
    @ivar term: of its log entry.
    """

    data: bytes | None = None
    num_chunks: Uint = 0
    op_num: Uint = 0
    sequence_num: Uint = 0
    term: Uint = 0
