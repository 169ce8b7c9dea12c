"""
Replace and delete small files in a worker thread, so that the reactor does not wait for the disk.

Changes are written in the order of the calls. While the worker is busy, a later change of a file replaces an earlier
one that is still queued. So a hanging disk costs memory for one change per file, and no more.

The files that a L{RedoLog} covers change together: after a crash or an error, none of them lacks its parts.
"""

from __future__ import annotations

import os
from _thread import start_new_thread
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple
from zlib import crc32

from msgspec import msgpack
from twisted.internet.defer import Deferred, succeed
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import TxconsulError
from txconsul.storage.disk_thread import Inline, Worker
from txconsul.storage.file_system import Files, make_missing, open_descriptor, write_all

#: A disk writes so many bytes completely or not at all.
SECTOR_BYTES = 512
#: So many new files are open, and are synced, at a time.
OPEN_FILES_MAX = 16
#: The suffix of a file that may be incomplete.
TEMPORARY = ".tmp"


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
#: The new contents of files; None to delete one, durably.
Changes = Mapping[FileName, Content | None]
_Entries = list[tuple[str, bytes | None, bytes | None]]


class FileWriter:
    """
    Writes for all parts of an agent. Failures are logged.

    @ivar files: makes all changes.
    @ivar failed: the changes that failed, until a later change of the same file is made.
    @ivar failure_listeners: are called when C{failed} may have changed.
    @ivar redo_log: covers the files that change together. Their contents must be synced.
    """

    _log = Logger("txconsul.storage")

    def __init__(self, worker: Worker | None = None, files: Files | None = None) -> None:
        """@param worker: does the blocking work; None to do it in the caller's thread."""
        self._worker = worker or Inline()
        self._queued: dict[FileName, Content | None] = {}
        #: The Deferreds of the queued changes, with the paths that each one waits for.
        self._waiting: dict[Deferred[None], tuple[FileName, ...]] = {}
        self._busy = False
        self.files = files or Files()
        self._batches = _BatchWriter(files)
        self._to_retry: set[FileName] = set()
        #: The covered files of each call whose changes are queued or have failed. If one of them fails, all do.
        self._related: set[frozenset[FileName]] = set()
        self.redo_log: RedoLog | None = None
        self.failed: dict[FileName, Content | None] = {}
        self.failure_listeners: list[Callable[[], object]] = []

    def write(self, changes: Changes) -> Deferred[None]:
        """
        Make changes, after all earlier ones.

        @return: a Deferred that fires when they, or later changes of the same files, are made. It fails with
            L{WriteFailed}. Cancelling it does not stop the changes.
        """
        done = self._wait_for(changes)
        self.write_unobserved(changes)
        return done

    def retry(self, paths: list[FileName]) -> Deferred[None]:
        """Repeat the last change of each of these files, if it has failed. The result is that of L{write}."""
        done = self._wait_for(paths)
        self.retry_unobserved(paths)
        return done

    def retry_unobserved(self, paths: list[FileName]) -> None:
        """Like L{retry}, for callers that do not wait for the result."""
        self._to_retry.update(paths)
        self._write_queued_if_idle()

    def _wait_for(self, paths: Iterable[FileName]) -> Deferred[None]:
        done: Deferred[None] = Deferred(lambda cancelled: self._waiting.pop(cancelled, None))  # type: ignore[arg-type]
        self._waiting[done] = tuple(paths)
        return done

    def write_unobserved(self, changes: Changes) -> None:
        """Like L{write}, for callers that do not wait for the result."""
        for path, content in changes.items():
            self._queued.pop(path, None)
            self._queued[path] = content
        if len(changes) > 1 and len(related := _covered(changes, self.redo_log)) > 1:
            self._related.add(frozenset(related))
        self._write_queued_if_idle()

    def recover(self) -> Changes:
        """
        Finish the changes in the redo log. This blocks, and is for the start, before any covered file is used.

        @return: the changes, if they could not be made. They are tried again like any others.
        @raise OSError: a file cannot be read.
        """
        if self.redo_log is None:
            return {}
        changes: Changes = {
            path: None if data is None else Content(data, sync=True)
            for path, data in self.redo_log.begun_changes().items()
        }
        if _BatchWriter(self.files).repeat(changes, self.redo_log):
            self.write_unobserved(changes)
            return changes
        self.redo_log.clear()
        return {}

    def flush(self) -> Deferred[None]:
        """Return a Deferred that fires when all changes up to now are made, or have failed."""
        return self.write({})

    def _write_queued_if_idle(self) -> None:
        if self._busy or not (self._queued or self._waiting or self._to_retry):
            return
        self._busy = True
        changes, self._queued = self._queued, {}
        if self._to_retry:
            changes = {path: content for path, content in self.failed.items() if path in self._to_retry} | changes
            self._to_retry.clear()
        waiting, self._waiting = self._waiting, {}
        related, self._related = self._related, set()
        written = self._worker.run(self._batches.write, changes, related, self.redo_log) if changes else succeed({})
        written.addBoth(self._on_written, changes, related, waiting)

    def _on_written(
        self,
        errors: dict[FileName, str] | Failure,
        changes: Changes,
        related: set[frozenset[FileName]],
        waiting: dict[Deferred[None], tuple[FileName, ...]],
    ) -> None:
        if isinstance(errors, Failure):
            self._log.failure("Cannot write files", errors)
            errors = dict.fromkeys(changes, errors.getErrorMessage())
        if errors or self.failed:
            self._update_failed(changes, errors)
            self._related.update(paths for paths in related if not self.failed.keys().isdisjoint(paths))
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

    def _update_failed(self, changes: Changes, errors: dict[FileName, str]) -> None:
        for path, content in changes.items():
            if (error := errors.get(path)) is None:
                self.failed.pop(path, None)
                continue
            if path not in self.failed:
                self._log.error("Cannot write or delete a file: path={path}: {error}", path=str(path), error=error)
            self.failed[path] = content
        for listener in self.failure_listeners:
            listener()


