"""
Where audit events go: files and syslog.

Events are collected for a moment and written together, because one write for each would take longer than making them.
Delivery is best-effort: no request waits for a sink. A sink that cannot write keeps its latest events and tries again.
The sinks are used only by a worker, so a hanging disk does not stop the agent.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Protocol

from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import LogEvent, Logger

from txconsul.agent.logs.file import CannotLog, LogFile
from txconsul.agent.logs.syslog import Syslog, known_facility
from txconsul.agent.timers import cancel
from txconsul.configuration.sections.audit import AuditSink
from txconsul.metrics.jobs import Job
from txconsul.storage.disk_thread import Inline, Worker

#: Seconds for which events are collected, and their bytes that are written at once.
FLUSH_SECONDS, FLUSH_BYTES = 0.1, 1 << 18
#: Seconds before a sink that takes fewer events than there are gets the next ones.
BUSY_SECONDS = 0.005
#: Seconds before another attempt, if a sink cannot write.
RETRY_SECONDS = 1.0
#: Maximum bytes of events that are buffered for a sink. The oldest are lost first.
QUEUED_BYTES_MAX = 8 << 20
#: The name of the program in syslog's lines, and their severity, "notice".
_SYSLOG_TAG, _SYSLOG_SEVERITY = "consul-audit", 5
#: The permissions of a directory that is made for a file.
_DIRECTORY_MODE = 0o700


class AuditDestination(Protocol):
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
        self.reopen, self.close = self._file.reopen, self._file.close

    def put(self, lines: bytes) -> int:
        """See L{AuditDestination}."""
        self._file.append(lines)
        return len(lines)


class _Syslog:
    def __init__(self, facility: str) -> None:
        self._syslog = Syslog(known_facility(facility), tag=_SYSLOG_TAG)
        self.close = self._syslog.close

    def put(self, lines: bytes) -> int:
        """See L{AuditDestination}."""
        now, done = time.time(), 0
        for line in lines.splitlines(keepends=True):
            if not self._syslog.send(line[:-1].decode(), _SYSLOG_SEVERITY, now):
                if not self._syslog.is_open:
                    raise OSError("syslog does not run")
                break
            done += len(line)
        return done

    def reopen(self) -> None:
        """See L{AuditDestination}. The connection is renewed whenever syslog restarts."""


def opener(sink: AuditSink, facility: str) -> Callable[[], AuditDestination]:
    """The function that opens a sink's destination. It may raise L{CannotLog}. @param facility: of syslog."""
    return (lambda: _File(sink)) if sink.path else (lambda: _Syslog(facility))


class _Sink:
    """A destination with the events that it has not taken yet."""

    def __init__(self, name: str, open: Callable[[], AuditDestination], log: Logger) -> None:
        self._log = log
        self._name = name
        self._open = open
        self._destination: AuditDestination | None = None
        self._batches: deque[bytes] = deque()
        self._bytes = self._lost = 0
        self._failed = False
        self._retry_at = 0.0
        #: Why it does not take its events; empty if it does.
        self.error = ""

    def write(self, events: bytes, lost: int, now: float) -> float:
        """
        Write events, and those that are left.

        @param lost: the number of events that were dropped before these.
        @return: seconds until the next attempt; 0 if nothing is left.
        """
        self._lost += lost
        self._failed = self._failed or lost > 0
        if events:
            self._batches.append(events)
            self._bytes += len(events)
        if now >= self._retry_at:
            try:
                self._write_batches()
            except (OSError, CannotLog) as error:
                self._retry_at = now + RETRY_SECONDS
                self._log_failure(getattr(error, "strerror", None) or str(error))
        while self._bytes > QUEUED_BYTES_MAX:
            self._log_failure("there are more events than it takes")
            dropped = self._batches.popleft()
            self._bytes -= len(dropped)
            self._lost += dropped.count(b"\n")
        if self._batches:
            return max(self._retry_at - now, BUSY_SECONDS)
        if self._failed:
            self._log.warn("Audit events are written again: sink={name} lost={lost}", name=self._name, lost=self._lost)
            self._failed, self._lost, self.error = False, 0, ""
        return 0.0

    def _write_batches(self) -> None:
        if self._destination is None:
            self._destination = self._open()
        while self._batches:
            batch = self._batches[0]
            done = self._destination.put(batch)
            self._bytes -= done
            if done < len(batch):
                self._batches[0] = batch[done:]
                return
            self._batches.popleft()

    def _log_failure(self, reason: str) -> None:
        self.error = f"sink {self._name}: {reason}"
        if not self._failed:
            self._failed = True
            self._log.error(
                "Audit events cannot be written, and the oldest will be lost: sink={name} error={reason}",
                name=self._name,
                reason=reason,
            )

    def reopen(self) -> None:
        """See L{AuditDestination}."""
        try:
            if self._destination is not None:
                self._destination.reopen()
        except OSError as error:
            self._log.error("Cannot reopen the audit log: sink={name} error={error}", name=self._name, error=error)

    def close(self) -> None:
        """Release the destination."""
        if self._destination is not None:
            self._destination.close()


