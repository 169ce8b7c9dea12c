"""
Durable writes, bounded reads, reserved space, and the cache of files.

Source: fsync(2) and fcntl(2) of Linux and of macOS.
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import IO

if sys.platform != "win32":
    import fcntl

#: The file system lacks a function. Other errors mean that the function has failed.
_UNSUPPORTED = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL, errno.ENOTTY})
#: The largest text file that a command reads, as for an agent's configuration. Agents accept at most half of it.
TEXT_BYTES_MAX = 16 << 20
#: Bytes to read at once. Python allocates as many as it is asked for, before it reads.
_PIECE_BYTES = 1 << 16


def read_whole(file: IO[bytes], bytes_max: int = TEXT_BYTES_MAX) -> bytes:
    """
    Read a buffered file or pipe to its end.

    @raise OSError: that fails, or it has more than C{bytes_max} bytes. The rest is then not read.
    """
    data = bytearray()
    while True:
        data += (piece := file.read(_PIECE_BYTES))
        if len(data) > bytes_max:
            raise OSError(f"it has more than {bytes_max} bytes")
        if len(piece) < _PIECE_BYTES:  # at a terminal, a further read would wait for a second Ctrl-D
            return bytes(data)


def sync(descriptor: int) -> None:
    """Make the contents and metadata of a file durable, or the names in a directory."""
    if not _flush_drive(descriptor):
        os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Make the contents of a file durable, and at least the metadata needed to read them."""
    if sys.platform == "linux" and hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        sync(descriptor)


def _flush_drive(descriptor: int) -> bool:
    """
    The fsync of macOS leaves data in the drive's cache, where a power failure loses it. C{F_FULLFSYNC} does not.

    @return: False if the system or the file system does not have it.
    """
    try:
        return _control(descriptor, "F_FULLFSYNC")
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise  # an fsync could now succeed, although the data is lost
        return False


def _control(descriptor: int, command: str, argument: int = 0) -> bool:
    """Call fcntl(2), and return whether the system has this command."""
    if sys.platform != "win32" and hasattr(fcntl, command):
        fcntl.fcntl(descriptor, getattr(fcntl, command), argument)
        return True
    return False


def allocate(descriptor: int, count: int) -> None:
    """Extend a new file to C{count} zero bytes, and reserve the space if that is possible."""
    if sys.platform == "linux" and hasattr(os, "posix_fallocate"):
        try:
            os.posix_fallocate(descriptor, 0, count)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    os.ftruncate(descriptor, count)


@contextmanager
def uncached(descriptor: int) -> Iterator[None]:
    """Ask the system not to cache what the block writes and syncs, so that it is read back from the disk."""
    with suppress(OSError):
        _control(descriptor, "F_NOCACHE", 1)
    yield
    if sys.platform == "linux" and hasattr(os, "posix_fadvise"):
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
