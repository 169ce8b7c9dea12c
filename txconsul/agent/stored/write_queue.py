"""
The changes of stored files that wait for the disk.

Rule 1: there is at most one waiting change for each file, so a hanging disk costs no more memory.
Rule 2: urgent changes go first, and all together. The others go in batches, which an urgent change ends after the
    present file.
Rule 3: a change that failed is repeated.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import islice

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.failure import Failure

from txconsul.agent.stored.files import CacheDirectory, ChangeResult, FileContent
from txconsul.metrics.jobs import Job
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.timers import cancel
from txconsul.system.throttled_log import ThrottledLog

#: Seconds that an urgent change waits for the disk.
DISK_SECONDS = 1.0
#: Seconds after which a failed change is repeated.
RETRY_SECONDS = 10.0
#: With more urgent files, a sync for each would take too long. They are written without, and later again.
SYNCED_FILES_MAX = 2
#: The most files that are not urgent and share one sync of the directory.
BATCH_FILES_MAX = 64


class StoredFileQueue:
    """
    Writes and deletes files in the background, until the files match the stored items in memory.

    @ivar bytes_written: the total size of the files that were written since the start.
    """

    def __init__(
        self, directory: CacheDirectory, clock: IReactorTime, content_of: Callable[[str], FileContent | None], job: Job
    ) -> None:
        """
        Begin with an empty queue of changes to the files in C{directory}.

        @param content_of: returns the present content for a file's name; None if the file must be deleted.
        """
        self.bytes_written = 0
        self._directory = directory
        self._clock = clock
        self._content_of = content_of
        self._job = job
        self._log = ThrottledLog(clock, "txconsul.cache")
        self._urgent: dict[str, None] = {}
        self._other: dict[str, None] = {}
        self._failed: dict[str, None] = {}
        self._writing: dict[str, FileContent | None] = {}
        #: The callers that wait for the next urgent write, and those that wait for the running one.
        self._waiting: dict[Deferred[None], IDelayedCall] = {}
        self._waiting_for_running: dict[Deferred[None], IDelayedCall] = {}
        self._flushing: dict[Deferred[None], IDelayedCall] = {}
        self._retry = Alarm(clock, self._repeat_failed)
        self._is_draining = False
        self._is_closed = False

    def is_pending(self, name: str) -> bool:
        """
        Return whether the file C{name} may be out of date on disk, because its write or deletion is queued, is running
        or has failed.
        """
        return name in self._urgent or name in self._other or name in self._writing or name in self._failed

    def write_now(self, *names: str) -> Deferred[None]:
        """
        Write or delete the named files urgently, before the changes that were queued with L{write}.

        @return: a Deferred that fires when the files' old contents are gone from the disk. If the disk is slow, the
            Deferred fires after L{DISK_SECONDS} anyway.
        """
        if self._is_closed:
            return succeed(None)
        for name in names:
            self._other.pop(name, None)
            self._urgent[name] = None
        done = self._wait(self._waiting, DISK_SECONDS)
        self._drain()
        return done

    def write(self, name: str) -> None:
        """
        Queue a write or deletion of the file C{name}. It runs after all urgent changes, which are queued with
        L{write_now}.
        """
        if name not in self._urgent:
            self._other[name] = None
            self._drain()

    def close(self, seconds: float) -> Deferred[None]:
        """
        Write all queued file changes to disk, and then stop writing.

        @return: a Deferred that fires when the changes are written, or after C{seconds} if the disk is slow.
        """
        done = self._wait(self._flushing, seconds)
        self._repeat_failed()
        return done.addCallback(self._on_closed)

    def _on_closed(self, _: None) -> None:
        self._is_closed = True
        self._retry.cancel()
        _release(self._waiting_for_running)
        _release(self._waiting)

    def _wait(self, waiting: dict[Deferred[None], IDelayedCall], seconds: float) -> Deferred[None]:
        done: Deferred[None] = Deferred()
        waiting[done] = self._clock.callLater(seconds, self._on_timeout, waiting, done)
        return done

    def _on_timeout(self, waiting: dict[Deferred[None], IDelayedCall], done: Deferred[None]) -> None:
        del waiting[done]
        self._log.warn(
            "slow",
            "The disk does not respond in time. After a restart, older data may be used: path={path}",
            path=self._directory.path,
        )
        if not done.called:
            done.callback(None)

    def _repeat_failed(self) -> None:
        self._other |= self._failed
        self._drain()

    def _drain(self) -> None:
        """Start the next write. This is a loop, since the worker may finish within the call."""
        if self._is_draining:
            return
        self._is_draining = True
        try:
            while not (self._writing or self._is_closed) and (self._urgent or self._other):
                self._start_write()
        finally:
            self._is_draining = False
        if not self._writing:
            _release(self._flushing)

    def _start_write(self) -> None:
        if is_urgent := bool(self._urgent):
            names, self._urgent = [*self._urgent], {}
            self._waiting_for_running, self._waiting = self._waiting, {}
        else:
            names = [*islice(self._other, BATCH_FILES_MAX)]
            for name in names:
                del self._other[name]
        changes = self._writing = {name: self._content_of(name) for name in names}
        names_to_write = [name for name, content in changes.items() if content is not None]
        sync_contents = not is_urgent or len(names_to_write) <= SYNCED_FILES_MAX
        if not sync_contents:
            self._other |= dict.fromkeys(names_to_write)
        self._job.started()
        must_stop = (lambda: False) if is_urgent else self._must_end_batch
        work = self._directory.worker.run(self._directory.change, changes, sync_contents, must_stop)
        work.addErrback(partial(self._on_internal_error, names)).addCallback(self._on_written)

    def _must_end_batch(self) -> bool:
        """Return whether a batch must leave its remaining files. The worker's thread calls this, so it only reads."""
        return bool(self._urgent) or self._is_closed

    def _on_internal_error(self, names: list[str], failure: Failure) -> ChangeResult:
        self._log.logger.failure("Cannot write the files of the cache", failure)
        return ChangeResult(0, dict.fromkeys(names, failure.getErrorMessage()))

    def _on_written(self, result: ChangeResult) -> None:
        self.bytes_written += result.bytes_written
        for name in result.skipped:
            del self._writing[name]
            if name not in self._urgent:
                self._other[name] = None
        for name in self._writing:
            self._failed.pop(name, None)
        for name, error in result.errors.items():
            self._failed[name] = None
            self._job.failed(error, lasting=True)
            self._log.error(
                error,
                "Cannot store data for a restart without servers: path={path} file={name}: {error}",
                path=self._directory.path,
                name=name,
                error=error,
            )
        if not self._failed:
            self._job.succeeded()
        elif result.errors and not self._is_closed:
            self._retry.start(RETRY_SECONDS)
        waiting, self._waiting_for_running, self._writing = self._waiting_for_running, {}, {}
        _release(waiting)
        self._drain()


def _release(waiting: dict[Deferred[None], IDelayedCall]) -> None:
    """Fire Deferreds in the order in which they were made."""
    while waiting:
        done = next(iter(waiting))
        cancel(waiting.pop(done))
        if not done.called:
            done.callback(None)
