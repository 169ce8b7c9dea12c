"""Write log lines in a thread, so that a hanging disk or a full pipe does not stop the agent."""

from __future__ import annotations

import os
import sys
import time
import typing
from collections.abc import Callable
from threading import Condition, Thread

from txconsul.agent.logs.file import CannotLog
from txconsul.errors import error_text

#: The maximum number of characters that wait for a destination. Further lines are dropped.
QUEUED_MAX = 4 * 1024 * 1024
#: Maximum seconds for which L{LogThread.flush} waits.
FLUSH_SECONDS = 0.01
#: Maximum seconds for which a process that ends waits for its last lines.
CLOSE_SECONDS = 5.0


class Out(typing.Protocol):
    """The destination of log lines: standard output, a file, or a L{LogFile<txconsul.agent.logs.file.LogFile>}."""

    def write(self, text: str, /) -> object:
        """Write a line."""

    def flush(self) -> object:
        """Flush the buffer."""


class LogThread:
    """
    An L{Out} that passes its lines to another one, in order. It is thread-safe.

    @ivar error: why the last lines were not written; empty if they were.
    """

    def __init__(
        self, out: Out, describe_loss: Callable[[int], str], seconds: Callable[[], float] = time.monotonic
    ) -> None:
        """
        Prepare to pass lines on.

        @param describe_loss: returns a line that says how many lines were dropped.
        @param seconds: a monotonic clock.
        """
        for stream in (sys.__stdout__, sys.__stderr__):
            # At its exit, Python flushes these. It would wait for ever for the lock of a thread that cannot write.
            if stream is not None and out is stream:
                out = os.fdopen(stream.fileno(), "w", encoding=stream.encoding, errors=stream.errors, closefd=False)
        self._out = out
        self._describe_loss = describe_loss
        self._queued: list[str] = []
        self._size = self._dropped = 0
        self._writing = self._is_slow = self._closed = False
        self._seconds, self._progress_at = seconds, 0.0
        self.error = ""
        self._start()

    def _start(self) -> None:
        self._process, self._changed = os.getpid(), Condition()
        self._thread = Thread(target=self._write_queued, name="log", daemon=True)
        self._thread.start()

    @property
    def stalled_seconds(self) -> float:
        """See L{LogDestination<txconsul.agent.logs.watch.LogDestination>}."""
        return self._seconds() - self._progress_at if self._writing else 0.0

    def try_again(self) -> None:
        """Write an empty text, unless lines wait. That opens a file, and repeats the line about lost ones."""
        if self._is_idle():
            self.write("")

    def write(self, text: str, /) -> None:
        """Queue a line."""
        if self._process != os.getpid():  # twistd has forked to become a daemon, which has ended the thread
            self._start()
        with self._changed:
            if self._size >= QUEUED_MAX:
                self._dropped += 1
                return
            self._queued.append(text)
            self._size += len(text)
            self._changed.notify_all()

    def flush(self) -> None:
        """Wait briefly until all lines are written. After one timeout, do not wait until the thread has caught up."""
        with self._changed:
            if not self._is_slow:
                self._is_slow = not self._changed.wait_for(self._is_idle, FLUSH_SECONDS)

    def close(self) -> None:
        """Write the last lines, and end the thread."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()
        self._thread.join(CLOSE_SECONDS)

    def _is_idle(self) -> bool:
        return not (self._queued or self._writing)

    def _write_queued(self) -> None:
        lost_count = 0
        while True:
            with self._changed:
                self._writing = False
                self._is_slow = self._is_slow and bool(self._queued)
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._queued or self._closed)
                if not self._queued:
                    return
                self._progress_at = self._seconds()
                lines, lost_count = self._queued, lost_count + self._dropped
                self._queued, self._size, self._dropped, self._writing = [], 0, 0, True
            error = ""
            for line in lines:
                if error := self._attempt(self._out.write, line):
                    lost_count += bool(line)
            if lost_count and not (error := self._attempt(self._out.write, self._describe_loss(lost_count))):
                lost_count = 0
            self.error = self._attempt(self._out.flush) or error

    def _attempt(self, call: Callable[..., object], *arguments: str) -> str:
        """Call a method of the destination, and return its error; empty if it has succeeded."""
        try:
            call(*arguments)
        except (OSError, ValueError, CannotLog) as error:  # the disk is full, or the pipe is closed
            return getattr(error, "strerror", None) or error_text(error)
        finally:
            self._progress_at = self._seconds()
        return ""
