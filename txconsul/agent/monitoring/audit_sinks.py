"""
Where audit events go: files and syslog.

Events are collected for a moment and written together, because one write for each would take longer than making them.
Delivery is best-effort: no request waits for a sink. A sink that cannot write keeps its latest events and tries again.
Each sink has its own queue and thread, so a hanging disk stops neither the agent nor another sink.
"""

from __future__ import annotations

import os
import time
import typing
from collections import deque
from collections.abc import Iterable

from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.destination_worker import HANG_SECONDS, HANGS, DestinationWorker, NewWorker, raise_if_refused
from txconsul.agent.logs.file import CannotLog, LogFile
from txconsul.agent.logs.syslog import Syslog
from txconsul.configuration.sections.audit import AuditSink
from txconsul.errors import error_text
from txconsul.metrics.jobs import Job
from txconsul.system.scheduling.timers import cancel

#: Seconds for which events are collected, and their bytes that are written at once.
FLUSH_SECONDS, FLUSH_BYTES = 0.1, 1 << 18
#: Seconds before a sink that takes fewer events than there are gets the next ones.
BUSY_SECONDS = 0.005
#: Seconds before another attempt, if a sink cannot write.
RETRY_SECONDS = 1.0
#: Maximum bytes of events that are buffered for a sink. The oldest are lost first.
QUEUED_BYTES_MAX = 8 << 20
#: Seconds for which a reload waits to learn whether a new file can be written.
CHECK_SECONDS = 2.0
#: The name of the program in syslog's lines, and their severity, "notice".
_SYSLOG_TAG, _SYSLOG_SEVERITY = "consul-audit", 5
#: The permissions of a directory that is made for a file.
_DIRECTORY_MODE = 0o700

_log = Logger("txconsul.agent")


class AuditDestination(typing.Protocol):
    """A file or syslog."""

    def put(self, lines: bytes) -> int:
        """Write lines. @return: how many of the bytes are written. @raise OSError: none, and this is why."""

    def reopen(self) -> None:
        """If it was moved, continue with a new one. @raise OSError: the old one is still used."""

    def close(self) -> object:
        """Release it."""


class _File:
    """@raise CannotLog: the file cannot be written."""

    def __init__(self, sink: AuditSink) -> None:
        setting = f"audit.sink {sink.name}:"
        try:
            os.makedirs(os.path.dirname(sink.path) or os.curdir, _DIRECTORY_MODE, exist_ok=True)
        except OSError as error:
            raise CannotLog(f"{setting} {sink.path}: {error.strerror}") from error
        self._file = LogFile(
            sink.path,
            rotate_bytes=sink.rotate_bytes,
            rotate_seconds=sink.rotate_seconds,
            archives=sink.archives,
            mode=sink.mode,
            setting=setting,
        )
        self._file.open()
        self.reopen, self.close = self._file.reopen, self._file.close

    def put(self, lines: bytes) -> int:
        """See L{AuditDestination}."""
        self._file.append(lines)
        return len(lines)


class _Syslog:
    def __init__(self, facility: str) -> None:
        self._syslog = Syslog(facility, tag=_SYSLOG_TAG)
        self.close = self._syslog.close

    def put(self, lines: bytes) -> int:
        """See L{AuditDestination}."""
        now, done = time.time(), 0
        if self._syslog.stalled_seconds >= HANG_SECONDS:
            raise OSError(HANGS)
        for line in lines.splitlines(keepends=True):
            if not self._syslog.send(line[:-1].decode(), _SYSLOG_SEVERITY, now):
                if not self._syslog.is_open:
                    raise OSError("syslog does not run")
                break
            done += len(line)
        return done

    def reopen(self) -> None:
        """See L{AuditDestination}. The connection is renewed whenever syslog restarts."""


def check_file(sink: AuditSink) -> None:
    """Raise L{CannotLog} if a sink's file is known not to be writable. This blocks for up to L{CHECK_SECONDS}."""
    if sink.path:
        raise_if_refused(lambda: _File(sink).close(), CHECK_SECONDS)


class _Output:
    """A destination that is opened when it is needed. Only the sink's thread uses it."""

    def __init__(self, settings: AuditSink, facility: str) -> None:
        self._settings, self._facility = settings, facility
        self._destination: AuditDestination | None = None

    def put(self, lines: bytes) -> int:
        """See L{AuditDestination}. It may also raise L{CannotLog}."""
        if self._destination is None:
            self._destination = _File(self._settings) if self._settings.path else _Syslog(self._facility)
        return self._destination.put(lines)

    def reopen(self) -> None:
        """See L{AuditDestination}."""
        if self._destination is not None:
            self._destination.reopen()

    def close(self, last_lines: bytes) -> None:
        """Write the last lines, and release the destination."""
        try:
            if last_lines:
                self.put(last_lines)
        finally:
            if self._destination is not None:
                self._destination.close()