class AuditSinks:
    """All sinks of an agent."""

    _log = Logger("txconsul.agent")

    def __init__(self, clock: IReactorTime, worker: Worker | None = None) -> None:
        """@param worker: writes the events; None to do that in the caller's thread."""
        self._clock = clock
        self._worker = worker or Inline()
        self.job = Job("audit_log", clock.seconds)
        self._sinks: list[_Sink] = []
        self._events: deque[bytes] = deque()
        self._bytes = self._lost = self._writes = 0
        self._reopen = False
        self._call: IDelayedCall | None = None
        #: What the sinks have logged in the worker. Log observers must run in the reactor's thread.
        self._logged: deque[LogEvent] = deque()

    def change(self, destinations: Iterable[tuple[str, Callable[[], AuditDestination]]]) -> None:
        """Write to these destinations from now on. @param destinations: names, and see L{opener}."""
        self._write()
        for sink in self._sinks:
            self._worker.run(sink.close).addErrback(lambda reason: self._log.failure("Cannot close a sink", reason))
        log = Logger(self._log.namespace, observer=self._logged.append)  # type: ignore[arg-type]
        self._sinks = [_Sink(name, open, log) for name, open in destinations]
        cancel(self._call)
        self._call = None

    def reopen(self) -> None:
        """Write the collected events, and continue with new files where the old ones were moved."""
        self._reopen = True
        self._flush()

    def write(self, event: bytes) -> None:
        """Queue an encoded event. It is written with the next batch."""
        self._events.append(event)
        self._bytes += len(event)
        if self._writes:
            self._drop_oldest()
        elif self._call is None:
            self._call = self._clock.callLater(FLUSH_SECONDS, self._flush)
        elif self._bytes >= FLUSH_BYTES:
            self._flush()

    def _drop_oldest(self) -> None:
        if self._bytes > QUEUED_BYTES_MAX and not self._lost:
            self._log.error("Audit events wait for the disk, and the oldest will be lost")
        while self._bytes > QUEUED_BYTES_MAX:
            self._bytes -= len(self._events.popleft())
            self._lost += 1

    def _flush(self) -> None:
        if not self._writes:  # otherwise the end of that write does it
            self._write()

    def _write(self) -> None:
        cancel(self._call)
        self._call = None
        events, lost, reopen = b"".join(self._events), self._lost, self._reopen
        self._events.clear()
        self._bytes, self._lost, self._reopen = 0, 0, False
        if not self._sinks:
            return
        self.job.started()
        self._writes += 1
        written = self._worker.run(_write_to, self._sinks, events, lost, reopen, self._clock.seconds())
        written.addErrback(lambda reason: self._log.failure("Cannot write audit events", reason))
        written.addCallback(self._write_finished)

    def _write_finished(self, wait: float | None) -> None:
        self._writes -= 1
        if errors := [sink.error for sink in self._sinks if sink.error]:
            self.job.failed("; ".join(errors))
        else:
            self.job.succeeded()
        while self._logged:
            self._log.observer(self._logged.popleft())
        if self._events or self._reopen:
            wait = 0.0 if self._reopen or self._bytes >= FLUSH_BYTES else min(wait or FLUSH_SECONDS, FLUSH_SECONDS)
        if wait is not None and self._sinks and not self._writes:
            self._call = self._clock.callLater(wait, self._flush)


def _write_to(sinks: list[_Sink], events: bytes, lost: int, reopen: bool, now: float) -> float | None:
    """Write events to all sinks. Return the seconds until the next attempt; None if nothing is left."""
    waits = [wait for sink in sinks if (wait := sink.write(events, lost, now))]
    for sink in sinks if reopen else ():
        sink.reopen()
    return min(waits, default=None)
