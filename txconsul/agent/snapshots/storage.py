"""Where scheduled snapshots are stored: a directory, or a bucket (L{txconsul.agent.snapshots.bucket})."""

from __future__ import annotations

import os
import typing
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from typing import BinaryIO

from txconsul.errors import TxconsulError
from txconsul.storage.file_system import Files, write_all
from txconsul.system.files import uncached
from txconsul.system.paths import is_directory


class StorageFailed(TxconsulError):
    """The storage cannot be used. The message has the reason."""


class Storage(typing.Protocol):
    """
    Archives by their names. All methods block, so they run in a thread.

    They raise L{StorageFailed} or L{OSError}.

    @ivar location: its path or URL, for operators.
    @ivar scratch: the directory for the temporary files of a trial restore; None for the system's.
    @ivar renames_by_copy: whether L{rename} copies the file, and so may fail although the file is good.
    """

    location: str
    scratch: str | None
    renames_by_copy: bool

    def check(self) -> None:
        """Raise L{StorageFailed} if a local directory that this storage needs cannot be written."""

    def sizes(self) -> Mapping[str, int]:
        """The names of all files, and their sizes in bytes."""

    def put(self, name: str, pieces: Iterable[bytes]) -> None:
        """Store a new file durably."""

    def read(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Read a file back. The context has an open local file with its content. A copy has no name on the disk."""

    def rename(self, old: str, new: str) -> None:
        """Rename a file. The new name appears at once, for the whole file."""

    def delete(self, name: str) -> None:
        """Delete a file. A storage with versions may keep its content; see L{purge}."""

    def purge(self, is_obsolete: Callable[[str], bool]) -> None:
        """Delete the remaining versions of deleted files. @param is_obsolete: selects these by their names."""


def check_directory(path: str) -> None:
    """Raise L{StorageFailed} unless this is a directory that the agent can write to."""
    try:
        if not is_directory(path):
            raise StorageFailed(f"{path} is no directory, and the agent does not create it")
    except OSError as error:
        raise StorageFailed(f"{path} cannot be reached: {error.strerror}") from None
    if not os.access(path, os.W_OK | os.X_OK):
        raise StorageFailed(f"{path} is read-only, or this user may not write there")


class Directory:
    """A directory. Files in it are readable only by their owner, since a snapshot has all tokens."""

    renames_by_copy = False

    def __init__(self, path: str, files: Files | None = None) -> None:
        """Name the directory without accessing it, since its disk may hang."""
        self._path = self.location = os.path.abspath(path)
        self.scratch: str | None = self._path
        self._files = files or Files()

    def check(self) -> None:
        """See L{Storage}."""
        check_directory(self._path)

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

    def read(self, name: str) -> BinaryIO:
        """See L{Storage}."""
        return open(self._path_of(name), "rb")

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
