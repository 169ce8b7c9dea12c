"""
Collects the network coordinates that nodes send, and writes them in batches.

Every node sends its coordinate every 15 seconds or less often. If each were written on its own, a few thousand nodes
would fill the log. Only the last coordinate of a node is written. Updates above the limit are dropped, since the next
ones arrive soon.

Source: Consul's C{CoordinateUpdatePeriod}, C{CoordinateUpdateBatchSize} and C{CoordinateUpdateMaxBatches}.
"""

from __future__ import annotations

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.door.server_context import CurrentTerm
from txconsul.metrics.jobs import Job
from txconsul.records.catalog.coordinates import Coordinate, CoordinateBatch
from txconsul.records.command import Command
from txconsul.system.scheduling.alarm import Alarm

#: How long updates are collected before they are written.
PERIOD_SECONDS = 5.0
#: Updates per log entry, and entries per period: about 130 updates a second, Consul's rate.
BATCH_SIZE = 128
BATCHES_MAX = 5


class CoordinateUpdates(Service):
    """The pending updates; see L{txconsul.door.leader_context.Positions}."""

    name = "coordinates"
    _log = Logger("txconsul.leader")

    def __init__(self, term: CurrentTerm, clock: IReactorTime, period: float = PERIOD_SECONDS) -> None:
        """
        @param period: seconds.
        """
        self._term = term
        self._clock = clock
        self._period = period
        self._pending: dict[tuple[str, str], Coordinate] = {}
        self._dropped = 0
        self._alarm = Alarm(clock, self._write)
        self._job = Job("coordinates_write", clock.seconds)
        self.jobs = [self._job]

    def stopService(self) -> None:
        """Leadership was lost: nodes send their coordinates to the next leader."""
        self._alarm.cancel()
        self._pending.clear()
        self._dropped = 0
        super().stopService()

    def take(self, coordinate: Coordinate) -> None:
        """Add an update to the next batch. It replaces an earlier one of the same node."""
        if not self.running:
            return
        key = (coordinate.node, coordinate.segment)
        if key not in self._pending and len(self._pending) >= BATCH_SIZE * BATCHES_MAX:
            self._dropped += 1
            return
        if not self._pending:
            self._alarm.set(self._clock.seconds() + self._period)
        self._pending[key] = coordinate

    def _write(self) -> None:
        updates = tuple(self._pending.values())
        self._pending.clear()
        if self._dropped:
            self._log.warn("Discarded coordinate updates: number_discarded={number}", number=self._dropped)
            self._dropped = 0
        for start in range(0, len(updates), BATCH_SIZE):
            batch = CoordinateBatch(updates=updates[start : start + BATCH_SIZE])
            done = self._job.track(self._term().propose(Command.COORDINATE_BATCH_UPDATE, batch, ignorable=True))
            done.addErrback(lambda reason: self._log.warn("Batch update failed: error={error}", error=reason.value))
