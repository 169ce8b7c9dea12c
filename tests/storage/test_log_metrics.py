"""What the stores of a Raft server count."""

from twisted.trial.unittest import SynchronousTestCase

from tests.storage.disk import FakeDisk
from txconsul.metrics.metrics import Metrics
from txconsul.metrics.names import METRICS
from txconsul.storage.disk_thread import Inline
from txconsul.storage.log_metrics import LogCounts
from txconsul.storage.segments import SegmentLog
from txconsul.storage.stable import StableStore
from txconsul.testing.contracts.stores import entries


class LogCountsTests(SynchronousTestCase):
    """C{raft.wal.*}."""

    def setUp(self) -> None:
        """An empty log with small files, and metrics of it."""
        self.disk = FakeDisk("/log")
        self.now = 100.0
        self.counts = LogCounts()
        self.metrics = Metrics()
        self.counts.publish(self.metrics)
        self.log_store = self.opened(tail_bytes_max=1 << 20)

    def opened(self, tail_bytes_max: int) -> SegmentLog:
        """Open the log."""
        return SegmentLog(
            "/log",
            Inline(),
            segment_bytes=1 << 13,
            tail_bytes_max=tail_bytes_max,
            files=self.disk,
            seconds=lambda: self.now,
            counts=self.counts,
        )

    def value(self, name: str) -> float:
        """The published value."""
        (found,) = [one.value for one in self.metrics.prometheus_metrics() if one.name == f"consul.raft.wal.{name}"]
        return found

    def write(self, first: int, count: int) -> None:
        """Append entries as one batch."""
        self.log_store.append(entries(first, count))
        self.successResultOf(self.log_store.sync())

    def test_documented(self) -> None:
        """The published C{raft.wal.*} metrics are exactly those that C{METRICS} lists."""
        names = {one.name.removeprefix("consul.") for one in self.metrics.prometheus_metrics()}
        self.assertEqual(names, {name for name in METRICS if name.startswith("raft.wal.")})

    def test_written(self) -> None:
        """Batches, entries and bytes are counted."""
        self.write(1, 3)
        size = self.value("log_entry_bytes_written")
        self.assertGreater(size, 0)
        self.write(4, 3)
        self.assertEqual(self.value("log_appends"), 2)
        self.assertEqual(self.value("log_entries_written"), 6)
        self.assertEqual(self.value("log_entry_bytes_written"), 2 * size)

    def test_read(self) -> None:
        """Only entries that are not in memory are read from the disk."""
        self.write(1, 3)
        self.log_store.entries(1, 4, 1 << 20)
        self.assertEqual(self.value("log_entries_read"), 0)
        self.log_store.close()
        self.log_store = self.opened(tail_bytes_max=0)
        self.log_store.entries(1, 4, 1 << 20)
        self.assertEqual(self.value("log_entries_read"), 3)
        self.assertEqual(self.value("log_entry_bytes_read"), self.value("log_entry_bytes_written"))

    def test_truncated(self) -> None:
        """
        The metrics count the entries that are deleted from the end of the log, and those deleted from its beginning by
        a compaction or a reset. They also give the age of the last full segment.
        """
        self.write(1, 3)
        self.log_store.truncate_after(2)
        self.assertEqual(self.value("tail_truncations"), 1)
        index = 3
        while self.value("segment_rotations") < 1:
            self.now += 1
            self.write(index, 1)
            index += 1
        self.assertEqual(self.value("last_segment_age_seconds"), self.now - 100)
        self.assertEqual(self.value("head_truncations"), 0)
        self.log_store.compact(index - 1)
        self.assertEqual(self.value("head_truncations"), index - 2)
        self.log_store.reset(index + 100)
        self.assertEqual(self.value("head_truncations"), index - 1)

    def test_vote(self) -> None:
        """
        Loading the term and vote once and storing them twice gives a C{stable_gets} of 1 and a C{stable_sets} of 2.
        """
        store = StableStore("/log/vote", files=self.disk, counts=self.counts)
        store.load()
        store.store(1, "a")
        store.store(2, "a")
        self.assertEqual((self.value("stable_gets"), self.value("stable_sets")), (1, 2))
