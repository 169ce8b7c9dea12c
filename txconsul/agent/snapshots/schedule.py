"""
Takes snapshots on a schedule while this server leads, verifies them, and deletes old ones.

A file gets its final name only after its verification. Names have the time, so each leader knows from the storage
when the last snapshot was taken. Each destination has its own schedule and thread, so one that fails or hangs does not
stop the others.
"""

from __future__ import annotations

import calendar
import re
import time
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from math import nan
from threading import Event
from typing import NamedTuple, TypeVar

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.destination_worker import HANGS, DestinationWorker, NewWorker
from txconsul.agent.snapshots.archive_verification import Restored, Trial, VerificationFailed, Verify
from txconsul.agent.snapshots.spared_archives import SparedArchives, archives_to_spare
from txconsul.agent.snapshots.storage import Storage
from txconsul.agent.timers import cancel
from txconsul.backoff import Backoff
from txconsul.door.server_context import ArchiveAccess, SnapshotDownload
from txconsul.errors import TxconsulError, error_text
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Gauge, Metrics

T = TypeVar("T")

#: The pauses after failures. None is longer than half of the interval.
RETRY = Backoff(5.0, 300.0, factor=1.5)
#: A step with a whole archive, such as an upload, does not count as hanging while it may still have this speed.
SLOWEST_BYTES_PER_SECOND = 1 << 19
#: The same for the deletion of old archives, in seconds for each.
DELETION_SECONDS = 1.0
#: Seconds for which a new cluster's schedule waits for the first writes of its leader.
_FIRST_WRITES_SECONDS = 0.1
_VERIFIED, _UNVERIFIED = ".snap", ".unproven"
_TIME = "%Y%m%dT%H%M%SZ"

_log = Logger()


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

    def store(self, saved: SnapshotDownload, taken: int, stopped: Event, progress: Callable[[float], None]) -> Restored:
        """
        Store an archive, verify it, and give it its final name.

        @param progress: see L{DestinationWorker.progress}.
        @raise Exception: a step failed. The file is deleted.
        """
        unverified, size = self.names.name(taken, _UNVERIFIED), 0

        def pieces() -> Iterator[bytes]:
            nonlocal size
            for piece in saved.pieces:
                if stopped.is_set():
                    raise _Stopped
                size += len(piece)
                progress(0)
                yield piece
            progress(size / SLOWEST_BYTES_PER_SECOND)

        try:
            self.storage.put(unverified, pieces())
            progress(size / SLOWEST_BYTES_PER_SECOND)
            with self.storage.read(unverified) as archive:
                restored = self.verify(Trial(archive, self.storage.scratch, stopped, lambda: progress(0)))
            if restored.index != saved.index:
                raise VerificationFailed(f"{unverified} has the index {restored.index}, but {saved.index} was written")
            progress(size / SLOWEST_BYTES_PER_SECOND)
            self.storage.rename(unverified, self.names.name(taken))
        except BaseException:
            self._delete([unverified])
            raise
        return restored

    def surplus(self, sizes: Mapping[str, int], until: float, spared: Container[int] = ()) -> list[str]:
        """
        Return the names of the archives beyond C{retain}, and of the unverified files that were taken C{until} a time.

        Only the leader writes archives, so such a file is from a server that was killed or no longer leads.

        @param spared: the times of archives that stay in addition to C{retain}.
        """
        counted = [name for taken, name in self.names.times(sizes).items() if taken not in spared]
        old = counted[: -self.retain] if self.retain else []
        return old + [name for taken, name in self.names.times(sizes, _UNVERIFIED).items() if taken <= until]

    def clean(self, until: float, spared: Container[int] = ()) -> list[str]:
        """Delete the L{surplus} files. @return: the errors."""
        try:
            sizes = self.storage.sizes()
        except (TxconsulError, OSError) as error:
            return [str(error)]
        problems = self._delete(self.surplus(sizes, until, spared))
        verified = self.names.times(sizes)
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


