"""
Tells the processes that share one instance of a service which of them is the last.

Each holds a shared lock on the same file. The system releases the lock of a process that is killed, so no worker has to
clean up for another. The agent cannot do this: it has no compare-and-set for its registrations.
"""

from __future__ import annotations

import os
import sys
import weakref
from contextlib import suppress
lazy import hashlib
lazy import tempfile

from txconsul.system.file_locks import NO_FOLLOW, lock_shared, make_exclusive, user_id


class WorkerLock:
    """One worker's share of an instance. No method waits for another process."""

    def __init__(self, key: str) -> None:
        """@param key: the same for all workers of the instance."""
        self._key = key
        self._path = ""
        self._file: int | None = None
        self._is_last = False
        _locks.add(self)

    def join(self) -> bool:
        """
        Count as a worker. Call it from time to time, since programs remove old temporary files.

        @return: False while the last worker deregisters the instance; try again then.
        @raise OSError: the file cannot be used.
        """
        if not self._is_current():
            self.close()
            digest = hashlib.sha256(self._key.encode()).hexdigest()[:32]
            self._path = os.path.join(tempfile.gettempdir(), f"txconsul-{user_id()}-{digest}.lock")
            self._file = os.open(self._path, os.O_RDWR | os.O_CREAT | NO_FOLLOW, 0o600)
            try:
                if os.fstat(self._file).st_uid != user_id():
                    raise PermissionError(f"{self._path} belongs to another user")
                is_locked = lock_shared(self._file) and self._is_current()
            except OSError:
                self.close()
                raise
            if not is_locked:
                self.close()
                return False
        os.utime(self._path)
        return True

    def leave(self) -> bool:
        """
        Stop counting as a worker.

        @return: whether no other worker is known. Then none can join until L{close}.
        """
        if self._file is None:
            return True
        self._is_last = make_exclusive(self._file)
        return self._is_last

    def close(self) -> None:
        """Release the lock. The last worker removes the file."""
        if self._is_last and self._is_current():
            with suppress(OSError):  # Windows does not remove an open file
                os.unlink(self._path)
        file, self._file, self._is_last = self._file, None, False
        if file is not None:
            os.close(file)

    def _is_current(self) -> bool:
        """Whether the open file is the one that other workers find."""
        try:
            return self._file is not None and os.path.samestat(os.fstat(self._file), os.stat(self._path))
        except OSError:
            return False


_locks: weakref.WeakSet[WorkerLock] = weakref.WeakSet()


def _close_in_child() -> None:
    """The child of a fork is no worker. With its copy of the file, a killed parent would still count."""
    for lock in list(_locks):
        lock._is_last = False
        lock.close()


if sys.platform != "win32" and hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)
