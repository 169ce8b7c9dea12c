"""File operations of commands that differ between systems."""

from __future__ import annotations

import os
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import UnsupportedOperation
from typing import BinaryIO, TextIO, cast

from txconsul.system.files import sync

#: Seconds between the tries to replace a file on Windows: about two in all.
_REPLACE_PAUSES = (0.01, 0.05, 0.2, 0.5, 1.25)


def replace_file(old: str | bytes, new: str | bytes) -> None:
    """
    Rename a closed file in one step, also if the new name exists.

    @raise OSError: that fails. Windows refuses while another program, such as a virus scanner, has one of the files
        open; so there it is tried for two seconds.
    """
    for seconds in _REPLACE_PAUSES if sys.platform == "win32" else ():
        try:
            return os.replace(old, new)
        except PermissionError:
            time.sleep(seconds)
    return os.replace(old, new)


@contextmanager
def secret_file(name: str) -> Iterator[TextIO]:
    """
    Yield a new file that only its owner may read. It gets the name in one step, and only if the block succeeds.

    @raise OSError: it cannot be written.
    """
    temporary = os.fsencode(f"{name}.{os.urandom(4).hex()}.tmp")  # another run may write the same name
    try:
        with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as file:
            yield file
        replace_file(temporary, os.fsencode(name))
    finally:
        with suppress(OSError):
            os.remove(temporary)


def sync_folder(path: bytes) -> None:
    """Write a folder's names to the disk. Windows cannot open a folder for that."""
    if sys.platform != "win32":
        folder = os.open(path, os.O_RDONLY)
        try:
            sync(folder)
        finally:
            os.close(folder)


def is_seekable(file: BinaryIO) -> bool:
    """Whether a file can be read again. On Windows a pipe claims that, too."""
    try:
        return file.seekable() and stat.S_ISREG(os.fstat(file.fileno()).st_mode)
    except UnsupportedOperation:  # it is in memory
        return True


def temporary_file() -> BinaryIO:
    """A file that is deleted when it is closed."""
    from tempfile import TemporaryFile

    return cast(BinaryIO, TemporaryFile())  # on Windows it is a wrapper with the same methods
