"""
Takes snapshots on a schedule while this server leads, verifies them, and deletes old ones.

A file gets its final name only after its verification. Names have the time, so each leader knows from the storage
when the last snapshot was taken.
"""

from __future__ import annotations

import calendar
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from math import nan
from threading import Event
from typing import NamedTuple

from twisted.application.service import Service
from twisted.internet.defer import Deferred, DeferredLock
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.snapshots.archive_verification import Restored, VerificationFailed, Verify
from txconsul.agent.snapshots.storage import Storage
from txconsul.agent.timers import cancel
from txconsul.backoff import Backoff
from txconsul.door.server_context import ArchiveAccess, SnapshotDownload
from txconsul.errors import TxconsulError
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Gauge, Metrics
from txconsul.storage.disk_thread import Worker

#: The pauses after failures. None is longer than half of the interval.
RETRY = Backoff(5.0, 300.0, factor=1.5)
#: The age at which an unverified file is deleted, in seconds. Until then, another server may be writing it.
ABANDONED_SECONDS = 86400
_VERIFIED, _UNVERIFIED = ".snap", ".unproven"
_TIME = "%Y%m%dT%H%M%SZ"


class ArchiveNames:
    """
    The names of one datacenter's archives: C{consul-dc1-20260131T120000Z.snap}.

    Consul Enterprise's own are C{consul-NUMBER.snap}. They and all other files are never touched.
    """

    def __init__(self, datacenter: str) -> None:
        self._datacenter = datacenter
        self._pattern = re.compile(rf"consul-{re.escape(datacenter)}-(\d{{8}}T\d{{6}}Z)(\.\w+)")

    def name(self, taken: int, ending: str = _VERIFIED) -> str:
        """Return the file name for a snapshot. @param taken: its time, in seconds since 1970."""
        return f"consul-{self._datacenter}-{time.strftime(_TIME, time.gmtime(taken))}{ending}"

    def times(self, names: Mapping[str, int], ending: str = _VERIFIED) -> dict[int, str]:
        """The names with this ending by their times, the oldest first."""
        by_time = {}
        for name in sorted(names):
            match = self._pattern.fullmatch(name)
            if match and match[2] == ending:
                try:
                    by_time[calendar.timegm(time.strptime(match[1], _TIME))] = name
                except ValueError:
                    continue  # the 31st of February
        return by_time


class Archiving(NamedTuple):
    """Stores and deletes the archives of one destination. Its methods block, so they run in a thread."""

    storage: Storage
    names: ArchiveNames
    verify: Verify
    retain: int

    def store(self, saved: SnapshotDownload, taken: int, stopped: Event) -> Restored:
        """
        Store an archive, verify it, and give it its final name.

        @raise Exception: a step failed. The file is deleted.
        """
        unverified = self.names.name(taken, _UNVERIFIED)
        try:
            self.storage.put(unverified, _until_stopped(stopped, saved.pieces))
            with self.storage.read(unverified) as path:
                restored = self.verify(path, stopped)
            if restored.index != saved.index:
                raise VerificationFailed(f"{unverified} has the index {restored.index}, but {saved.index} was written")
            self.storage.rename(unverified, self.names.name(taken))
        except BaseException:
            self._delete([unverified])
            raise
        return restored

    def clean(self, now: float) -> list[str]:
        """Delete the archives beyond C{retain}, and abandoned files. @return: the errors."""
        try:
            sizes = self.storage.sizes()
        except (TxconsulError, OSError) as error:
            return [str(error)]
        verified, unverified = self.names.times(sizes), self.names.times(sizes, _UNVERIFIED)
        old = list(verified.values())[: -self.retain] if self.retain else []
        problems = self._delete(old + [name for taken, name in unverified.items() if taken < now - ABANDONED_SECONDS])
        oldest_kept = list(verified)[-self.retain] if 0 < self.retain <= len(verified) else 0

        def is_obsolete(name: str) -> bool:
            """Whether a deleted file's versions may go. Those of a recent archive stay, to undo its deletion."""
            file = {name: 0}
            return bool(self.names.times(file, _UNVERIFIED)) or any(at < oldest_kept for at in self.names.times(file))

        try:
            self.storage.purge(is_obsolete)
        except (TxconsulError, OSError) as error:
            problems.append(f"old versions: {error}")
        return problems

    def _delete(self, names: list[str]) -> list[str]:
        problems = []
        for name in names:
            try:
                self.storage.delete(name)
            except FileNotFoundError:
                continue
            except (TxconsulError, OSError) as error:
                problems.append(f"{name}: {error}")
        return problems


class _Stopped(Exception):
    """This server does not lead any more."""


def _until_stopped(stopped: Event, pieces: Iterator[bytes]) -> Iterator[bytes]:
    for piece in pieces:
        if stopped.is_set():
            raise _Stopped
        yield piece


