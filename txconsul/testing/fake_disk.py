"""
An in-memory disk with faults, which loses unsynced data in a crash.

As in Linux, unsynced data stays readable when a process is killed. After a failed sync it stays readable too, but no
later sync writes it.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from copy import deepcopy
from io import BytesIO
from random import Random
from typing import BinaryIO

from txconsul.storage.file_system import Files


class Crashed(BaseException):
    """The machine has stopped, and no more code of the program runs."""


class FileBytes:
    """The content of a file: as the kernel shows it, as it is on the disk, and the writes between the two."""

    def __init__(self, durable: bytes = b"") -> None:
        self.durable = bytearray(durable)
        self.shown = bytearray(durable)
        self.writes: list[tuple[int, bytes]] = []

    def put(self, data: bytes, offset: int) -> None:
        """Write, without a sync."""
        _put(self.shown, data, offset)
        self.writes.append((offset, bytes(data)))

    def sync(self) -> None:
        """Make the writes since the last sync durable, whether that one failed or not."""
        for offset, written in self.writes:
            _put(self.durable, written, offset)
        self.writes.clear()

    def after_crash(self, rng: Random, sector: int) -> bytes:
        """Any sectors of the unsynced writes may have reached the disk."""
        data = bytearray(self.durable)
        for offset, written in self.writes:
            fate = rng.randrange(4)
            for at in range(0, len(written), sector):
                if fate == 0 or (fate >= 2 and rng.random() < 0.5):
                    _put(data, written[at : at + sector], offset + at)
        return bytes(data)


def _put(data: bytearray, new: bytes, offset: int) -> None:
    if len(data) < offset:
        data.extend(bytes(offset - len(data)))
    data[offset : offset + len(new)] = new


class FakeDisk(Files):
    """
    Files in memory.

    @ivar names: the content by path, as the kernel shows it.
    @ivar hook: called before each operation with its name and path; it may raise OSError or L{Crashed}.
    @ivar room: the remaining space in bytes; None for no limit.
    """

    def __init__(self, *directories: str) -> None:
        self.directories = set(directories)
        self.durable_directories = set(directories)
        self.names: dict[str, FileBytes] = {}
        self.durable_names: dict[str, FileBytes] = {}
        self.descriptors: dict[int, tuple[str, FileBytes]] = {}
        self.hook: Callable[[str, str], None] = lambda operation, path: None
        self.room: int | None = None
        self.operations: list[tuple[str, str]] = []
        self._next = 3

    def crash_at(self, number: int) -> None:
        """Crash before operation C{number}, counted from now, and at every later one."""
        begin = len(self.operations)

        def hook(operation: str, path: str) -> None:
            if len(self.operations) - begin > number:
                raise Crashed()

        self.hook = hook

    def fail(self, operation: str, number: int, *, path: str = "") -> None:
        """From now on, operations of one kind fail with an errno, optionally only for paths with this end."""

        def hook(done: str, where: str) -> None:
            if done == operation and where.endswith(path):
                raise OSError(number, os.strerror(number), where)

        self.hook = hook

    def heal(self) -> None:
        """End all failures."""
        self.hook = lambda operation, path: None
        self.room = None

    def after_crash(self, rng: Random, sector: int = 64) -> FakeDisk:
        """
        Return the disk after a restart. The names in a directory are those of any time between its last sync and now.
        """
        disk = FakeDisk()
        disk.directories = set(self.directories if rng.random() < 0.5 else self.durable_directories)
        names = self.names if rng.random() < 0.5 else self.durable_names
        for path, content in names.items():
            if os.path.dirname(path) in disk.directories:
                disk.names[path] = FileBytes(content.after_crash(rng, sector))
        disk.settle()
        return disk

    def after_kill(self) -> FakeDisk:
        """Return the disk as the next process finds it: without open files and faults, and no more durable than now."""
        disk = FakeDisk()
        disk.directories, disk.durable_directories = set(self.directories), set(self.durable_directories)
        disk.names, disk.durable_names = deepcopy((self.names, self.durable_names))
        return disk

    def settle(self) -> None:
        """Make everything durable."""
        self.durable_directories = set(self.directories)
        self.durable_names = dict(self.names)
        for content in self.names.values():
            content.durable = bytearray(content.shown)
            content.writes.clear()

    def _do(self, operation: str, path: str) -> None:
        self.operations.append((operation, path))
        self.hook(operation, path)

    def open(self, path: str, flags: int) -> int:
        self._do("open", path)
        if path in self.names and flags & os.O_EXCL:
            raise FileExistsError(errno.EEXIST, "File exists", path)
        if path not in self.names:
            if not flags & os.O_CREAT:
                raise FileNotFoundError(errno.ENOENT, "No such file", path)
            if os.path.dirname(path) not in self.directories:
                raise FileNotFoundError(errno.ENOENT, "No such directory", path)
            self.names[path] = FileBytes()
        if flags & os.O_TRUNC:
            self.names[path] = FileBytes()
        self._next += 1
        self.descriptors[self._next] = path, self.names[path]
        return self._next

    def close(self, descriptor: int) -> None:
        del self.descriptors[descriptor]

    def size(self, descriptor: int) -> int:
        return len(self.descriptors[descriptor][1].shown)

    def read(self, descriptor: int, count: int, offset: int) -> bytes:
        path, content = self.descriptors[descriptor]
        self._do("read", path)
        return bytes(content.shown[offset : offset + count])

    def write(self, descriptor: int, data: bytes | memoryview, offset: int) -> int:
        path, content = self.descriptors[descriptor]
        self._do("write", path)
        count = len(data)
        if self.room is not None:
            count = min(count, self.room)
            if not count and len(data):
                raise OSError(errno.ENOSPC, "No space left on device", path)
            self.room -= count
        content.put(bytes(data[:count]), offset)
        return count

    def allocate(self, descriptor: int, count: int) -> None:
        path, content = self.descriptors[descriptor]
        self._do("allocate", path)
        if self.room is not None and self.room < count - len(content.shown):
            raise OSError(errno.ENOSPC, "No space left on device", path)
        if len(content.shown) < count:
            content.put(bytes(count - len(content.shown)), len(content.shown))

    def sync_data(self, descriptor: int) -> None:
        path, content = self.descriptors[descriptor]
        try:
            self._do("sync", path)
        except OSError:
            content.writes.clear()
            raise
        content.sync()

    sync = sync_data

    def drop_cache(self, descriptor: int) -> None:
        content = self.descriptors[descriptor][1]
        content.shown = content.durable.ljust(len(content.shown), b"\0")
        for offset, written in content.writes:
            _put(content.shown, written, offset)

    def sync_directory(self, path: str) -> None:
        self._do("sync_directory", path)
        for table, durable in ((self.names, self.durable_names),):
            for name in [name for name in durable if os.path.dirname(name) == path and name not in table]:
                del durable[name]
            durable.update({name: content for name, content in table.items() if os.path.dirname(name) == path})
        for name in [d for d in self.durable_directories if os.path.dirname(d) == path and d not in self.directories]:
            self.durable_directories.discard(name)
        self.durable_directories |= {d for d in self.directories if os.path.dirname(d) == path}

    def rename(self, old: str, new: str) -> None:
        self._do("rename", new)
        if old in self.directories:
            self.directories.remove(old)
            self.directories.add(new)
            for table in (self.names, self.durable_names):
                for name in [name for name in table if os.path.dirname(name) == old]:
                    table[os.path.join(new, os.path.basename(name))] = (
                        table.pop(name) if table is self.names else table[name]
                    )
        else:
            self.names[new] = self.names.pop(old)
        for descriptor, (path, content) in self.descriptors.items():
            if path == old:
                self.descriptors[descriptor] = new, content

    def unlink(self, path: str) -> None:
        self._do("unlink", path)
        if path not in self.names:
            raise FileNotFoundError(errno.ENOENT, "No such file", path)
        del self.names[path]

    def make_directory(self, path: str) -> None:
        self._do("make_directory", path)
        if path in self.directories:
            raise FileExistsError(errno.EEXIST, "File exists", path)
        self.directories.add(path)

    def remove_directory(self, path: str) -> None:
        self._do("remove_directory", path)
        self.directories.remove(path)

    def list(self, path: str) -> list[str]:
        if path not in self.directories:
            raise FileNotFoundError(errno.ENOENT, "No such directory", path)
        found = [*self.names, *self.directories]
        return sorted(os.path.basename(name) for name in found if os.path.dirname(name) == path and name != path)

    def is_directory(self, path: str) -> bool:
        return path in self.directories

    def reader(self, path: str) -> BinaryIO:
        if path not in self.names:
            raise FileNotFoundError(errno.ENOENT, "No such file", path)
        return BytesIO(bytes(self.names[path].shown))