class _Schedule:
    """
    The snapshots of one destination. At most one attempt runs, also if it began in an earlier term of this leader.

    @ivar newest: the time and the size of the newest archive. The time is 0 if an attempt has failed and no archive is
        known. None before the first result of a term.
    """

    def __init__(
        self,
        archiving: Archiving,
        spared: SparedArchives,
        archives: ArchiveAccess,
        new_worker: NewWorker,
        interval: float,
        clock: IReactorTime,
        now_utc: Callable[[], float],
        metrics: Metrics,
    ) -> None:
        self._archiving, self._spared, self._archives = archiving, spared, archives
        #: The spared archives that the log has named.
        self._named: set[int] = set()
        self._interval, self._clock, self._now_utc = interval, clock, now_utc
        self._location = archiving.storage.location
        self._thread = new_worker(self._location)
        self._worker = DestinationWorker(self._thread, clock, self._on_hang)
        self.job = Job("backup", clock.seconds, self._location)
        self.newest: tuple[int, float] | None = None
        self._stopped = Event()
        self._next: IDelayedCall | None = None
        self._is_attempting = False
        self._failed_attempts = 0
        self._durations = metrics.sample("snapshot_agent.time")
        self._failures = metrics.counter("snapshot_agent.failures")

    def warn_if_unusable(self) -> None:
        """Check the destination in its thread, and log a problem. So a follower names it before it leads."""
        self._thread.run(self._archiving.storage.check).addErrback(
            lambda reason: _log.warn(
                "Scheduled snapshots will fail while this server leads: destination={location} error={error}",
                location=self._location,
                error=error_text(reason),
            )
        )

    def start(self) -> None:
        """Start the schedule for a new term."""
        self._stopped = Event()
        self.job.due_in(0)
        if self._is_attempting:
            self._worker.watch()
        else:
            self._attempt()

    def stop(self) -> None:
        """End the schedule, and cancel a running snapshot."""
        self._stopped.set()
        self._worker.stop_watching()
        self.newest, self._failed_attempts = None, 0
        cancel(self._next)

    def _attempt(self) -> None:
        self._is_attempting, stopped = True, self._stopped
        taking = Deferred.fromCoroutine(self._take_if_due(stopped))
        taking.addErrback(self._on_failure, stopped).addCallback(self._attempt_later, stopped)

    def _attempt_later(self, seconds: float, stopped: Event) -> None:
        self._is_attempting = False
        if not self._stopped.is_set():
            seconds = 0.0 if stopped.is_set() else seconds
            self.job.due_in(seconds)
            self._next = self._clock.callLater(seconds, self._attempt)

    def _count_failure(self, error: str, *, lasting: bool = False) -> None:
        self.job.failed(error, lasting=lasting)
        self._failures.add()
        self.newest = self.newest or (0, nan)

    def _on_hang(self) -> None:
        self._count_failure(HANGS, lasting=True)
        _log.error(
            "The scheduled snapshot waits for a destination that hangs: destination={location} error={error}",
            location=self._location,
            error=HANGS,
        )

    def _on_failure(self, reason: Failure, stopped: Event) -> float:
        """Report a failure. @return: seconds until the next attempt."""
        if stopped.is_set():
            return 0.0
        self._failed_attempts += 1
        seconds, error = min(RETRY.pause(self._failed_attempts), self._interval / 2), error_text(reason)
        self._count_failure(error)
        text = "The scheduled snapshot failed, the next try is in {seconds:.3g} s: destination={location} error={error}"
        if reason.check(TxconsulError, OSError):
            _log.error(text, seconds=seconds, location=self._location, error=error)
        else:
            _log.failure(text, reason, seconds=seconds, location=self._location, error=error)
        return seconds

    async def _run(self, stopped: Event, work: Callable[..., T], *arguments: object, extra_seconds: float = 0.0) -> T:
        """Run a task in the destination's thread. @raise _Stopped: the term has ended before or during the task."""
        if not stopped.is_set():
            result = await self._worker.run(work, *arguments, extra_seconds=extra_seconds)
            if not stopped.is_set():
                return result
        raise _Stopped

    async def _clean(self, stopped: Event, until: int, files: int) -> None:
        seconds = files * DELETION_SECONDS
        for problem in await self._run(
            stopped, self._archiving.clean, until, self._spared.times, extra_seconds=seconds
        ):
            _log.warn("Cannot delete an old snapshot: {problem}", problem=problem)

    async def _spare_earlier(self, stopped: Event, sizes: Mapping[str, int]) -> None:
        """Spare the newest archive if it is from before this cluster, and name the spared ones in the log."""
        times = self._archiving.names.times(sizes)
        last, found = max(times, default=0), set[int]()
        if self._spared.must_add(last):
            if last:
                arguments = self._archiving.storage, times, self._worker.progress
                seconds = sizes[times[last]] / SLOWEST_BYTES_PER_SECOND
                found = await self._run(stopped, archives_to_spare, *arguments, extra_seconds=seconds)
            await self._spared.add(found, max(int(self._now_utc()), last + 1))
        present = times.keys() & self._spared.times
        for taken in sorted(present - self._named):
            _log.warn(
                "{name} may be the last backup of an earlier cluster. It stays in addition to retain, until you restore"
                " or delete it: destination={location}",
                name=times[taken],
                location=self._location,
            )
        self._named = present

    async def _take_if_due(self, stopped: Event) -> float:
        """Take a snapshot if it is time for one. @return: seconds until the next one."""
        archiving, job = self._archiving, self.job
        if not self._spared.are_known:
            return _FIRST_WRITES_SECONDS
        sizes = await self._run(stopped, archiving.storage.sizes)
        await self._spare_earlier(stopped, sizes)
        times, now = archiving.names.times(sizes), self._now_utc()
        last = max(times, default=0)
        if last:
            self.newest = last, sizes[times[last]]
            job.succeeded_earlier(now - last)
        await self._run(stopped, archiving.storage.check)
        is_due = not last <= now < last + self._interval  # a time in the future says nothing: a clock was wrong
        taken = max(int(now), last + 1) if is_due else last
        if surplus := archiving.surplus(sizes, taken, self._spared.times):  # first, since the disk may be full
            await self._clean(stopped, taken, len(surplus))
        if not is_due:
            self._failed_attempts = 0
            job.idle()
            return max(0.0, last + self._interval - self._now_utc())
        started = self._clock.seconds()
        saved = await self._archives.save()
        restored = await self._run(stopped, archiving.store, saved, taken, stopped, self._worker.progress)
        seconds = self._clock.seconds() - started
        self.newest, self._failed_attempts = (taken, restored.size), 0
        job.succeeded()
        self._durations.add(seconds * 1000)
        _log.info(
            "Stored and verified {name}: index={index} records={records} keys={keys} bytes={size}"
            " destination={location}",
            name=archiving.names.name(taken),
            index=restored.index,
            records=restored.records,
            keys=restored.keys,
            size=restored.size,
            location=self._location,
        )
        await self._clean(stopped, taken, len(surplus) + 1)
        job.idle()  # the deletion may have hung for a while
        return max(0.0, self._interval - seconds)