class ScheduledSnapshots(Service):
    """While leading: take a snapshot whenever the newest one in a storage is older than the interval."""

    _log = Logger()

    def __init__(
        self,
        destinations: Sequence[Archiving],
        archives: ArchiveAccess,
        worker: Worker,
        interval: float,
        clock: IReactorTime,
        now_utc: Callable[[], float],
        metrics: Metrics,
    ) -> None:
        """
        @param destinations: each has its own schedule, so one that fails does not stop the others.
        @param worker: runs their blocking work.
        @param interval: seconds between two snapshots.
        @param now_utc: the time of day, in seconds since 1970.
        """
        self._destinations, self._archives, self._worker = destinations, archives, worker
        self._interval, self._clock, self._now_utc = interval, clock, now_utc
        self._next: dict[Archiving, IDelayedCall] = {}
        self._one_at_a_time = DeferredLock()
        self._stopped = Event()
        self._newest: dict[Archiving, tuple[int, int]] = {}  # time and size
        self._failed_attempts: dict[Archiving, int] = {}
        self._jobs = {one: Job("backup", clock.seconds, one.storage.location) for one in destinations}
        self.jobs = self._jobs.values()
        self._durations = metrics.sample("snapshot_agent.time")
        self._failures = metrics.counter("snapshot_agent.failures")
        metrics.gauges(self._gauges)

    def startService(self) -> None:
        """Start the schedule; this server has become the leader."""
        super().startService()
        self._stopped = Event()
        for archiving in self._destinations:
            self._jobs[archiving].due_in(0)
            self._check_schedule(archiving, self._stopped)

    def stopService(self) -> None:
        """Stop the schedule and cancel a running snapshot; leadership was lost, or the server stops."""
        super().stopService()
        self._stopped.set()
        self._newest.clear()
        self._failed_attempts.clear()
        for call in self._next.values():
            cancel(call)

    def _gauges(self) -> Iterator[Gauge]:
        """Report the last snapshot of the destination that is furthest behind, so that one alert covers all."""
        is_known = len(self._newest) == len(self._destinations)
        taken, size = min(self._newest.values()) if is_known else (nan, nan)
        yield Gauge("snapshot_agent.last_success", taken)
        yield Gauge("snapshot_agent.size", size)

    def _check_schedule(self, archiving: Archiving, stopped: Event) -> None:
        taking = self._one_at_a_time.run(lambda: Deferred.fromCoroutine(self._take_if_due(archiving, stopped)))
        taking.addErrback(self._on_failure, archiving, stopped).addCallback(self._check_later, archiving, stopped)

    def _check_later(self, seconds: float, archiving: Archiving, stopped: Event) -> None:
        if not stopped.is_set():
            self._jobs[archiving].due_in(seconds)
            self._next[archiving] = self._clock.callLater(seconds, self._check_schedule, archiving, stopped)

    def _on_failure(self, reason: Failure, archiving: Archiving, stopped: Event) -> float:
        """Report a failure. @return: seconds until the next attempt."""
        if stopped.is_set():
            return 0.0
        self._failed_attempts[archiving] = failures = self._failed_attempts.get(archiving, 0) + 1
        seconds = min(RETRY.pause(failures), self._interval / 2)
        self._jobs[archiving].failed(reason.getErrorMessage())
        self._failures.add()
        text = "The scheduled snapshot failed, the next try is in {seconds:.3g} s: error={error}"
        if reason.check(TxconsulError, OSError):
            self._log.error(text, seconds=seconds, error=reason.getErrorMessage())
        else:
            self._log.failure(text, reason, seconds=seconds, error=reason.getErrorMessage())
        return seconds

    async def _take_if_due(self, archiving: Archiving, stopped: Event) -> float:
        """Take a snapshot if it is time for one. @return: seconds until the next one."""
        sizes = await self._worker.run(archiving.storage.sizes)
        if stopped.is_set():
            return 0.0
        times, now = archiving.names.times(sizes), self._now_utc()
        last, job = max(times, default=0), self._jobs[archiving]
        if last:
            self._newest[archiving] = last, sizes[times[last]]
            job.succeeded_earlier(now - last)
        if last <= now < last + self._interval:  # a time in the future says nothing: a clock was wrong
            self._failed_attempts.pop(archiving, None)
            job.idle()
            return last + self._interval - now
        started, taken = self._clock.seconds(), max(int(now), last + 1)
        saved = await self._archives.save()
        restored = await self._worker.run(archiving.store, saved, taken, stopped)
        if stopped.is_set():
            return 0.0
        seconds = self._clock.seconds() - started
        self._newest[archiving] = taken, restored.size
        self._failed_attempts.pop(archiving, None)
        job.succeeded()
        job.started()  # the deletion may hang, too
        self._durations.add(seconds * 1000)
        self._log.info(
            "Stored and verified {name}: index={index} records={records} keys={keys} bytes={size}",
            name=archiving.names.name(taken),
            index=restored.index,
            records=restored.records,
            keys=restored.keys,
            size=restored.size,
        )
        for problem in await self._worker.run(archiving.clean, now):
            self._log.warn("Cannot delete an old snapshot: {problem}", problem=problem)
        return max(0.0, self._interval - seconds)
