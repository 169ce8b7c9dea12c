"""
C{auto_reload_config}: reload the configuration when one of its files changes.

The files are polled in a thread. That costs little, and works on every system and file system.

Source: Consul's documentation of -auto-reload-config.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.own_files import DATA_FILES, is_own_file
from txconsul.metrics.jobs import NoJob
from txconsul.storage.disk_thread import Inline, Worker
from txconsul.system.scheduling.timers import PeriodicService

#: Seconds between two polls.
INTERVAL_SECONDS = 1.0


def files_of(configuration: AgentConfiguration, refused: Iterable[str] = ()) -> Iterator[str]:
    """
    Yield the files that a configuration was read from, and its certificates and keys. This reads directories.

    @param refused: the files that a refused configuration refers to. One of them may be corrected or created.
    """
    yield from (*configuration.files, *configuration.references.files, *refused)
    yield from _unread_files(configuration)
    tls = configuration.tls
    for protocol in (tls.internal_rpc, tls.https, tls.grpc):
        yield from filter(None, (protocol.cert_file, protocol.key_file, protocol.ca_file, protocol.ca_path))
        if protocol.ca_path:
            with suppress(OSError):
                yield from [os.path.join(protocol.ca_path, name) for name in os.listdir(protocol.ca_path)]


def _unread_files(configuration: AgentConfiguration) -> Iterator[str]:
    """Yield the new files of the configuration's directories. One that has failed a reload may be corrected."""
    read = set(configuration.files)
    for directory in read:
        with suppress(OSError):  # most are no directories
            for name in set(os.listdir(directory)) - DATA_FILES:
                path = os.path.join(directory, name)
                if name.endswith((".hcl", ".json")) and path not in read and not is_own_file(path, configuration.raw):
                    yield path


def _stamp(path: str) -> tuple[int, ...] | None:
    """Return a value that changes when a file or directory is written or replaced; None if it does not exist."""
    try:
        if os.path.isdir(path):  # it may also be the data directory, whose files the agent replaces
            with os.scandir(path) as entries:
                inodes = {entry.name: entry.inode() for entry in entries}
            agent_files = DATA_FILES if "node-id" in inodes else frozenset()
            return tuple(sorted(hash(item) for item in inodes.items() if item[0] not in agent_files))
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns


class ChangedFiles(PeriodicService):
    """Polls files, and reports changes."""

    jobs = NoJob("it only starts reloads, which are a job")

    def __init__(
        self,
        files: Callable[[], Iterator[str]],
        changed: Callable[[], object],
        clock: IReactorTime,
        worker: Worker | None = None,
    ) -> None:
        """
        @param files: returns the paths to poll. They may differ after each change.
        @param changed: called once for all changes since the last poll. It may return a Deferred.
        @param worker: polls the files; None to do that in the caller's thread.
        """
        super().__init__(clock, INTERVAL_SECONDS, "Polling the configuration files failed", now=False)
        self._files = files
        self._changed = changed
        self._worker = worker or Inline()
        self._last_stamps: dict[str, tuple[int, ...] | None] = {}

    def startService(self) -> None:
        """Read the present state of the files, and start to poll."""
        self._last_stamps = self._read_stamps()
        super().startService()

    def _read_stamps(self) -> dict[str, tuple[int, ...] | None]:
        return {path: _stamp(path) for path in self._files()}

    def _act(self) -> Deferred[None]:
        return Deferred.fromCoroutine(self._poll_files())

    async def _poll_files(self) -> None:
        stamps_before = await self._worker.run(self._read_stamps)
        if stamps_before == self._last_stamps or not self.running:
            return
        await maybeDeferred(self._changed)
        if self.running:
            stamps_after = await self._worker.run(self._read_stamps)
            # A file that changes during the reload keeps its old stamp, so that the next poll reloads it.
            self._last_stamps = {path: stamps_before.get(path, stamp) for path, stamp in stamps_after.items()}
