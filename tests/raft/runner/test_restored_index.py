"""The index after a restore."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.runner.restored_index import restored_index
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.records.raft.log import Configuration, Server

NOW = 1_800_000_000
DAY = 86400


def group(ids):
    return Configuration(servers=tuple(Server(id=id, address=id) for id in ids))


def restored(index=100, age=0, servers="xyz", last_index=20, id=None):
    id = f"2-{index}-{(NOW - age) * 1000}" if id is None else id
    return restored_index(SnapshotMeta(id=id, index=index, configuration=group("abc")), group(servers), last_index, NOW)


class RestoredIndexTests(SynchronousTestCase):
    def test_age(self):
        """The index jumps by a million, and by a thousand for each second of the snapshot's age."""
        self.assertEqual([restored(), restored(age=3600)], [1_000_100, 4_600_100])

    def test_unknownAge(self):
        """A snapshot from the future, or with an ID of another form, counts as new."""
        indexes = [restored(age=-DAY), *(restored(id=id) for id in ("", "a-b-c", "2-100-" + "9" * 5000))]
        self.assertEqual(indexes, [1_000_100] * 4)

    def test_sameCluster(self):
        """The index stays if one of the snapshot's servers is left, and the log has reached the snapshot."""
        self.assertEqual(restored(servers="cxy", last_index=100), 100)

    def test_emptiedServer(self):
        """The index jumps if a server has kept its ID and lost its log."""
        self.assertEqual(restored(servers="a", last_index=99), 1_000_100)

    def test_olderCluster(self):
        """The index jumps at other servers, even if their log is longer than the snapshot's."""
        self.assertEqual(restored(last_index=500), 1_000_100)

    def test_manyMoves(self):
        """Jumps alone never take an index to 2^31."""
        index = 100
        for _ in range(100):
            index = restored(index, age=1000 * DAY)
        self.assertLess(index, 2**31)

    def test_documentedAges(self):
        """The whole age counts up to six days, and at the index of a billion up to three."""
        for index, days in ((100, 6), (10**9, 3)):
            self.assertGreater(restored(index, age=days * DAY), index + days * DAY * 1000)

    def test_largeIndex(self):
        """An index that has passed 2^31 jumps by the whole age."""
        self.assertEqual(restored(2**31, age=30 * DAY), 2**31 + 1_000_000 + 30 * DAY * 1000)
