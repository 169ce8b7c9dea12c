"""
Recognizes other data at the path of a running agent's data directory, as when its disk is mounted after its start.

Such a directory is no copy of the agent's own, and may have the only real data. So nothing is written into it.
"""

from __future__ import annotations

import os
from contextlib import suppress
from threading import Lock

from twisted.logger import Logger

from txconsul.errors import TxconsulError
from txconsul.remedies.data_directory import use_late_disk
from txconsul.storage.directory import DataDirectory, DirectoryRefused, OpenDirectory, load_node_id
from txconsul.storage.file_system import Files
from txconsul.storage.group_id import GROUP_ID_NAME, decode_group_id, read_group_id
from txconsul.storage.named_files import FilesInDirectory

_WARNING = (
    "This agent runs without its disk: {path} has other data than at its start, as when a disk is mounted late"
    " ({reason}). Nothing is written there. The next start uses that data, which lacks all writes since this one."
    f" {use_late_disk()}"
)

_log = Logger("txconsul.storage")


class ForeignDirectory:
    """Compares the IDs at the path of a data directory with the agent's own. The methods block, in any thread."""

    def __init__(self, directory: DataDirectory) -> None:
        """Note which directories are the agent's own. Nothing counts as foreign before L{start}."""
        self._directory = directory
        self._own = self._inodes()
        self._node_id = self._stored_id = self._group_id = ""
        #: What was last proved to be foreign, and why. It stays so when the server later learns the same group ID.
        self._proved: tuple[object, str] = (None, "")
        self._lock = Lock()

    def refuse_if_replaced(self) -> None:
        """Raise L{DirectoryRefused} if the path leads to another directory than the one that the start has opened."""
        if self._inodes() != self._own:
            raise DirectoryRefused(
                f"data directory {self._directory.path}: it was replaced or mounted during the start. Start again"
            )

    def start(self, node_id: str, stored_id: str | None = None) -> None:
        """
        Note the agent's IDs, after its start has checked and repaired the files.

        @param stored_id: the one in C{node-id}, which a copy of the directory has even if another one is configured.
        """
        self._stored_id = stored_id or node_id
        self._node_id, self._group_id = node_id, read_group_id(self._directory.raft)

    def set_group_id(self, id: str) -> None:
        """Note the ID that the server has learned. A directory that has an ID before that is foreign."""
        self.reason()
        self._group_id = id

    def reason(self) -> str:
        """Return why the directory at the path is foreign; empty if it is the agent's own, or may be a copy of it."""
        inodes = self._inodes()
        if inodes == self._own or not self._node_id:
            return ""
        node_id, group_id = self._node_id, read_group_id(self._directory.raft)
        if inodes[0] != self._own[0]:  # otherwise only raft/ was replaced
            with suppress(TxconsulError):  # a damaged file proves nothing
                node_id = load_node_id(self._directory.node_id, is_quiet=True) or node_id
        identity = inodes, node_id, group_id
        with self._lock:
            if identity != self._proved[0]:
                if not (reason := self._difference(node_id, group_id)):
                    return ""
                self._proved = identity, reason
                _log.warn(_WARNING, path=str(self._directory.path), reason=reason)
            return self._proved[1]

    def _difference(self, node_id: str, group_id: str) -> str:
        if node_id not in (self._node_id, self._stored_id):
            return f"its node ID is {node_id}, not {self._node_id}"
        if group_id not in ("", self._group_id):
            return f"its Raft group is {group_id}, and this server's is {self._group_id or 'not known yet'}"
        return ""

    def _inodes(self) -> list[tuple[int, int] | None]:
        """Return device and inode of the data directory and of C{raft/}, as the paths lead to them now."""
        inodes: list[tuple[int, int] | None] = [None, None]
        with suppress(OSError):
            for position, path in enumerate((self._directory.path, self._directory.raft)):
                status = os.stat(path)
                inodes[position] = status.st_dev, status.st_ino
        return inodes


class AgentDirectory(OpenDirectory):
    """The files of the data directory. Unlike those of C{raft/}, they stay at the path unless that is foreign."""

    def _moved(self, path: str) -> str:
        return super()._moved(path) if not self._is_in_place() and self._is_foreign() else ""


class RaftFiles(FilesInDirectory):
    """The small files in C{raft/}. A new ID of the group is reported to a L{ForeignDirectory}."""

    def __init__(self, directory: str, files: Files, foreign: ForeignDirectory) -> None:
        super().__init__(directory, files)
        self._foreign = foreign

    def write(self, name: str, data: bytes, *, is_public: bool = False) -> None:
        if name == GROUP_ID_NAME:
            self._foreign.set_group_id(decode_group_id(data))
        super().write(name, data, is_public=is_public)
