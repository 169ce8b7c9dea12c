"""
Real data directories on disks that lose power, are full, or fail.

The real files stand for the kernel's memory, so a killed process leaves all that it has written. What syncs have put on
the disk is kept here, and replaces the files at a power cut. Only what C{os.pwrite} has written can get there.
"""

import errno
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from stat import S_IMODE, S_ISDIR
from typing import Any
from unittest.mock import patch

from simulation.ordinary.disks import SimulatedDisks
from txconsul.system import files as system_files

_PAGE = 4096
_open, _pwrite = os.open, os.pwrite


@dataclass
class _Inode:
    """
    What the disk has of a file or a directory.

    @ivar descriptor: stays open, so that no other file gets the inode's number.
    @ivar dirty: the offsets of the pages that the next sync writes.
    """

    descriptor: int
    size: int = 0
    pages: dict[int, bytes] = field(default_factory=dict)
    names: dict[str, _Inode] = field(default_factory=dict)
    dirty: set[int] = field(default_factory=set)


class FaultyDisks(SimulatedDisks):
    """
    The disks of all machines, which have the same faults.

    @ivar is_full: whatever needs a new block or a new file fails.
    @ivar is_read_only: every change fails.
    @ivar fails_sync: gets the bytes that a sync would write, none for a directory, and returns whether it fails. As in
        Linux, these pages stay readable, but no later sync writes them unless they are changed again.
    @ivar syncs: the number of syncs so far.
    """

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._inodes: dict[tuple[int, int], _Inode] = {}
        self.syncs = 0
        self.repair()

    def repair(self) -> None:
        """End all faults."""
        self.is_full = self.is_read_only = False
        self.fails_sync: Callable[[bytes], bool] = lambda data: False

    @contextmanager
    def mounted(self) -> Iterator[None]:
        calls = {name: self._checked(getattr(os, name)) for name in ("mkdir", "rename", "replace", "unlink", "rmdir")}
        with (
            super().mounted(),
            patch.multiple(os, open=self._open, pwrite=self._write, **calls),
            patch.multiple(system_files, sync=self._sync, sync_data=self._sync, allocate=self._allocate),
        ):
            try:
                yield
            finally:
                while self._inodes:
                    os.close(self._inodes.popitem()[1].descriptor)

    def cut_power(self, directory: Path) -> None:
        """Leave only what was synced of a data directory, and end all faults. Its process must have ended."""
        self.repair()
        shutil.rmtree(directory)
        names = self._inode(self.root).names
        if directory.name in names:
            names[directory.name] = self._restore(directory, names[directory.name])

    def _restore(self, path: Path, old: _Inode) -> _Inode:
        mode = os.fstat(old.descriptor).st_mode
        if S_ISDIR(mode):
            path.mkdir()
        else:
            with path.open("wb") as file:
                for offset, data in old.pages.items():
                    _pwrite(file.fileno(), data, offset)
                file.truncate(old.size)
        path.chmod(S_IMODE(mode))
        new = self._inode(path)
        new.size, new.pages = old.size, dict(old.pages)
        new.names = {name: self._restore(path / name, inode) for name, inode in old.names.items()}
        return new

    def _inode(self, path: str | Path, directory: int | None = None) -> _Inode:
        key = _key(os.stat(path, dir_fd=directory))
        if key not in self._inodes:
            self._inodes[key] = _Inode(_open(path, os.O_RDONLY, dir_fd=directory))
        return self._inodes[key]

    def _has(self, path: object) -> bool:
        return f"{path}/".startswith(f"{self.root}/")

    def _check_change(self, needs_space: bool) -> None:
        if self.is_read_only or (self.is_full and needs_space):
            number = errno.EROFS if self.is_read_only else errno.ENOSPC
            raise OSError(number, os.strerror(number))

    def _checked(self, call: Callable[..., None]) -> Any:
        def checked(path: str, *arguments: Any, **keywords: Any) -> None:
            if self._has(path):
                self._check_change(call.__name__ == "mkdir" and not os.path.exists(path))
            call(path, *arguments, **keywords)

        return checked

    def _open(self, path: str, flags: int, *arguments: Any, **keywords: Any) -> int:
        if self._has(path) and flags & (os.O_WRONLY | os.O_RDWR):
            self._check_change(bool(flags & os.O_CREAT) and not os.path.exists(path))
        descriptor = _open(path, flags, *arguments, **keywords)
        if self._has(path):
            self._inode(path)
        return descriptor

    def _write(self, descriptor: int, data: bytes, offset: int) -> int:
        status = os.fstat(descriptor)
        if (inode := self._inodes.get(_key(status))) is not None:
            pages = range(offset - offset % _PAGE, offset + len(data), _PAGE)
            self._check_change(any(page >= status.st_size for page in pages))
            inode.dirty.update(pages)
        return _pwrite(descriptor, data, offset)

    def _allocate(self, descriptor: int, count: int) -> None:
        self._check_change(needs_space=True)
        os.ftruncate(descriptor, count)

    def _sync(self, descriptor: int) -> None:
        self.syncs += 1
        self._count_sync(descriptor)
        status = os.fstat(descriptor)
        inode = self._inodes[_key(status)]
        pages = {offset: os.pread(inode.descriptor, _PAGE, offset) for offset in sorted(inode.dirty)}
        inode.dirty.clear()
        if self.fails_sync(b"".join(pages.values())):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        if S_ISDIR(status.st_mode):
            inode.names = {name: self._inode(name, descriptor) for name in os.listdir(descriptor)}
        else:
            inode.size = status.st_size
            inode.pages = {offset: data for offset, data in (inode.pages | pages).items() if offset < inode.size}


def _key(status: os.stat_result) -> tuple[int, int]:
    return status.st_dev, status.st_ino
