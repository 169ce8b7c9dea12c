"""
Notices when the data directory, or a file that the next start needs, is deleted or replaced under a running agent.

The agent would go on writing to the files that it has open, and only its next start would show the loss.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from twisted.logger import Logger

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.records.operator.client_problems import LOST_DATA_FILES, LOST_SOCKET, WITHOUT_DISK
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import HasNeededFiles

#: An agent may have these, and never deletes them. It replaces them when their content changes.
_KEPT = ("acl-tokens.json", "auto-config.json", "serf/local.keyring", "serf/remote.keyring", "services", "checks")
#: The most paths in the log, and the most bytes that are read of a file.
_PATHS_MAX, _BYTES_MAX = 5, 1 << 22
_GONE = (FileNotFoundError, NotADirectoryError, PermissionError)

_log = Logger("txconsul.agent")


class DataFiles:
    """
    Warns when files that the agent needs are deleted from its data directory or replaced. The warning ends when all
    files are back.
    """

    def __init__(
        self,
        directory: Path | None,
        stores: Iterable[object],
        texts: Mapping[str, str],
        worker: Worker,
        warnings: AgentWarnings,
        foreign_reason: Callable[[], str] = str,
    ) -> None:
        """
        Prepare the comparisons. The first one notes which files are there. Without a data directory, there are none.

        @param stores: the stores of Raft. Stores from plugins name no files, and are ignored.
        @param texts: by the name of a file, a text in lower case that shows that the file is this agent's.
        @param foreign_reason: returns why the directory at the path is no copy of the agent's own, if it is none.
        """
        self._directory = directory
        self._stores = [store for store in stores if isinstance(store, HasNeededFiles)]
        self._worker = worker
        self._texts = texts
        self._foreign_reason = foreign_reason
        self._warnings = warnings
        self._is_busy = False
        #: Used only in the worker: device and inode of each needed path, and the files of L{_KEPT} that were there.
        self._identities: dict[str, tuple[int, int] | None] = {}
        self._seen: set[str] = set()

    def compare(self) -> None:
        """
        Start a background check of whether the agent's data directory, or an essential file in it, was deleted or
        replaced.

        The agent has a warning for as long as the checks find such a loss. Do nothing if a check is running already.
        """
        directory = self._directory
        if directory is None or self._is_busy:
            return
        self._is_busy, needed = True, self._needed(directory)
        comparing = self._worker.run(self._inspect, directory, needed)
        comparing.addCallback(self._warn_of, directory, needed)
        comparing.addErrback(lambda reason: _log.failure("Cannot check the data directory", reason))
        comparing.addCallback(self._finish)

    def _finish(self, _: object) -> None:
        self._is_busy = False

    def _needed(self, directory: Path) -> list[str]:
        """Return the paths that must stay the same files."""
        of_raft = [path for store in self._stores for path in store.needed_files()]
        return [str(directory), str(directory / "serf"), *of_raft]

    def _warn_of(self, found: tuple[str, Sequence[str]], directory: Path, needed: Sequence[str]) -> None:
        foreign_reason, paths = found
        if foreign_reason:
            self._warnings.add(WITHOUT_DISK)  # the reason was logged when it was found
        else:
            self._warnings.remove(WITHOUT_DISK)
        obsolete = {*needed} - {*self._needed(directory)}  # the agent itself may have deleted these meanwhile
        lost_paths = [path for path in paths if path not in obsolete]
        if not lost_paths:
            self._warnings.remove(LOST_DATA_FILES)
            return
        shown = lost_paths[:1] if lost_paths[0] == str(directory) else lost_paths[:_PATHS_MAX]
        self._warnings.add(
            LOST_DATA_FILES,
            f"Deleted or replaced while this agent runs, or not accessible: {', '.join(shown)}. Its next start will"
            " lack this data. Before you stop it, ask 'txconsul doctor' what to do",
        )

    # ---- in the thread ----

    def _inspect(self, directory: Path, needed: Sequence[str]) -> tuple[str, list[str]]:
        """Return why the directory is foreign, or else the lost paths. The repair of a loss would harm foreign data."""
        reason = self._foreign_reason()
        return reason, [] if reason else self._find_lost(directory, needed)

    def _find_lost(self, directory: Path, needed: Sequence[str]) -> list[str]:
        self._identities = {path: self._identities.get(path) for path in needed}
        self._seen.update(name for name in _KEPT if os.path.exists(directory / name))
        return [
            *[path for path in needed if _is_lost(self._is_same_file, path)],
            *[str(directory / name) for name in sorted(self._seen) if _is_lost(os.stat, directory / name)],
            *[
                str(directory / name)
                for name, text in self._texts.items()
                if _is_lost(_has_text, directory / name, text)
            ],
        ]

    def _is_same_file(self, path: str) -> bool:
        status = os.stat(path)
        first = self._identities[path] = self._identities[path] or (status.st_dev, status.st_ino)
        return first == (status.st_dev, status.st_ino)


class SocketFiles:
    """Warns when the file of a Unix socket is deleted while the agent listens there."""

    def __init__(self, paths: Iterable[str], worker: Worker, warnings: AgentWarnings) -> None:
        """Prepare the comparisons. A path counts from the first comparison that finds it."""
        self._paths = sorted(paths)
        self._worker = worker
        self._warnings = warnings
        self._is_busy = False
        #: Used only in the worker.
        self._seen: set[str] = set()

    def compare(self) -> None:
        """Start a background check of whether the files of the agent's Unix sockets are still there."""
        if self._paths and not self._is_busy:
            self._is_busy = True
            self._worker.run(self._find_lost).addCallback(self._warn_of)

    def _find_lost(self) -> list[str]:
        self._seen.update(filter(os.path.exists, self._paths))
        return [path for path in self._paths if path in self._seen and _is_lost(os.stat, path)]

    def _warn_of(self, lost: Sequence[str]) -> None:
        self._is_busy = False
        if lost:
            self._warnings.add(LOST_SOCKET, f"The file of a Unix socket was deleted: {', '.join(lost)}")
        else:
            self._warnings.remove(LOST_SOCKET)


def _has_text(path: Path, text: str) -> bool:
    with path.open("rb") as file:
        return text.encode() in file.read(_BYTES_MAX).lower()


def _is_lost(is_intact: Callable[..., object], *arguments: object) -> bool:
    """Return whether a file is gone or changed. Other errors, such as a lack of descriptors, say nothing about it."""
    with suppress(OSError):
        try:
            return not is_intact(*arguments)
        except _GONE:
            return True
    return False
