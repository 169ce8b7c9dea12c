"""
What the stores of a Raft server count: its log on the disk, term and vote.

Source: Consul's "Agent telemetry reference": C{raft.wal.*}.
"""

from __future__ import annotations

from functools import partial

import msgspec

from txconsul.interfaces import IMetricSink
from txconsul.metrics.metrics import Gauge


class LogCounts(msgspec.Struct):
    """
    Numbers since the start. Their names are those of Consul's metrics.

    @ivar log_appends: written batches.
    @ivar log_entries_read: entries that were read from the disk; the newest ones are also in memory.
    @ivar head_truncations: deleted entries at the start of the log, which are in a snapshot; C{tail_truncations}:
        at its end, which conflicted with the leader's.
    @ivar stable_gets: how often term and vote were read; C{stable_sets}: written.
    @ivar last_segment_age_seconds: the time in which the last full segment was filled, since the start at most.
    """

    head_truncations: int = 0
    log_appends: int = 0
    log_entries_read: int = 0
    log_entries_written: int = 0
    log_entry_bytes_read: int = 0
    log_entry_bytes_written: int = 0
    segment_rotations: int = 0
    stable_gets: int = 0
    stable_sets: int = 0
    tail_truncations: int = 0
    last_segment_age_seconds: float = 0.0

    def count_batch(self, entries: int, size: int) -> None:
        """Count a written batch, unless it has no entries and only truncates the log."""
        if entries:
            self.log_appends += 1
            self.log_entries_written += entries
            self.log_entry_bytes_written += size

    def publish(self, metrics: IMetricSink) -> None:
        """Add all numbers to the metrics."""
        *counters, age = self.__struct_fields__
        for name in counters:
            metrics.counted(f"raft.wal.{name}", partial(getattr, self, name))
        metrics.gauges(lambda: [Gauge(f"raft.wal.{age}", self.last_segment_age_seconds)])
