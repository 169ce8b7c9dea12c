"""Files that other users cannot reach, for programs and libraries that take secrets only from a file."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO

from txconsul.system import IS_LINUX

_MFD_CLOEXEC = 1


def unnamed_file() -> IO[bytes]:
    """Return an empty file without a name. On Linux, it is in memory."""
    if sys.platform == "linux" and hasattr(os, "memfd_create"):
        return open(os.memfd_create("txconsul"), "w+b")
    if not IS_LINUX:
        return TemporaryFile()
    import ctypes  # conda builds Python for an older C library, which lacked this function

    if (descriptor := ctypes.CDLL(None, use_errno=True).memfd_create(b"txconsul", _MFD_CLOEXEC)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return open(descriptor, "w+b")


@contextmanager
def private_file(content: bytes) -> Iterator[str]:
    """Yield the path of a file that ends with the block. On Linux it is in memory, elsewhere in a private directory."""
    if IS_LINUX and os.access("/proc/self/fd", os.X_OK):
        with unnamed_file() as file:
            file.write(content)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        with TemporaryDirectory() as directory:
            path = os.path.join(directory, "secret")
            with open(path, "wb") as file:
                file.write(content)
            yield path