class _Sink:
    """A destination with the events that it has not taken yet. Its thread has at most one task."""

    def __init__(self, settings: AuditSink, facility: str, clock: IReactorTime, new_worker: NewWorker) -> None:
        self._name, self._clock = settings.name, clock
        self._output = _Output(settings, facility)
        self.thread = new_worker(settings.path or "syslog")
        self._worker = DestinationWorker(self.thread, clock, lambda: self._report_failure(HANGS))
        self.job = Job("audit_log", clock.seconds, settings.name)
        self._batches: deque[bytes] = deque()
        self._bytes = self._lost = 0
        self._is_working = self._has_failed = self._is_closed = False
        #: The number of batches that are written before the file is reopened; None if it is not to be reopened.
        self._before_reopening: int | None = None
        self._pause: IDelayedCall | None = None
        self.add(b"")  # this opens the destination, so a fault shows before the first request

    def add(self, batch: bytes) -> None:
        """Queue events, and write them unless the sink is busy or pauses after a failure."""
        if batch or not self._batches:
            self._batches.append(batch)
            self._bytes += len(batch)
            self._drop_oldest()
        self._work()

    def reopen(self) -> None:
        """After the queued events, continue with a new file if the old one was moved."""
        self._before_reopening = 0 if self._has_failed else len(self._batches)
        self._work()

    def close(self) -> None:
        """Give the last events to the thread, and let it release the destination."""
        self._is_closed = True
        cancel(self._pause)
        self._worker.stop_watching()
        self.thread.run(self._output.close, b"".join(self._batches)).addErrback(
            self._log_error, "The last audit events are lost"
        )
        self._batches.clear()

    def _take(self) -> bytes:
        batch = self._batches.popleft()
        self._bytes -= len(batch)
        self._before_reopening = self._before_reopening and self._before_reopening - 1
        return batch

    def _drop_oldest(self) -> None:
        while self._bytes > QUEUED_BYTES_MAX:
            self._lost += self._take().count(b"\n")
            if not self._has_failed:
                self._report_failure("there are more events than it takes")

    def _work(self) -> None:
        if self._is_working or self._is_closed or (self._pause is not None and self._pause.active()):
            return
        if self._before_reopening == 0:
            self._is_working, self._before_reopening = True, None
            reopening = self._worker.run(self._output.reopen)
            reopening.addErrback(self._log_error, "Cannot reopen the audit log").addCallback(self._on_reopened)
        elif self._batches:
            batches, bytes_to_keep = [], self._bytes - FLUSH_BYTES
            while self._batches and self._bytes > bytes_to_keep and self._before_reopening != 0:
                batches.append(self._take())
            self._is_working, lines = True, b"".join(batches)
            writing = self._worker.run(self._output.put, lines)
            writing.addCallbacks(self._on_written, self._on_failure, (lines,), errbackArgs=(lines,))

    def _on_reopened(self, _: None) -> None:
        self._is_working = False
        self.add(b"")  # only a write ends a failure

    def _on_written(self, done: int, lines: bytes) -> None:
        self._is_working = False
        if done < len(lines):
            self._try_again(lines[done:], BUSY_SECONDS)
            return
        if not (self._has_failed and self._batches):
            self.job.succeeded()
            if self._has_failed:
                _log.warn("Audit events are written again: sink={name} lost={lost}", name=self._name, lost=self._lost)
                self._has_failed, self._lost = False, 0
        self._work()

    def _on_failure(self, reason: Failure, lines: bytes) -> None:
        self._is_working = False
        if not (reason.check(OSError, CannotLog) or self._has_failed):
            _log.failure("Cannot write audit events", reason)
        self._report_failure(getattr(reason.value, "strerror", None) or reason.getErrorMessage())
        self._try_again(lines, RETRY_SECONDS)

    def _try_again(self, lines: bytes, seconds: float) -> None:
        if not self._is_closed:
            self._batches.appendleft(lines)
            self._bytes += len(lines)
            self._drop_oldest()
            self._pause = self._clock.callLater(seconds, self._work)

    def _report_failure(self, reason: str) -> None:
        self.job.failed(reason, lasting=True)
        if not self._has_failed:
            self._has_failed = True
            _log.error(
                "Audit events cannot be written, and the oldest will be lost: sink={name} error={reason}",
                name=self._name,
                reason=reason,
            )

    def _log_error(self, reason: Failure, text: str) -> None:
        _log.error("{text}: sink={name} error={error}", text=text, name=self._name, error=error_text(reason))


class AuditSinks:
    """All sinks of an agent."""

    def __init__(self, clock: IReactorTime, facility: str, new_worker: NewWorker) -> None:
        """
        Prepare to write the audit log.

        @param facility: of syslog, one of L{FACILITIES<txconsul.agent.logs.syslog.FACILITIES>}.
        """
        self._clock, self._facility, self._new_worker = clock, facility, new_worker
        self._sinks: dict[AuditSink, _Sink] = {}
        self._events: list[bytes] = []
        self._bytes = 0
        self._call: IDelayedCall | None = None

    @property
    def jobs(self) -> list[Job]:
        """Return the job of each sink."""
        return [sink.job for sink in self._sinks.values()]

    def change(self, settings: Iterable[AuditSink]) -> None:
        """Write to these sinks from now on. A sink that stays keeps its events and its thread, and is reopened."""
        self.reopen()
        old_sinks = self._sinks
        self._sinks = {
            one: old_sinks.pop(one) if one in old_sinks else _Sink(one, self._facility, self._clock, self._new_worker)
            for one in settings
        }
        for sink in old_sinks.values():
            sink.close()
            sink.thread.close()

    def close(self) -> None:
        """Write the last events, because the agent stops. The agent waits briefly for the threads, and closes them."""
        self._flush()
        sinks, self._sinks = self._sinks, {}
        for sink in sinks.values():
            sink.close()

    def reopen(self) -> None:
        """Write the collected events, and continue with new files where the old ones were moved."""
        self._flush()
        for sink in self._sinks.values():
            sink.reopen()

    def write(self, event: bytes) -> None:
        """Queue an encoded event. It is written with the next batch."""
        self._events.append(event)
        self._bytes += len(event)
        if self._bytes >= FLUSH_BYTES:
            self._flush()
        elif self._call is None:
            self._call = self._clock.callLater(FLUSH_SECONDS, self._flush)

    def _flush(self) -> None:
        cancel(self._call)
        batch, self._events, self._bytes, self._call = b"".join(self._events), [], 0, None
        for sink in self._sinks.values() if batch else ():
            sink.add(batch)
