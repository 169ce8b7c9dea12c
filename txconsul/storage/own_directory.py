"""
Keeps an agent working when its data directory is deleted, moved or unmounted, so that its state can still be saved.

A deleted directory is made again when a new file needs it, but only on the file system where it was. C{raft/vote} is
never made again. So every release refuses to start with the part of the log that such a directory has.
"""

from __future__ import annotations

import os
from contextlib import suppress
from threading import Lock
from typing import BinaryIO

from txconsul.storage.file_system import Files, MissingDirectory, open_descriptor

#: The most files that L{OpenDirectory.keep_open} keeps: the vote, and about 1 GiB of log.
KEPT_OPEN_MAX = 64
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY


class OwnDirectory(Files):
    """The files of a directory. It, its parents and its subdirectories are never made on another file system."""

    def __init__(self, path: str) -> None:
        """Note the file system of an existing directory. This may raise L{OSError}."""
        self._path = os.path.abspath(path)
        self._status = os.stat(path)

    def check_file_system(self, directory: str) -> None:
        """See L{Files.check_file_system}."""
        parent = os.path.dirname(os.path.abspath(directory))
        is_deeper = parent.startswith(self._path + os.sep)  # such a parent may be a mount point of its own
        if not is_deeper and os.stat(os.path.dirname(os.path.realpath(directory))).st_dev != self._status.st_dev:
            raise MissingDirectory(directory, "it would be on another file system than before")

    def make_directory(self, path: str) -> None:
        """Create a directory, or the deleted target of a symbolic link."""
        self.check_file_system(path)
        super().make_directory(os.path.realpath(path) if os.path.islink(path) else path)


class OpenDirectory(OwnDirectory):
    """
    The files of a directory that is held open. If it is moved or unmounted, all changes go to it where it is now, so it
    stays complete. Paths must be absolute. Several threads may use it.
    """

    def __init__(self, path: str) -> None:
        """Open an existing directory. This may raise L{OSError}."""
        super().__init__(path)
        self._descriptor = os.open(path, _DIRECTORY | os.O_CLOEXEC)
        self._kept: dict[str, int] = {}
        self._lock = Lock()

    def release(self) -> None:
        """Close the directory and the kept files, when no thread uses them any more. A second call has no effect."""
        while self._kept:
            os.close(self._kept.popitem()[1])
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def _moved(self, path: str) -> str:
        """Return a path relative to the open directory if that is elsewhere now; empty if the path itself is right."""
        if self._descriptor < 0 or not (os.path.abspath(path) + os.sep).startswith(self._path + os.sep):
            return ""
        with suppress(OSError):
            if os.path.samestat(os.stat(self._path), self._status):
                return ""
        with suppress(FileNotFoundError):
            if self._list_moved(os.curdir):  # a deleted directory is empty
                return os.path.relpath(path, self._path)
        return ""

    def _list_moved(self, name: str) -> list[str]:
        descriptor = os.open(name, _DIRECTORY | os.O_CLOEXEC, dir_fd=self._descriptor)
        try:
            return sorted(os.listdir(descriptor))
        finally:
            os.close(descriptor)

    def keep_open(self, path: str) -> None:
        """See L{Files.keep_open}."""
        if path not in self._kept and len(self._kept) < KEPT_OPEN_MAX:
            with suppress(OSError):  # the file works without it, as long as nobody deletes it
                self._kept[path] = self.open(path, os.O_RDWR)

    def open(self, path: str, flags: int) -> int:
        try:
            if name := self._moved(path):
                return os.open(name, flags | os.O_CLOEXEC, 0o600, dir_fd=self._descriptor)
            return super().open(path, flags)
        except FileNotFoundError:
            with self._lock:
                if path not in self._kept:
                    raise
                return os.dup(self._kept[path])

    def reader(self, path: str) -> BinaryIO:
        return open(self.open(path, os.O_RDONLY), "rb") if self._moved(path) else super().reader(path)

    def unlink(self, path: str) -> None:
        with self._lock:
            kept = self._kept.pop(path, None)
        if kept is not None:
            os.close(kept)
        if name := self._moved(path):
            os.unlink(name, dir_fd=self._descriptor)
        else:
            super().unlink(path)

    def rename(self, old: str, new: str) -> None:
        if name := self._moved(old):
            os.rename(name, os.path.relpath(new, self._path), src_dir_fd=self._descriptor, dst_dir_fd=self._descriptor)
        else:
            super().rename(old, new)

    def make_directory(self, path: str) -> None:
        if name := self._moved(path):
            os.mkdir(name, 0o700, dir_fd=self._descriptor)
        else:
            super().make_directory(path)

    def remove_directory(self, path: str) -> None:
        if name := self._moved(path):
            os.rmdir(name, dir_fd=self._descriptor)
        else:
            super().remove_directory(path)

    def sync_directory(self, path: str) -> None:
        with suppress(FileNotFoundError):  # a deleted directory has no names to sync
            super().sync_directory(path)

    def list(self, path: str) -> list[str]:
        return self._list_moved(name) if (name := self._moved(path)) else super().list(path)

    def is_directory(self, path: str) -> bool:
        with suppress(OSError):
            if not self._moved(path):
                return super().is_directory(path)
            with open_descriptor(self, path, _DIRECTORY):
                return True
        return False
