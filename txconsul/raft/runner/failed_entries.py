"""Names the log entries that could not be applied. Their content is left out, since it may have secrets."""

from __future__ import annotations

from contextlib import suppress

from txconsul.errors import TxconsulError
from txconsul.interfaces import ILogStore
from txconsul.records.command import IGNORABLE, Command
from txconsul.records.raft.log import Entry, EntryType
from txconsul.state.schema.chunked_commands import CHUNKS_MAX, read_extensions


def describe_entries(log: ILogStore, first: int, last: int) -> str:
    """Return the indexes and the commands of some entries, such as C{entry 7 (KVS)}."""
    names = ", ".join(dict.fromkeys(_command_name(log, index) for index in range(first, last + 1)))
    return f"entry {first} ({names})" if first == last else f"entries {first} to {last} ({names})"


def _command_name(log: ILogStore, index: int) -> str:
    with suppress(LookupError, ValueError, TxconsulError):
        entry: Entry = log.entry(index)
        if entry.type != EntryType.COMMAND:
            return EntryType(entry.type).name
        if entry.extensions:
            entry = _first_piece(log, entry)
        return Command((entry.data or b"")[0] & ~IGNORABLE).name
    return "unknown command"


def _first_piece(log: ILogStore, piece: Entry) -> Entry:
    """
    Find the first piece of a command in several entries. Only that one has the command's type.

    @raise KeyError: it is no longer in the log.
    """
    command_id = read_extensions(piece.extensions or b"")[0]
    for index in range(piece.index, piece.index - CHUNKS_MAX, -1):
        entry: Entry = log.entry(index)
        if entry.extensions and read_extensions(entry.extensions)[:2] == (command_id, 0):
            return entry
    raise KeyError(command_id)
