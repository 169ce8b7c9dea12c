"""
Whether a path exists, without hiding errors.

The functions of C{os.path} and the methods of C{Path} return False after any error, so that data behind a closed
directory or on a failing disk counts as missing. These raise L{OSError} instead. They follow links.
"""

from __future__ import annotations

import os
import stat


def exists(path: str | os.PathLike[str]) -> bool:
    """Return whether anything has this path."""
    return _mode(path) is not None


def is_file(path: str | os.PathLike[str]) -> bool:
    """Return whether a regular file has this path."""
    return stat.S_ISREG(_mode(path) or 0)


def is_directory(path: str | os.PathLike[str]) -> bool:
    """Return whether a directory has this path."""
    return stat.S_ISDIR(_mode(path) or 0)


def _mode(path: str | os.PathLike[str]) -> int | None:
    try:
        return os.stat(path).st_mode
    except FileNotFoundError, NotADirectoryError, ValueError:  # no file can have a zero byte in its name
        return None
