"""
Writes the files that commands make.

A file, or a link to one, is replaced in one step. A pipe, a device or an open descriptor is never replaced: a command
writes into it with L{output_file}, or refuses it with L{replacement}.
"""

from __future__ import annotations

import errno
import os
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import UnsupportedOperation
from typing import BinaryIO, cast
lazy from shutil import copyfileobj
lazy from tempfile import TemporaryFile, gettempdir

from txconsul.cli.command_call import Call
from txconsul.system.files import sync
from txconsul.system.special_files import is_special, open_special

#: Seconds between the tries to replace a file on Windows: about two in all.
_REPLACE_PAUSES = (0.01, 0.05, 0.2, 0.5, 1.25)


@contextmanager
def output_file(call: Call, name: str) -> Iterator[BinaryIO]:
    """
    Like L{replacement}, but if the name is that of a pipe, a device or an open descriptor, copy the file there when
    the block has succeeded. The command's messages then go to standard error, so that they do not mix with the data.

    @raise OSError: it cannot be written.
    """
    if not is_special(name):
        with replacement(name) as file:
            yield file
        return
    call.print_only_to_stderr()
    with open(open_special(name), "wb") as target, _private_file(os.path.join(gettempdir(), "txconsul")) as file:
        yield file
        file.seek(0)
        copyfileobj(file, target)


@contextmanager
def replacement(name: str) -> Iterator[BinaryIO]:
    """
    Yield a new file that only its owner may read. It durably gets the name, in one step, if the block succeeds.
    Until then, its attribute C{name} is a path at which it can be verified.

    @raise OSError: it cannot be written, or what has the name must not be replaced.
    """
    check_replaceable(name)
    with _private_file(name) as file:
        yield file
        file.flush()
        sync(file.fileno())
        file.close()
        replace_file(file.name, name)
    _sync_name(name)


def write_new_file(name: str, content: bytes) -> None:
    """
    Durably write a new file that only its owner may read.

    @raise OSError: it cannot be written, or something has that name.
    """
    with open(name, "xb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
        file.write(content)
        file.flush()
        sync(file.fileno())
    _sync_name(name)


def _sync_name(name: str) -> None:
    try:
        sync_folder(os.path.dirname(name) or os.curdir)
    except OSError as error:
        if error.errno not in (errno.EACCES, errno.EINVAL):  # the folder may not be read, or cannot be synced
            raise


def check_replaceable(name: str) -> None:
    """
    Check that a new file may replace what has this name.

    @raise OSError: the name is that of a folder, a pipe, a device or an open descriptor.
    """
    if is_special(name) or (os.path.isdir(name) and not os.path.islink(name)):
        raise OSError("not a regular file")


@contextmanager
def _private_file(prefix: str) -> Iterator[BinaryIO]:
    """Yield a new file that only its owner may read. It is removed afterwards, unless the block has renamed it."""
    name = f"{prefix}.{os.urandom(4).hex()}.tmp"  # another run may use the same prefix
    try:
        with open(name, "x+b", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            yield file
    finally:
        with suppress(OSError):
            os.remove(name)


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


def sync_folder(path: str | bytes) -> None:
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
    return cast(BinaryIO, TemporaryFile())  # on Windows it is a wrapper with the same methods