class ScheduledSnapshots(Service):
    """While leading: take a snapshot whenever the newest one in a storage is older than the interval."""

    def __init__(
        self,
        destinations: Sequence[Archiving],
        spared: SparedArchives,
        archives: ArchiveAccess,
        new_worker: NewWorker,
        interval: float,
        clock: IReactorTime,
        now_utc: Callable[[], float],
        metrics: Metrics,
    ) -> None:
        """
        Make a schedule for each destination, and check the destinations in the background.

        @param interval: seconds between two snapshots.
        @param now_utc: the time of day, in seconds since 1970.
        """
        self._schedules = [
            _Schedule(archiving, spared, archives, new_worker, interval, clock, now_utc, metrics)
            for archiving in destinations
        ]
        self.jobs = [schedule.job for schedule in self._schedules]
        metrics.gauges(self._gauges)
        for schedule in self._schedules:
            schedule.warn_if_unusable()

    def startService(self) -> None:
        """Start the schedules; this server has become the leader."""
        super().startService()
        for schedule in self._schedules:
            schedule.start()

    def stopService(self) -> None:
        """Stop the schedules and cancel running snapshots; leadership was lost, or the server stops."""
        super().stopService()
        for schedule in self._schedules:
            schedule.stop()

    def _gauges(self) -> Iterator[Gauge]:
        """Report the last snapshot of the destination that is furthest behind, so that one alert covers all."""
        taken, size = min([one.newest for one in self._schedules if one.newest], default=(nan, nan))
        yield Gauge("snapshot_agent.last_success", taken)
        yield Gauge("snapshot_agent.size", size)
