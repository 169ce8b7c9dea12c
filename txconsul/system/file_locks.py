"""Shared and exclusive locks on files, which end with their process. No function waits."""

from __future__ import annotations

import os
import sys

if sys.platform == "win32":
    import msvcrt

    #: Windows has only exclusive locks here, of ranges. Each holder locks one of these bytes, and the last one all.
    _HOLDERS_MAX = 1024
    NO_FOLLOW = 0

    def _lock_range(file: int, start: int, size: int, mode: int) -> bool:
        os.lseek(file, start, os.SEEK_SET)
        try:
            msvcrt.locking(file, mode, size)
        except PermissionError:
            return False
        return True

    def lock_shared(file: int) -> bool:
        """@return: False if another process has the exclusive lock."""
        return any(_lock_range(file, start, 1, msvcrt.LK_NBLCK) for start in range(_HOLDERS_MAX))

    def make_exclusive(file: int) -> bool:
        """Give up the shared lock. @return: whether this process now has the exclusive one."""
        msvcrt.locking(file, msvcrt.LK_UNLCK, 1)  # the position is still that of the locked byte
        return _lock_range(file, 0, _HOLDERS_MAX, msvcrt.LK_NBLCK)

    def user_id() -> int:
        """The owner of the files that this process creates."""
        return 0  # as in the result of fstat. Each user has a temporary directory

else:
    NO_FOLLOW = getattr(os, "O_NOFOLLOW", 0)

    def _flock(file: int, mode: str) -> bool:
        try:
            import fcntl
        except ImportError:
            raise OSError("this Python has no locks for files") from None
        try:
            fcntl.flock(file, getattr(fcntl, mode) | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def lock_shared(file: int) -> bool:
        """@return: False if another process has the exclusive lock."""
        return _flock(file, "LOCK_SH")

    def make_exclusive(file: int) -> bool:
        """Give up the shared lock. @return: whether this process now has the exclusive one."""
        # Unlock first: of several holders that leave at the same time, one must find no other.
        _flock(file, "LOCK_UN")
        return _flock(file, "LOCK_EX")

    def user_id() -> int:
        """The owner of the files that this process creates."""
        return os.geteuid()