class RedoLog:
    """
    Records the changes of two folders before they are made, so that a start can finish what a crash has interrupted.

    The log has one batch, and is empty between batches. It is a CRC of 4 bytes, then a msgpack list. For each file,
    that has the path below the log's directory, the SHA-256 of the old content, and the new content. Nil stands for a
    file that does not exist. Methods that use the disk block, and may raise L{OSError}.

    @param owners: the name of a folder whose files must not exist without their files in the folder C{parts}.
    """

    def __init__(self, path: str, owners: str, parts: str, files: Files | None = None) -> None:
        self.path = path
        self._root = os.path.dirname(path)
        self._owners, self._parts = f"{self._root}/{owners}", f"{self._root}/{parts}"
        self._files = files or Files()
        self._has_synced_name = False
        #: Whether a start may find entries. Those that were cleared without a sync may return after a power cut.
        self._may_have_entries = True

    def covers(self, path: str) -> bool:
        """Return whether a file is in one of the two folders."""
        return os.path.dirname(path) in (self._owners, self._parts)

    def stage(self, path: str, is_deleted: bool) -> int:
        """Return when a file is changed: first parts are written, then owners change, then parts are deleted."""
        folder = os.path.dirname(path)
        return 1 if folder == self._owners else 2 if folder == self._parts and is_deleted else 0

    def write(self, changes: Mapping[str, bytes | None]) -> None:
        """Record these changes durably in the log. A change of a single file is atomic, and needs no entry."""
        entries: _Entries = []
        for path, data in changes.items():
            if (old := _digest(self._read(path))) != _digest(data):
                entries.append((path.removeprefix(f"{self._root}/"), old, data))
        if len(entries) > 1:
            self._may_have_entries = True
            encoded = msgpack.encode(entries)
            self._replace(_checksum(encoded) + encoded, os.O_CREAT)
            if not self._has_synced_name:
                self._files.sync_directory(self._root)
                self._has_synced_name = True
        elif entries and self._may_have_entries:
            with suppress(FileNotFoundError):
                self._replace(b"", 0)
            self._may_have_entries = False

    def clear(self) -> None:
        """Empty the log, if possible. That needs no sync, because it does no harm to repeat a complete batch."""
        with suppress(OSError):
            if self._may_have_entries and os.path.getsize(self.path):
                self._files.close(self._files.open(self.path, os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW))

    def begun_changes(self) -> dict[str, bytes | None]:
        """
        Return the changes in the log if some of them were made. There are none if a file has neither its old nor its
        new content: then a program that does not know the log has used the directory since.
        """
        text = self._read(self.path) or b""
        if len(text) <= 4 or text[:4] != _checksum(text[4:]):  # no file is changed before the log is complete
            return {}
        changes, has_begun = {}, False
        for name, old, data in msgpack.decode(text[4:], type=_Entries):
            path = f"{self._root}/{name}"
            if (present := _digest(self._read(path))) not in (old, _digest(data)):
                return {}
            changes[path] = data
            has_begun |= present != old
        return changes if has_begun else {}

    def _read(self, path: str) -> bytes | None:
        with suppress(FileNotFoundError, NotADirectoryError), self._files.reader(path) as file:
            return file.read()
        return None

    def _replace(self, data: bytes, flags: int) -> None:
        with open_descriptor(self._files, self.path, os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW | flags) as descriptor:
            write_all(self._files, descriptor, data, 0)
            self._files.sync_data(descriptor)


