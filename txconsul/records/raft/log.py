"""
The entries of the Raft log, and the configurations in some of them.

Source: the log format of hashicorp/raft 1.7; docs/internals/wire/raft.md.
"""

from __future__ import annotations

from enum import IntEnum

from txconsul.records.base import Record, Time

#: Go's zero time: year 1, UTC.
NO_TIME = b"\x01" + bytes(12) + b"\xff\xff"


class EntryType(IntEnum):
    """The types of log entries; 2 and 3 are deprecated peer changes."""

    COMMAND = 0
    NOOP = 1
    BARRIER = 4
    CONFIGURATION = 5


class Entry(Record, frozen=True, gc=False):
    """
    One entry of the log.

    @ivar type: an L{EntryType}, as the stored int.
    @ivar data: for a command, its type byte and its msgpack body; for a configuration, its msgpack.
    @ivar appended_at: wall time at the leader, for information only.
    """

    index: int = 0
    term: int = 0
    type: int = 0
    data: bytes | None = None
    extensions: bytes | None = None
    appended_at: Time = NO_TIME


class Suffrage(IntEnum):
    """Whether a server has a vote."""

    VOTER = 0
    NONVOTER = 1
    STAGING = 2


class Server(Record, frozen=True):
    """One member of the Raft group: its id (the node's UUID) and its Raft address (C{host:port})."""

    suffrage: int = Suffrage.VOTER
    id: str = ""
    address: str = ""


class Configuration(Record, frozen=True):
    """The members of the Raft group, in the order in which they were added."""

    servers: tuple[Server, ...] = ()
