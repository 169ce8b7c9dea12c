"""Notice that other code was installed under a running agent, which goes on with its former code."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from twisted.internet.interfaces import IReactorTime

import txconsul
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.metrics.jobs import NoJob
from txconsul.records.operator.client_problems import NEEDS_RESTART
from txconsul.storage.disk_thread import Worker
from txconsul.system.scheduling.timers import PeriodicService

CHECK_SECONDS = 10.0


def _stamp(path: str) -> tuple[int, int] | None:
    """Return what changes when a file is replaced, even by an equal one; None if it is missing."""
    try:
        status = os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return None
    return status.st_mtime_ns, status.st_size


def _module_sizes(directory: str) -> Iterator[tuple[str, int]]:
    """Yield the path and the size of each module below a directory. C{Path.rglob} needs more time and memory."""
    with os.scandir(directory) as entries:
        for entry in entries:
            if entry.name.endswith(".py"):
                yield entry.path, entry.stat().st_size
            elif entry.name != "__pycache__" and entry.is_dir(follow_symlinks=False):
                yield from _module_sizes(entry.path)


def _identify(path: str) -> int | None:
    """
    Return a hash of the package's first file, which has the version, and of the names and sizes of all modules. To
    read them all would slow down each start. The result is None if a file is missing.
    """
    try:
        return hash((Path(path).read_bytes(), frozenset(map(hash, _module_sizes(os.path.dirname(path))))))
    except FileNotFoundError, NotADirectoryError:
        return None


class InstallationCheck(PeriodicService):
    """Warns while the package differs from that of the start. It compares them when the first file was replaced."""

    jobs = NoJob("it has a warning of its own")

    def __init__(
        self, warnings: AgentWarnings, worker: Worker, clock: IReactorTime, path: str = txconsul.__file__
    ) -> None:
        super().__init__(clock, CHECK_SECONDS, "The installation cannot be checked")
        self._warnings = warnings
        self._worker = worker
        self._path = path
        self._first: int | None = None
        #: That of the first file when the package was last seen to be the same.
        self._stamp: tuple[int, int] | None = None
        self._is_checking = False

    def _act(self) -> None:
        if not self._is_checking:
            self._is_checking = True
            self._worker.run(self._is_same).addErrback(lambda unknown: True).addCallback(self._report)

    def _is_same(self) -> bool:
        """Return whether the installed package is the same as at the first call. This runs in the worker."""
        stamp = _stamp(self._path)
        if stamp == self._stamp:
            return True
        package_hash = _identify(self._path)
        if self._first is None:
            self._first = package_hash
        if package_hash == self._first:
            self._stamp = stamp
        return package_hash == self._first

    def _report(self, is_same: bool) -> None:
        self._is_checking = False
        if is_same:
            self._warnings.remove(NEEDS_RESTART)
        else:
            text = "txconsul's installation has changed, and this agent needs a restart to use it"
            self._warnings.add(NEEDS_RESTART, text)