def _digest(data: bytes | None) -> bytes | None:
    return None if data is None else sha256(data).digest()


def _checksum(text: bytes) -> bytes:
    return crc32(text).to_bytes(4, "little")


def _covered(changes: Changes, log: RedoLog | None) -> list[FileName]:
    return [] if log is None else [path for path in changes if log.covers(str(path))]


class _BatchWriter:
    """
    Makes the changes, in the worker's thread.

    It first writes the redo log and all new files, then renames and deletes, then syncs the directories. Syncs run at
    the same time, so that they share the commits of the file system.
    """

    _log = Logger("txconsul.storage")

    def __init__(self, files: Files | None = None) -> None:
        self._files = files or Files()
        #: The files whose content and name this process has synced. What another one has left may be only in memory.
        self._synced: set[FileName] = set()
        #: The files that were renamed or deleted, and wait for the sync of their directory.
        self._unsynced: set[FileName] = set()
        #: The directories whose own names are not synced yet.
        self._new_directories: set[str] = set()
        self._errors: dict[FileName, str] = {}
        #: The files of this batch that have a new content under a temporary name.
        self._temporary: set[FileName] = set()
        #: Whether the last attempt to write the redo log has failed.
        self._lacks_log = False

    def write(
        self, changes: Changes, related: Collection[frozenset[FileName]], log: RedoLog | None
    ) -> dict[FileName, str]:
        """Write and delete files, and return the reason for each change that failed."""
        if log is None or not (covered := _covered(changes, log)):
            self._write_files(changes, [])
            self._change_names(changes)
            self._sync_directories(changes)
            return self._errors
        entries = {str(path): content.data if (content := changes[path]) else None for path in covered}
        self._write_files(changes, [partial(self._write_log, log, entries)])
        self._change_names_in_stages(changes, related, log)
        log.clear()
        return self._errors

    def repeat(self, changes: Changes, log: RedoLog) -> dict[FileName, str]:
        """Like L{write}, for changes that are in the log already."""
        self._unsynced.update(changes)  # a killed process may have deleted a file without a sync
        self._write_files(changes, [])
        self._change_names_in_stages(changes, [frozenset(changes)], log)
        return self._errors

    def _write_log(self, log: RedoLog, entries: Mapping[str, bytes | None]) -> None:
        """Write the redo log. The batch goes on without it, since deletions must work on a full disk."""
        try:
            log.write(entries)
        except OSError as error:
            if not self._lacks_log:
                self._log.warn("Cannot write the redo log: path={path}: {error}", path=log.path, error=error)
            self._lacks_log = True
        else:
            self._lacks_log = False

    def _change_names_in_stages(self, changes: Changes, related: Collection[frozenset[FileName]], log: RedoLog) -> None:
        """Rename and delete in an order that leaves no file without its parts, also if it ends with an error."""
        stages: list[dict[FileName, Content | None]] = [{}, {}, {}]
        for path, content in changes.items():
            stages[log.stage(str(path), content is None)][path] = content
        for stage in stages:
            self._spread_errors(changes, related)
            self._change_names(stage)
            if self._lacks_log:
                self._sync_directories(stage)
        self._sync_directories(changes)

    def _spread_errors(self, changes: Changes, related: Collection[frozenset[FileName]]) -> None:
        """Mark each change as failed that is related to a failed change, directly or through other changes."""
        if not self._errors:
            return
        sets_of: dict[FileName, list[frozenset[FileName]]] = {}
        for paths in related:
            for path in paths:
                sets_of.setdefault(path, []).append(paths)
        failed = [*self._errors]
        seen: set[frozenset[FileName]] = set()
        for path in failed:  # the loop appends to this list
            for paths in {*sets_of.get(path, ())} - seen:
                seen.add(paths)
                for other in [one for one in paths if one in changes and one not in self._errors]:
                    self._note_error(other, self._errors[path])
                    failed.append(other)

    def _sync_directories(self, changes: Changes) -> None:
        def sync(directory: str, paths: list[FileName]) -> None:
            with self._noting_error(*paths):
                self._sync_directory(directory)
                self._unsynced.difference_update(paths)
                self._synced.update([path for path in paths if (content := changes[path]) and content.sync])

        by_directory: dict[str, list[FileName]] = {}
        for path in changes:
            if path in self._unsynced and path not in self._errors:
                by_directory.setdefault(os.path.dirname(path), []).append(path)
        run_together([partial(sync, directory, paths) for directory, paths in by_directory.items()])

    @contextmanager
    def _noting_error(self, *paths: FileName) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            for path in paths:
                self._note_error(path, error.strerror or str(error))

    def _note_error(self, path: FileName, reason: str) -> None:
        self._errors[path] = reason
        with suppress(OSError):
            self._files.unlink(f"{path}{TEMPORARY}")

    def _write_files(self, changes: Changes, other_syncs: list[Callable[[], None]]) -> None:
        """Begin a batch: write the new files under temporary names. C{other_syncs} run with their first syncs."""
        self._errors, self._temporary = {}, set()
        items = [*changes.items()]
        for start in range(0, len(items), OPEN_FILES_MAX):
            self._write_group(items[start : start + OPEN_FILES_MAX], [] if start else other_syncs)

    def _write_group(
        self, changes: list[tuple[FileName, Content | None]], other_syncs: list[Callable[[], None]]
    ) -> None:
        new: dict[FileName, int] = {}
        for path, content in changes:
            with self._noting_error(path):
                if content is not None and not self._keep_file(path, content):
                    new[path] = self._create(f"{path}{TEMPORARY}")
                    write_all(self._files, new[path], content.data, 0)
        paths_to_sync = [path for path, content in changes if content and content.sync and path in new]
        syncs = [partial(self._sync, path, new[path]) for path in paths_to_sync if path not in self._errors]
        run_together([*other_syncs, *syncs])
        for path, descriptor in new.items():
            with self._noting_error(path):
                self._files.close(descriptor)
        self._temporary.update(new)

    def _change_names(self, changes: Changes) -> None:
        for path, content in changes.items():
            if (content is None or path in self._temporary) and path not in self._errors:
                with self._noting_error(path):
                    self._change_name(path, content)

    def _sync(self, path: FileName, descriptor: int) -> None:
        with self._noting_error(path):
            self._files.sync_data(descriptor)

    def _keep_file(self, path: FileName, content: Content) -> bool:
        """Return whether no new file is needed: the content is durable already, or was written in place."""
        if not content.sync:
            self._synced.discard(path)
            return content.in_place and _overwrite(self._files, str(path), content.data)
        if path in self._synced:
            with suppress(OSError), open_descriptor(self._files, str(path), os.O_RDONLY) as descriptor:
                return self._files.read(descriptor, len(content.data) + 1, 0) == content.data
        return False

    def _create(self, path: str) -> int:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        try:
            return self._files.open(path, flags)
        except FileExistsError:  # another user may have created it with a wider mode
            self._files.unlink(path)
        except FileNotFoundError, NotADirectoryError:
            make_missing(self._files, os.path.dirname(path), self._new_directories.add)
        return self._files.open(path, flags)

    def _change_name(self, path: FileName, content: Content | None) -> None:
        """Give a new file its name, or delete a file."""
        self._synced.discard(path)
        if content is None:
            with suppress(FileNotFoundError, NotADirectoryError):
                try:
                    self._files.unlink(str(path))
                except OSError:
                    os.lstat(path)  # a read-only disk refuses to delete even a file that does not exist
                    raise
                self._unsynced.add(path)
        else:
            self._files.rename(f"{path}{TEMPORARY}", str(path))
            if content.sync:
                self._unsynced.add(path)

    def _sync_directory(self, path: str) -> None:
        self._files.sync_directory(path or os.curdir)
        if path in self._new_directories:
            self._sync_directory(os.path.dirname(path))
            self._new_directories.discard(path)


def run_together(tasks: list[Callable[[], None]]) -> None:
    """Run blocking tasks at the same time, and return when all have ended. A single one needs no thread."""
    outcomes: SimpleQueue[Exception | None] = SimpleQueue()

    def run(task: Callable[[], None]) -> None:
        try:
            task()
            outcomes.put(None)
        except Exception as error:
            outcomes.put(error)

    for task in tasks[1:]:
        try:
            start_new_thread(run, (task,))  # Thread.start would wait until each one runs
        except RuntimeError:  # the system allows no more threads
            run(task)
    if tasks:
        run(tasks[0])
    for error in [outcomes.get() for _ in tasks]:
        if error is not None:
            raise error


def _overwrite(files: Files, path: str, data: bytes) -> bool:
    """Overwrite a short file of the same length. @return: whether that was possible."""
    if len(data) > SECTOR_BYTES:
        return False
    with suppress(OSError), open_descriptor(files, path, os.O_WRONLY | os.O_NOFOLLOW) as descriptor:
        return files.size(descriptor) == len(data) and files.write(descriptor, data, 0) == len(data)
    return False
