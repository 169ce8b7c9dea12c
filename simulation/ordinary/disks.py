"""
Real data directories in simulated time.

The checks at an agent's start read its directory, so the stores in memory cannot be used. The files are real, but no
thread is started and nothing is synced: a simulated thread takes the time that its syncs would take.
"""

import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.server import stores
from txconsul.storage import file_writer
from txconsul.storage.directory import DataDirectory, OpenDirectory
from txconsul.storage.file_system import Files
from txconsul.system import files as system_files


class SimulatedDisks:
    """
    The disks of all machines.

    @ivar root: the temporary folder with all data directories.
    @ivar sync_seconds: the usual duration of a sync, on any machine. Each takes from 0.4 to 1.6 times as long.
    """

    def __init__(self, rng: Random) -> None:
        self.root = Path()
        self.sync_seconds = 0.0
        self._rng = rng
        self._synced_seconds = 0.0
        self._descriptors: dict[int, tuple[str, Files]] = {}
        self._directories: dict[Path, DataDirectory] = {}

    @contextmanager
    def mounted(self) -> Iterator[None]:
        """Let the agents of this process use these disks. All files are deleted afterwards."""
        open_file, close_file = Files.open, Files.close

        def open_and_note(files: Files, path: str, flags: int) -> int:
            descriptor = open_file(files, path, flags)
            self._descriptors[descriptor] = path, files
            return descriptor

        def close_and_forget(files: Files, descriptor: int) -> None:
            self._descriptors.pop(descriptor, None)
            close_file(files, descriptor)

        with (
            TemporaryDirectory(prefix="ordinary-") as root,
            patch.multiple(Files, open=open_and_note, close=close_and_forget),
            patch.multiple(system_files, sync=self._count_sync, sync_data=self._count_sync),
            patch.multiple(file_writer, start_new_thread=lambda work, arguments: work(*arguments)),
            patch.multiple(stores, DiskThread=self._new_thread, DataDirectory=self._new_directory),
        ):
            self.root = Path(root)
            yield

    def _count_sync(self, descriptor: int) -> None:
        self._synced_seconds += self.sync_seconds * self._rng.uniform(0.4, 1.6)

    def perform[T](self, work: Callable[[], T]) -> tuple[Deferred[T], float]:
        """Call a function, and return its result and the seconds that its syncs would take."""
        self._synced_seconds = 0.0
        return maybeDeferred(work), self._synced_seconds

    def _new_thread(self, clock: IReactorTime, name: str) -> _SimulatedThread:
        return _SimulatedThread(self, clock)

    def _new_directory(self, path: str) -> DataDirectory:
        directory = self._directories[Path(path)] = DataDirectory(path)
        return directory

    def release(self, directory: Path) -> None:
        """Close the lock and the files of a data directory, as the end of its process does."""
        if directory in self._directories:
            self._directories.pop(directory).close()
        # These close their own descriptors. Otherwise the cleanup of a killed agent could close them a second time.
        for path, files in [*self._descriptors.values()]:
            if isinstance(files, OpenDirectory) and Path(path).is_relative_to(directory):
                files.release()
        for descriptor, (path, _) in [*self._descriptors.items()]:
            if Path(path).is_relative_to(directory):
                del self._descriptors[descriptor]
                os.close(descriptor)


class _SimulatedThread:
    """A L{Worker<txconsul.storage.disk_thread.Worker>} whose tasks end when their syncs would."""

    def __init__(self, disks: SimulatedDisks, clock: IReactorTime) -> None:
        self._disks = disks
        self._clock = clock
        self._tasks: deque[tuple[Callable[[], Any], Deferred[Any]]] = deque()

    def run[T](self, work: Callable[..., T], *arguments: object) -> Deferred[T]:
        done: Deferred[T] = Deferred()
        self._tasks.append((lambda: work(*arguments), done))
        if len(self._tasks) == 1:
            self._clock.callLater(0, self._begin)
        return done

    def close(self) -> Deferred[None]:
        return self.run(lambda: None)

    def _begin(self) -> None:
        result, seconds = self._disks.perform(self._tasks[0][0])
        self._clock.callLater(seconds, self._end, result)

    def _end(self, result: Deferred[Any]) -> None:
        _, done = self._tasks.popleft()
        if self._tasks:
            self._clock.callLater(0, self._begin)
        result.chainDeferred(done)
