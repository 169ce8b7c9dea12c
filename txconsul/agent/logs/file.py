"""
The log file of an agent, with rotation by size and by age.

Source: Consul's documentation of C{log_file}, C{log_rotate_bytes}, C{log_rotate_duration} and C{log_rotate_max_files}.
C{consul debug} and log collectors rely on the names of rotated files.
"""

from __future__ import annotations

import glob
import os
import stat
import time
from collections.abc import Callable
from contextlib import suppress
from threading import Lock

from txconsul.configuration.own_files import log_path
from txconsul.errors import TxconsulError
from txconsul.system.special_files import is_special

#: The default age for rotation, in seconds.
ROTATE_SECONDS = 24 * 3600.0
_NOT_OPEN = -1
#: The time in the name of a rotated file. With another number, as in C{consul-2.log}, it is another log.
_NANOSECONDS = "[0-9]" * 19


class CannotLog(TxconsulError):
    """The log file cannot be written. The message has its path and the reason."""


class LogFile:
    """
    The part of C{TextIO} that logging needs. It appends to an existing file. Its first write opens the file, since the
    disk may hang or fail when the agent starts.

    @ivar path: the file; rotated ones are named C{consul-NANOSECONDS.log}.
    @ivar awaits_reopening: whether a call of L{reopen} waits in a worker. The caller sets it.
    """

    def __init__(
        self,
        path: str,
        *,
        rotate_bytes: int = 0,
        rotate_seconds: float = 0.0,
        archives: int = 0,
        mode: int | None = None,
        setting: str = "log_file",
        now_ns: Callable[[], int] = time.time_ns,
    ) -> None:
        """
        @param rotate_bytes: rotate at this size; 0 for no limit.
        @param rotate_seconds: rotate at this age; 0 for a day.
        @param archives: the number of rotated files to keep; 0 keeps all, and a negative number none.
        @param mode: the permissions of the files; by default 0640 without those that the umask forbids.
        @param setting: the name of the setting, for errors.
        """
        self.path = log_path(path)
        self._rotate_bytes = rotate_bytes
        self._rotate_seconds = rotate_seconds or ROTATE_SECONDS
        self._archives = archives
        self._mode = mode
        self._now_ns = now_ns
        self._lock = Lock()  # one thread writes, another one may reopen
        self._setting = setting
        self._file = _NOT_OPEN
        self.awaits_reopening = False

    def open(self) -> None:
        """
        Open the file unless it is open, and remove the rotated files beyond the limit.

        @raise CannotLog: the file cannot be written.
        """
        if self._file != _NOT_OPEN:
            return
        try:
            self._remove_archives()
            self._open()
        except (OSError, ValueError) as error:
            raise CannotLog(f"{self._setting} {self.path}: {getattr(error, 'strerror', None) or error}") from error

    def _open(self) -> None:
        descriptor = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o640)
        try:
            status = os.fstat(descriptor)
            # C{/dev/stdout} may be a file, but it must not be renamed
            self._is_file = not is_special(self.path)
            if self._mode is not None and self._is_file and stat.S_IMODE(status.st_mode) != self._mode:
                os.fchmod(descriptor, self._mode)
        except OSError:  # the file may be another user's, or append-only
            os.close(descriptor)
            raise
        self._file = descriptor
        self._since = self._now_ns()
        self._written = status.st_size

    def write(self, text: str) -> None:
        """Write a line. See L{append}."""
        with self._lock:
            self.append(text.encode("utf-8", "backslashreplace"))

    def append(self, lines: bytes) -> None:
        """
        Write whole lines. Rotate the file first, if it is too large or too old.

        @raise OSError: the disk is full, for example, and none of the lines is in the file.
        @raise CannotLog: the file cannot be opened.
        """
        self.open()
        age = (self._now_ns() - self._since) / 1e9
        if self._is_file and ((0 < self._rotate_bytes <= self._written) or age >= self._rotate_seconds):
            self._rotate()
        bytes_written = 0
        try:
            while bytes_written < len(lines):
                bytes_written += os.write(self._file, lines[bytes_written:])
        except OSError:
            if bytes_written and self._is_file:
                os.ftruncate(self._file, os.fstat(self._file).st_size - bytes_written)
            raise
        self._written += bytes_written

    def flush(self) -> None:
        """Nothing: there is no buffer."""

    def reopen(self) -> None:
        """
        If the file was moved or deleted, as logrotate does, continue with a new file at the same path.

        @raise OSError: it cannot be opened, and the old file is still used.
        """
        self.awaits_reopening = False
        with self._lock:
            if self._file == _NOT_OPEN or not self._is_file:
                return
            with suppress(FileNotFoundError):
                if os.path.samestat(os.stat(self.path), os.fstat(self._file)):
                    return
            old_descriptor = self._file
            self._open()
            os.close(old_descriptor)

    def close(self) -> None:
        """Close the file, if it is open."""
        if self._file != _NOT_OPEN:
            os.close(self._file)

    def _rotate(self) -> None:
        stem, extension = os.path.splitext(self.path)
        old_descriptor = self._file
        try:
            os.rename(self.path, f"{stem}-{self._now_ns()}{extension or '.log'}")
            self._remove_archives()
        except OSError:  # the file was deleted, or the directory is read-only
            pass
        try:
            self._open()
        except OSError:  # the disk is full: continue with the old file
            return
        os.close(old_descriptor)
        self._written = 0  # also if it could not be renamed

    def _remove_archives(self) -> None:
        if not self._archives:
            return
        stem, extension = os.path.splitext(self.path)
        archives = sorted(glob.glob(f"{glob.escape(stem)}-{_NANOSECONDS}{glob.escape(extension or '.log')}"))
        for path in archives[: -self._archives] if self._archives > 0 else archives:
            os.remove(path)
