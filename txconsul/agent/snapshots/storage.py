"""Where scheduled snapshots are stored: a directory, or a bucket (L{txconsul.agent.snapshots.bucket})."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Protocol

from txconsul.errors import TxconsulError
from txconsul.storage.file_system import Files, write_all
from txconsul.system.files import uncached


class StorageFailed(TxconsulError):
    """The storage cannot be used. The message has the reason."""


class Storage(Protocol):
    """
    Archives by their names. All methods block, so they run in a thread.

    They raise L{StorageFailed} or L{OSError}.

    @ivar location: its path or URL, for operators.
    """

    location: str

    def sizes(self) -> Mapping[str, int]:
        """The names of all files, and their sizes in bytes."""

    def put(self, name: str, pieces: Iterable[bytes]) -> None:
        """Store a new file durably."""

    def read(self, name: str) -> AbstractContextManager[str]:
        """Read a file back. The context has the path of a local file with its content."""

    def rename(self, old: str, new: str) -> None:
        """Rename a file. The new name appears at once, for the whole file."""

    def delete(self, name: str) -> None:
        """Delete a file. A storage with versions may keep its content; see L{purge}."""

    def purge(self, is_obsolete: Callable[[str], bool]) -> None:
        """Delete the remaining versions of deleted files. @param is_obsolete: selects these by their names."""


class Directory:
    """A directory. Files in it are readable only by their owner, since a snapshot has all tokens."""

    def __init__(self, path: str, files: Files | None = None) -> None:
        """@raise StorageFailed: there is no such directory, or it cannot be written."""
        self._path = self.location = os.path.abspath(path)
        self._files = files or Files()
        if not os.path.isdir(path):
            raise StorageFailed(f"{path} is no directory: it must exist before the agent starts")
        if not os.access(path, os.W_OK | os.X_OK):
            raise StorageFailed(f"{path}: this user may not write there")

    def sizes(self) -> Mapping[str, int]:
        """See L{Storage}."""
        with os.scandir(self._path) as entries:
            return {entry.name: entry.stat().st_size for entry in entries if entry.is_file()}

    def put(self, name: str, pieces: Iterable[bytes]) -> None:
        """See L{Storage}."""
        descriptor = self._files.open(self._path_of(name), os.O_WRONLY | os.O_CREAT | os.O_EXCL)
        try:
            with uncached(descriptor):
                size = 0
                for piece in pieces:
                    write_all(self._files, descriptor, piece, size)
                    size += len(piece)
                self._files.sync(descriptor)
        finally:
            self._files.close(descriptor)

    @contextmanager
    def read(self, name: str) -> Iterator[str]:
        """See L{Storage}."""
        yield self._path_of(name)

    def rename(self, old: str, new: str) -> None:
        """See L{Storage}."""
        self._files.rename(self._path_of(old), self._path_of(new))
        self._files.sync_directory(self._path)

    def delete(self, name: str) -> None:
        """See L{Storage}."""
        self._files.unlink(self._path_of(name))

    def purge(self, is_obsolete: Callable[[str], bool]) -> None:
        """See L{Storage}. A directory has no versions."""

    def _path_of(self, name: str) -> str:
        return os.path.join(self._path, name)
