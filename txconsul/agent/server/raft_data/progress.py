"""
The file C{raft-progress}: whose Raft data a directory has, and how far it has come at least.

It is outside of C{raft/}, so that it also finds an older copy of that whole folder. It names only what Raft never takes
back. So it stays true after a crash, and after a release that does not write it has used the directory.
"""

from __future__ import annotations

from pathlib import Path
from zlib import crc32

import msgspec
from twisted.logger import Logger

from txconsul.errors import TxconsulError
from txconsul.interfaces import ILogStore
from txconsul.storage.directory import replace_text, sync_directory
from txconsul.storage.file_system import DiskErrors, Files
from txconsul.system.paths import exists

PROGRESS_NAME = "raft-progress"
#: The most bytes of a valid file.
_BYTES_MAX = 1 << 20

_log = Logger("txconsul.storage")


class RaftProgress(msgspec.Struct, frozen=True, kw_only=True):
    """
    The content of the file. With the defaults, it demands nothing.

    @ivar group: the IDs of the servers in the Raft group, and C{group_id} the ID of the group itself.
    @ivar term: a stored term, with its C{vote}.
    @ivar entry_index: an applied entry, with C{entry_term} and its L{entry_checksum}.
    """

    node_id: str = ""
    group: tuple[str, ...] = ()
    group_id: str = ""
    term: int = 0
    vote: str = ""
    entry_index: int = 0
    entry_term: int = 0
    entry_checksum: str = ""


def entry_checksum(log: ILogStore, index: int, term: int) -> str:
    """
    Return a checksum of an entry's data and time; empty if the log has no such entry, or cannot read it.

    Two clusters have entries with the same index and term, but hardly with the same checksum.
    """
    try:
        entry = log.entry(index)
    except KeyError, OSError, TxconsulError:
        return ""
    return f"{crc32(entry.data or b'', crc32(entry.appended_at)):08x}" if entry.term == term else ""


class ProgressFile:
    """The file of one data directory. All methods block, and may raise L{DiskFull} or L{DiskFailed}."""

    def __init__(self, data_directory: Path) -> None:
        self.path = data_directory / PROGRESS_NAME

    def read(self) -> RaftProgress:
        """Return the content; the defaults if the file is missing or damaged."""
        with DiskErrors(str(self.path), is_lost=True):
            if not exists(self.path):
                return RaftProgress()
            with self.path.open("rb") as file:
                line, _, checksum = file.read(_BYTES_MAX).partition(b"\n")
        if checksum == _checksum(line).encode():
            try:
                return msgspec.json.decode(line, type=RaftProgress)
            except ValueError, msgspec.MsgspecError:
                pass
        _log.warn("{path} is damaged, and is not used", path=str(self.path))
        return RaftProgress()

    def write(self, progress: RaftProgress, files: Files | None = None) -> None:
        """Replace the file durably: a line of JSON, and a line with its checksum."""
        line = msgspec.json.encode(progress)
        with DiskErrors(str(self.path)):
            replace_text(self.path, f"{line.decode()}\n{_checksum(line)}", files)

    def delete(self) -> None:
        """Delete the file durably."""
        with DiskErrors(str(self.path)):
            self.path.unlink(missing_ok=True)
            sync_directory(self.path.parent)


def _checksum(line: bytes) -> str:
    return f"{crc32(line):08x}\n"
