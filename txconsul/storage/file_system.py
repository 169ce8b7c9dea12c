"""
The operating system's file functions that the stores use, in one place, so that tests can make each of them fail.

Making data durable is explicit: L{Files.sync_data} or L{Files.sync} for a file's contents, L{Files.sync_directory} for
its name.
"""

from __future__ import annotations

import errno
import os
import typing
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import BinaryIO, runtime_checkable

from txconsul.errors import DiskFailed, DiskFull
from txconsul.system import files as system_files
from txconsul.system.owners import explain_denial
from txconsul.system.paths import is_directory

#: No space: on the device, in the user's quota, under the process's file size limit, or in its table of open files.
_NO_ROOM = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EMFILE, errno.ENFILE})


class FileDenied(DiskFailed):
    """This user may not use a file. A store cannot continue, but nothing is damaged, so nothing may be discarded."""

    text = "a file's permissions do not allow its use"


class MissingDirectory(OSError):
    """A directory is gone, and was not made again. As on a full disk, nothing was written, and a later try may work."""

    def __init__(self, directory: str, reason: str) -> None:
        super().__init__(errno.ENOENT, f"a directory is missing, and cannot be made: {reason}", directory)


@runtime_checkable
class HasNeededFiles(typing.Protocol):
    """A store whose files the agent watches while it runs."""

    def needed_files(self) -> Sequence[str]:
        """Return the paths of the files that the next start needs. The store never replaces one of them."""


class Files:
    """The operating system's files. All methods may raise L{OSError}."""

    def open(self, path: str, flags: int) -> int:
        """Open a file. New files are readable only by their owner."""
        return os.open(path, flags | os.O_CLOEXEC, 0o600)

    def close(self, descriptor: int) -> None:
        """Close a descriptor."""
        os.close(descriptor)

    def size(self, descriptor: int) -> int:
        """The size of a file in bytes."""
        return os.fstat(descriptor).st_size

    def read(self, descriptor: int, count: int, offset: int) -> bytes:
        """Read up to C{count} bytes."""
        return os.pread(descriptor, count, offset)

    def write(self, descriptor: int, data: bytes | memoryview, offset: int) -> int:
        """Write at an offset, and return the number of written bytes, which may be fewer."""
        return os.pwrite(descriptor, data, offset)

    def allocate(self, descriptor: int, count: int) -> None:
        """Extend a new file to C{count} zero bytes, and reserve the space if the file system supports it."""
        system_files.allocate(descriptor, count)

    def sync_data(self, descriptor: int) -> None:
        """Make the contents durable, and only the metadata needed to read them."""
        system_files.sync_data(descriptor)

    def sync(self, descriptor: int) -> None:
        """Make contents and metadata durable, but not the file's name."""
        system_files.sync(descriptor)

    def sync_directory(self, path: str) -> None:
        """Make the names in a directory durable."""
        with open_descriptor(self, path, os.O_RDONLY | os.O_DIRECTORY) as descriptor:
            system_files.sync(descriptor)

    def drop_cache(self, descriptor: int) -> None:
        """Ask the system to read a synced file from the disk again."""
        with system_files.uncached(descriptor):
            pass

    def rename(self, old: str, new: str) -> None:
        """Rename a file atomically."""
        os.rename(old, new)

    def unlink(self, path: str) -> None:
        """Delete a file."""
        os.unlink(path)

    def make_directory(self, path: str) -> None:
        """Create a directory that only its owner can use."""
        os.mkdir(path, 0o700)

    def check_file_system(self, directory: str) -> None:
        """Raise L{MissingDirectory} if a new directory must not be made at this path. Here, each path is allowed."""

    def keep_open(self, path: str) -> None:
        """Let L{open} find a file even if others delete it, until L{unlink}. Here, this does nothing."""

    def remove_directory(self, path: str) -> None:
        """Delete an empty directory."""
        os.rmdir(path)

    def list(self, path: str) -> list[str]:
        """The names in a directory, sorted."""
        return sorted(os.listdir(path))

    def is_directory(self, path: str) -> bool:
        """Whether the path is a directory."""
        return is_directory(path)

    def reader(self, path: str) -> BinaryIO:
        """Open a file for reading."""
        return open(path, "rb")


@contextmanager
def open_descriptor(files: Files, path: str, flags: int) -> Iterator[int]:
    """Open a file for the duration of a block, which gets the descriptor."""
    descriptor = files.open(path, flags)
    try:
        yield descriptor
    finally:
        files.close(descriptor)


