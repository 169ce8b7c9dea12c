"""
Replace and delete small files in a worker thread, so that the reactor does not wait for the disk.

Changes are written in the order of the calls. While the worker is busy, a later change of a file replaces an earlier
one that is still queued. So a hanging disk costs memory for one change per file, and no more.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import TxconsulError
from txconsul.storage.disk_thread import Inline, Worker
from txconsul.storage.file_system import Files, open_descriptor, replace_file

#: A disk writes so many bytes completely or not at all.
SECTOR_BYTES = 512


class WriteFailed(TxconsulError):
    """A file could not be written or deleted. The text has the reason, without the path."""

    is_fault = True


class Content(NamedTuple):
    """
    The new content of a file, which only its owner can read.

    @ivar sync: whether it must survive a power failure.
    @ivar in_place: the file changes often, so it is overwritten if that is atomic: it has the same length, and fits
        into one sector. A new file and its renaming cost many times as much.
    """

    data: bytes
    sync: bool = False
    in_place: bool = False


#: A string costs less than a C{Path}. All changes of one file must name it in the same way.
FileName = str | Path
#: The new contents of files; None to delete one.
Changes = Mapping[FileName, Content | None]


class FileWriter:
    """Writes for all parts of an agent. Failures are logged."""

    _log = Logger("txconsul.storage")

    def __init__(self, worker: Worker | None = None) -> None:
        """@param worker: does the blocking work; None to do it in the caller's thread."""
        self._worker = worker or Inline()
        self._queued: dict[FileName, Content | None] = {}
        #: The Deferreds of the queued changes, with the paths that each one waits for.
        self._waiting: dict[Deferred[None], tuple[FileName, ...]] = {}
        self._busy = False

    def write(self, changes: Changes) -> Deferred[None]:
        """
        Make changes, after all earlier ones.

        @return: a Deferred that fires when they, or later changes of the same files, are made. It fails with
            L{WriteFailed}. Cancelling it does not stop the changes.
        """
        done: Deferred[None] = Deferred(lambda cancelled: self._waiting.pop(cancelled, None))  # type: ignore[arg-type]
        self._waiting[done] = tuple(changes)
        self.write_unobserved(changes)
        return done

    def write_unobserved(self, changes: Changes) -> None:
        """Like L{write}, for callers that do not wait for the result."""
        for path, content in changes.items():
            self._queued.pop(path, None)
            self._queued[path] = content
        self._write_queued_if_idle()

    def flush(self) -> Deferred[None]:
        """Return a Deferred that fires when all changes up to now are made, or have failed."""
        return self.write({})

    def _write_queued_if_idle(self) -> None:
        if self._busy or not (self._queued or self._waiting):
            return
        self._busy = True
        changes, self._queued = self._queued, {}
        waiting, self._waiting = self._waiting, {}
        self._worker.run(_make_changes, changes).addBoth(self._on_written, waiting)

    def _on_written(
        self, errors: dict[FileName, str] | Failure, waiting: dict[Deferred[None], tuple[FileName, ...]]
    ) -> None:
        if isinstance(errors, Failure):
            self._log.failure("Cannot write files", errors)
            errors = {path: errors.getErrorMessage() for paths in waiting.values() for path in paths}
        for path, error in errors.items():
            self._log.error("Cannot write or delete a file: path={path}: {error}", path=str(path), error=error)
        for done, paths in waiting.items():
            if done.called:  # it was cancelled
                continue
            reason = next((errors[path] for path in paths if path in errors), None)
            if reason is None:
                done.callback(None)
            else:
                done.errback(WriteFailed(reason))
        self._busy = False
        self._write_queued_if_idle()


def _make_changes(changes: Changes) -> dict[FileName, str]:
    """Write and delete files, and return the reason for each change that failed."""
    errors = {}
    for path, content in changes.items():
        try:
            if content is None:
                with suppress(FileNotFoundError, NotADirectoryError):
                    os.unlink(path)
            elif not (content.in_place and _overwrite(str(path), content.data)):
                _replace(str(path), content)
        except OSError as error:
            errors[path] = error.strerror or str(error)
    return errors


def _overwrite(path: str, data: bytes) -> bool:
    """Overwrite a short file of the same length. @return: whether that was possible."""
    if len(data) > SECTOR_BYTES:
        return False
    files = Files()
    with suppress(OSError), open_descriptor(files, path, os.O_WRONLY | os.O_NOFOLLOW) as descriptor:
        return files.size(descriptor) == len(data) and files.write(descriptor, data, 0) == len(data)
    return False


def _replace(path: str, content: Content) -> None:
    try:
        _replace_in_directory(path, content)
    except (FileNotFoundError, NotADirectoryError):
        Path(path).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _replace_in_directory(path, content)


def _replace_in_directory(path: str, content: Content) -> None:
    files = Files()
    if content.sync:
        replace_file(files, path, content.data)
        return
    temporary = f"{path}.tmp"
    with open_descriptor(files, temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC) as descriptor:
        rest = content.data
        while rest:
            rest = rest[os.write(descriptor, rest) :]
    os.replace(temporary, path)
