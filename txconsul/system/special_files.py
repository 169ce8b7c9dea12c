"""
Paths that must not be replaced, renamed or removed: pipes, devices, sockets and open descriptors, and links to them.

Source: proc(5) of Linux, and fd(4) of macOS.
"""

from __future__ import annotations

import os
import re
import stat
import sys

#: The path of an open descriptor, after the links in its folder's path are resolved.
_DESCRIPTOR = r"(?:/dev|/proc/(?P<process>\d+)(?:/task/\d+)?)/fd/(?P<number>\d{1,9})"
#: The system follows no longer chain of links.
_LINKS_MAX = 40


def is_special(path: str) -> bool:
    """Return whether a path leads to an open descriptor, or to something that is neither a file nor a folder."""
    if _find_descriptor(path):
        return True
    try:
        mode = os.stat(path).st_mode
    except OSError:
        return False
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


def open_special(path: str) -> int:
    """
    Open a pipe, a character device or a descriptor for writing, and return a new descriptor. A named pipe makes this
    wait for its reader.

    @raise OSError: that fails, or is unsafe. Another user may have put a pipe or link there to get the data.
    """
    if sys.platform != "win32" and os.lstat(path).st_uid not in (0, os.geteuid()):
        raise OSError("it is not a regular file, and belongs to another user")
    if stat.S_ISBLK(os.stat(path).st_mode):
        raise OSError("it is a block device")
    found = _find_descriptor(path)
    if found and found["process"] in (None, str(os.getpid())):
        return os.dup(int(found["number"]))  # opening it again would lose its position, and fail for a socket
    return os.open(path, os.O_WRONLY | os.O_APPEND)


def _find_descriptor(path: str) -> re.Match[str] | None:
    """Follow links one by one until the path is that of a descriptor, which may itself lead to a regular file."""
    for _ in range(_LINKS_MAX):
        folder = os.path.realpath(os.path.dirname(path))
        path = os.path.join(folder, os.path.basename(path))
        if found := re.fullmatch(_DESCRIPTOR, path):
            return found
        if not os.path.islink(path):
            break
        path = os.path.join(folder, os.readlink(path))
    return None
