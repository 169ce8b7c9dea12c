"""
A small text file that is written in the background: lines are appended soon after a call, or the whole file is replaced
atomically. Gossip uses it for its snapshot and its keyring, which must not delay or stop it.

A failed write is logged and repeated. The whole file is written then, because its state after the failure is unknown.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import DiskFailed, DiskFull
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import DiskErrors, Files, replace_file, write_all

#: How long lines are collected before a write: Serf's value. A crash loses at most these.
FLUSH_SECONDS = 0.5
#: The delay before a failed write is repeated: Serf's value.
RETRY_SECONDS = 30.0

_log = Logger()


class Journal:
    """One file. Its directory must exist; the first write creates the file."""

    def __init__(
        self,
        path: str,
        clock: IReactorTime,
        worker: Worker,
        whole: Callable[[], bytes],
        *,
        files: Files | None = None,
        measured: Callable[[bool, float], object] = lambda is_whole, seconds: None,
    ) -> None:
        """
        @param worker: does blocking work, one task after the other.
        @param whole: returns the complete content of the file, including lines that were appended already.
        @param measured: called after each write: whether it was the whole file, and how many seconds it took.
        """
        self.path = path
        self._clock = clock
        self._worker = worker
        self._whole = whole
        self._files = files or Files()
        self._measured = measured
        self._pending: list[bytes] = []
        self._replaces_all = False
        self._writing = False
        self._closed = False
        self._call: IDelayedCall | None = None
        self._waiting: list[Deferred[str]] = []
        # Used only by the worker: the open file, and the offset for the next lines.
        self._descriptor: int | None = None
        self._size = 0

    def read(self, line_bytes_max: int) -> Deferred[list[bytes] | None]:
        """
        Read the file. Call this before appending anything.

        @param line_bytes_max: longer lines are returned in pieces of this size.
        @return: a Deferred of its lines, with their newlines; of None if there is no file. It fails with L{DiskFailed}
            or L{DiskFull} if the file cannot be read.
        """
        return self._worker.run(self._read, line_bytes_max)

    def append(self, lines: bytes) -> None:
        """Append lines soon."""
        if lines and not self._closed:
            if not self._replaces_all:  # otherwise the whole content includes them
                self._pending.append(lines)
            self._write_in(FLUSH_SECONDS)

    def write_now(self) -> None:
        """Write the appended lines without a delay, unless the last write has failed."""
        if self._pending and not self._waiting and not self._replaces_all:
            self.flush()

    def replace(self) -> Deferred[str]:
        """
        Replace the whole file now.

        @return: as L{flush}.
        """
        if self._closed:
            return succeed(f"{self.path} was closed")
        self._replaces_all = True
        return self.flush()

    def flush(self) -> Deferred[str]:
        """
        Write what is pending now.

        @return: a Deferred firing with an empty string when that is durable, or with the reason if it failed.
        """
        done: Deferred[str] = Deferred()
        self._waiting.append(done)
        if not self._writing:
            self._write()
        return done

    def close(self) -> Deferred[None]:
        """
        Write what is pending, and nothing more.

        @return: a Deferred firing when that is done or has failed.
        """
        return Deferred.fromCoroutine(self._close())

    async def _close(self) -> None:
        if self._closed:
            return
        self._closed = True
        await self.flush()
        if self._call is not None:
            self._call.cancel()
            self._call = None
        await self._worker.run(self._release)

    # ---- scheduling ----

    def _write_in(self, seconds: float) -> None:
        if self._call is None and not self._writing:
            self._call = self._clock.callLater(seconds, self._on_timer)

    def _on_timer(self) -> None:
        self._call = None
        self._write()

    def _write(self) -> None:
        """Start to write the whole file or the pending lines. If there is nothing to write, notify the waiters."""
        if self._call is not None:
            self._call.cancel()
            self._call = None
        waiting, self._waiting = self._waiting, []
        pending, self._pending = b"".join(self._pending), []
        started_at, is_whole = self._clock.seconds(), self._replaces_all
        if is_whole:
            self._replaces_all = False
            work = self._worker.run(self._replace, self._whole())
        elif pending:
            work = self._worker.run(self._append, pending)
        else:
            for done in waiting:
                done.callback("")
            return
        self._writing = True
        work.addCallbacks(lambda _: self._succeed(is_whole, started_at), self._fail).addCallback(self._on_done, waiting)

    def _succeed(self, is_whole: bool, started_at: float) -> str:
        self._measured(is_whole, self._clock.seconds() - started_at)
        return ""

    def _fail(self, failure: Failure) -> str:
        failure.trap(DiskFull, DiskFailed)
        self._replaces_all = True
        _log.error(
            "Cannot write path={path}, retrying in {seconds:g} s: {error}",
            path=self.path,
            seconds=RETRY_SECONDS,
            error=failure.value,
        )
        return str(failure.value)

    def _on_done(self, problem: str, waiting: list[Deferred[str]]) -> None:
        self._writing = False
        if problem:
            waiting, self._waiting = waiting + self._waiting, []
        if problem and not self._closed:
            self._write_in(RETRY_SECONDS)
        elif self._waiting:
            self._write()
        elif self._pending:
            self._write_in(FLUSH_SECONDS)
        for done in waiting:
            done.callback(problem)

    # ---- blocking work ----

    def _read(self, line_bytes_max: int) -> list[bytes] | None:
        with DiskErrors(self.path):
            try:
                with self._files.reader(self.path) as reader:
                    return [*iter(lambda: reader.readline(line_bytes_max), b"")]
            except FileNotFoundError:
                return None

    def _append(self, data: bytes) -> None:
        files = self._files
        with DiskErrors(self.path):
            if self._descriptor is None:
                self._descriptor = files.open(self.path, os.O_WRONLY | os.O_CREAT)
                self._size = files.size(self._descriptor)
            write_all(files, self._descriptor, data, self._size)
            files.sync_data(self._descriptor)
        self._size += len(data)

    def _replace(self, data: bytes) -> None:
        try:
            with DiskErrors(self.path):
                replace_file(self._files, self.path, data)
        finally:
            self._release()

    def _release(self) -> None:
        if self._descriptor is not None:
            self._files.close(self._descriptor)
            self._descriptor = None
