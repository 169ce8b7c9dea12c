"""The cache of the newest entries of the log."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.raft.log import Entry
from txconsul.storage.log_index import DROPPED_SHARE, Tail

LIMIT = 1 << 20


class TailTests(SynchronousTestCase):
    def test_memory(self) -> None:
        """
        For entries of any size, the cache references at most its limit in bytes plus the share C{DROPPED_SHARE} of
        dropped entries, and still returns the newest entries in order.
        """
        for size in (1_000, 100_000, 2 * LIMIT):
            tail = Tail(LIMIT)
            for index in range(1, 2_000):
                tail.append([Entry(index=index)], [size])
                tail.trim(index)
                self.assertLessEqual(len(tail._entries) * size, LIMIT * (1 + DROPPED_SHARE))
            self.assertEqual([entry.index for entry in tail.slice(tail.first, 2_000)], [*range(tail.first, 2_000)])
