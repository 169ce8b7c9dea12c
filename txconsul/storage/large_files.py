"""Writes large files in a thread, and tells their producers when to wait: snapshots, and the files of a restore."""

from __future__ import annotations

import tempfile
from collections import deque
from collections.abc import Callable, Generator
from contextlib import closing, suppress
from io import BytesIO
from typing import BinaryIO, cast

from twisted.internet.defer import Deferred, succeed

from txconsul.basics.steps import Steps
from txconsul.errors import TxconsulError
from txconsul.storage.disk_thread import Inline, Worker

#: A scratch file up to this size stays in memory.
MEMORY_BYTES_MAX = 1 << 20
#: Unwritten bytes above which the producer must wait.
QUEUED_BYTES_MAX = 1 << 20


class WriteQueue:
    """The pieces of one file that are not written yet. All that arrive during a write go into the next one."""

    def __init__(self, worker: Worker, append: Callable[[bytes], object]) -> None:
        """
        Make an empty queue.

        @param append: writes the next bytes, in the thread. After an error, it is not called again.
        """
        self._worker = worker
        self._append: Callable[[bytes], object] | None = append  # None after the end, so that no cycle is left
        self._pieces: deque[bytes] = deque()
        self._added = 0
        self._written = 0  # only the thread changes this, and the error
        self._error: Exception | None = None
        self._is_writing = False
        self._has_ended = False
        self._waiters: list[Deferred[None]] = []

    def add(self, data: bytes) -> None:
        """Queue the next bytes, or raise the error of a write that has failed."""
        self._pieces.append(data)
        self._added += len(data)
        self._continue()
        self._raise_error()

    def wait(self) -> Deferred[None] | None:
        """Return None if more may be added now, and otherwise a Deferred that fires then. It does not fail."""
        if not self._is_full():
            return None
        self._waiters.append(Deferred())
        return self._waiters[-1]

    def finish[R](self, then: Callable[[], R]) -> Deferred[R]:
        """Write the rest and call a function in the thread, or fail with the error of a write."""

        def work() -> R:
            self._write()
            self._append = None
            self._raise_error()
            return then()

        self._has_ended = True
        return self._worker.run(work)

    def abort(self) -> None:
        """Drop what is not written yet."""
        self._has_ended = True
        self._pieces, self._append = deque(), None

    def _raise_error(self) -> None:
        if self._error is not None:
            raise self._error

    def _is_full(self) -> bool:
        return self._is_writing and self._added - self._written > QUEUED_BYTES_MAX

    def _continue(self) -> None:
        if self._pieces and not self._is_writing and not self._has_ended:
            self._is_writing = True
            self._worker.run(self._write).addCallback(self._on_written)

    def _on_written(self, _: None) -> None:
        self._is_writing = False
        self._continue()
        while self._waiters and not self._is_full():
            self._waiters.pop(0).callback(None)

    def _write(self) -> None:
        """Write the pieces that are there now. This runs in the thread."""
        pieces, append = self._pieces, self._append
        data = b"".join([pieces.popleft() for _ in range(len(pieces))])
        try:
            if data and append is not None and self._error is None:
                append(data)
        except Exception as error:
            self._error = error
        self._written += len(data)


class ScratchFile:
    """A temporary file without a name. It is written from start to end, and can be read after L{finish}."""

    def __init__(self, worker: Worker | None = None, data_directory: str = "") -> None:
        """
        Make an empty file.

        @param worker: None to work in the caller's thread.
        @param data_directory: has the file if the system has no temporary directory that can be written.
        """
        self._worker = worker or Inline()
        self._data_directory = data_directory
        self._directory = ""
        self._memory = BytesIO()
        self._file: BinaryIO = self._memory
        self._queue = WriteQueue(self._worker, self._append)
        self._size = 0
        self._is_finished = False
        self.closed = False

    def write(self, data: bytes) -> None:
        """Add the next bytes. It raises a L{TxconsulError} that names the directory if a write has failed."""
        self._size += len(data)
        if self._size <= MEMORY_BYTES_MAX:
            self._memory.write(data)
        else:
            self._queue.add(data)

    def wait(self) -> Deferred[None] | None:
        """Return a Deferred to wait for before the next write, or None."""
        return self._queue.wait()

    def with_waits[R](self, steps: Steps[R]) -> Generator[object, None, R]:
        """
        Wrap steps that write to this file, for L{txconsul.system.scheduling.time_slices.TimeSlicer.run_with_waits}.
        """
        with closing(steps):
            while True:
                try:
                    next(steps)
                except StopIteration as end:
                    return cast(R, end.value)
                yield self.wait()

    def flush(self) -> None:
        """Do nothing. Only L{finish} waits for the writes."""

    def finish(self) -> Deferred[BinaryIO]:
        """Return this file at its start when all is written, or fail as L{write} does."""
        self._is_finished = True
        return succeed(self._rewind()) if self._size <= MEMORY_BYTES_MAX else self._queue.finish(self._rewind)

    def _rewind(self) -> BinaryIO:
        self._file.seek(0)
        return cast(BinaryIO, self)

    def read(self, size: int = -1) -> bytes:
        return self._file.read(size)

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        return self._file.seek(offset, whence)

    def tell(self) -> int:
        return self._file.tell() if self._is_finished else self._size

    def close(self) -> None:
        """Delete the file, without waiting for that."""
        if self.closed:
            return
        self.closed = True
        self._queue.abort()
        if self._size > MEMORY_BYTES_MAX:
            try:
                self._worker.run(self._delete)
            except RuntimeError:  # the agent has stopped, and closed the thread
                self._delete()
        self._memory.close()

    # ---- in the thread ----

    def _append(self, data: bytes) -> None:
        try:
            if self._file is self._memory:
                self._file = self._create()
                self._file.write(self._memory.getvalue())
                self._memory.close()
            self._file.write(data)
            self._file.flush()
        except OSError as error:
            place = f" in {self._directory}" if self._directory else ""
            raise TxconsulError(
                f"cannot write a temporary file for the snapshot{place}: {error.strerror}. The agent's variable"
                " TMPDIR selects the directory"
            ) from None

    def _create(self) -> BinaryIO:
        try:
            self._directory = tempfile.gettempdir()
            return tempfile.TemporaryFile(dir=self._directory)
        except OSError:
            if not self._data_directory:
                raise
        self._directory = self._data_directory
        return tempfile.TemporaryFile(dir=self._directory)

    def _delete(self) -> None:
        with suppress(OSError):  # it repeats a write that has failed
            self._file.close()