def make_missing(files: Files, directory: str, on_made: Callable[[str], object] | None = None) -> None:
    """
    Make a directory and its parents if they are missing, as after a deletion under a running agent.

    @param on_made: gets each new directory, and syncs its name later. By default, that is done at once.
    @raise OSError: the disk is full or has failed; or L{MissingDirectory}.
    """
    if not directory or files.is_directory(directory):
        return
    parent = os.path.dirname(directory)
    make_missing(files, parent, on_made)
    try:
        files.make_directory(directory)
    except OSError as error:
        if not files.is_directory(directory):  # another thread may have made it
            if isinstance(error, MissingDirectory | FileExistsError) or error.errno in _NO_ROOM:
                raise
            raise MissingDirectory(directory, f"{error.strerror}. Create it for the agent's user") from None
    if on_made is None:
        files.sync_directory(parent)
    else:
        on_made(directory)


def write_all(files: Files, descriptor: int, data: bytes, offset: int) -> None:
    """
    Write all of C{data}, in several writes if necessary.

    @raise OSError: as the write.
    """
    written = files.write(descriptor, data, offset)
    while written < len(data):
        more = files.write(descriptor, memoryview(data)[written:], offset + written)
        if more <= 0:
            raise OSError(errno.EIO, "write returned 0 bytes")
        written += more


def write_file(files: Files, path: str, data: bytes) -> None:
    """
    Create a file, and make its content durable.

    @raise OSError: it exists already, or the disk failed.
    """
    with open_descriptor(files, path, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as descriptor:
        write_all(files, descriptor, data, 0)
        files.sync(descriptor)


def replace_file(files: Files, path: str, data: bytes) -> None:
    """
    Replace a file durably and atomically: readers see the old or the new one. Only its owner can read it.

    @raise OSError: the old file is unchanged, or the new one is complete.
    """
    new = path + ".new"
    with suppress(FileNotFoundError):  # another user may have created it with a wider mode
        files.unlink(new)
    write_file(files, new, data)
    files.rename(new, path)
    files.sync_directory(os.path.dirname(path) or ".")


def sync_found_bytes(files: Files, path: str, data: bytes, offset: int) -> None:
    """
    Make sure that bytes which were read from a file at startup are on the disk.

    A sync is not enough: after a failed sync, Linux keeps the pages readable but never writes them. So the same bytes
    are written to the same place, which changes nothing if they were durable. If a full disk refuses even that write,
    the bytes are compared with those on the disk.

    @raise DiskFailed: the bytes may not be durable.
    """
    with DiskErrors(path, is_lost=True), open_descriptor(files, path, os.O_RDWR) as descriptor:
        try:
            try:
                write_all(files, descriptor, data, offset)
            finally:
                files.sync_data(descriptor)
        except OSError as error:
            if error.errno not in _NO_ROOM:
                raise
            files.drop_cache(descriptor)
            if files.read(descriptor, len(data), offset) != data:
                raise


def sync_found_names(files: Files, directory: str) -> None:
    """
    Make the names durable that a start has found. The last process may have ended between a rename and its sync.

    @raise DiskFailed: the sync failed. A full disk is no error, since the server must start on it.
    """
    with suppress(DiskFull), DiskErrors(directory):
        files.sync_directory(directory)


def disk_error(error: OSError, path: str) -> DiskFull | DiskFailed:
    """Convert the error of a failed write: no space, or a disk that cannot be trusted."""
    if isinstance(error, MissingDirectory):
        return DiskFull(f"the write was refused, reads go on ({error.filename}: {error.strerror})")
    if error.errno in _NO_ROOM:
        lacks_descriptor = error.errno in (errno.EMFILE, errno.ENFILE)
        text = "no file descriptor is left: the write was refused, reads go on" if lacks_descriptor else DiskFull.text
        return DiskFull(f"{text} ({path}: {error.strerror})")
    return disk_failure(error, path)


def disk_failure(error: OSError, path: str) -> DiskFailed:
    """Convert an error after which a file cannot be used."""
    if isinstance(error, PermissionError):
        return FileDenied(explain_denial(error.filename or path))
    return DiskFailed(f"{DiskFailed.text}: {path}: {error.strerror or error}")


class DiskErrors:
    """A block in which each L{OSError} is converted as by L{disk_error}."""

    def __init__(self, path: str, *, is_lost: bool = False) -> None:
        """@param is_lost: after an error, the content of the file is unknown. So a full disk is a failure, too."""
        self._path = path
        self._is_lost = is_lost

    def __enter__(self) -> None:
        """Start the block."""

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        if isinstance(error, OSError):
            if self._is_lost:
                raise disk_failure(error, self._path) from None
            raise disk_error(error, self._path) from None
