"""What a follower does with a leader's read index. Raft dissertation 6.4"""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from tests.raft.cluster import Cluster
from txconsul.raft.messages import AppendEntries, InstallSnapshot


class ReadIndexTests(SynchronousTestCase):
    """C{a} leads, and has committed an entry that C{b} does not know to be committed."""

    def setUp(self) -> None:
        self.cluster = cluster = Cluster.of("a", "b", "c")
        cluster.elect("a")
        self.follower, self.term = cluster["b"], cluster["a"].term
        self.index = cluster["a"].propose(b"x", cluster.now)
        cluster.run()

    def test_commits(self) -> None:
        """The follower commits it without another message."""
        self.assertFalse(self.follower.has_committed(self.index, self.term))
        self.follower.note_read_index(self.index, self.term, self.cluster.now)
        self.assertTrue(self.follower.has_committed(self.index, self.term))

    def test_otherTerm(self) -> None:
        """An entry of another term at this index is another entry."""
        self.follower.note_read_index(self.index, self.term + 1, self.cluster.now)
        self.assertLess(self.follower.commit_index, self.index)

    def test_laterSnapshot(self) -> None:
        """A snapshot after the index may be an archive that is never committed, by this leader or the next."""
        follower, now, archive = self.follower, self.cluster.now, self.index + 100
        snapshot = InstallSnapshot(
            self.term, last_log_index=archive, last_log_term=self.term, configuration=follower.members.latest
        )
        follower.receive(snapshot, "a", now)
        follower.snapshot_installed(now)
        self.assertEqual(follower.commit_index, archive)
        self.assertFalse(follower.has_committed(self.index, self.term))
        self.assertTrue(follower.has_committed(archive, self.term))
        follower.receive(AppendEntries(self.term + 1, "c"), "c", now)
        for index in (self.index + 1, archive):
            self.assertFalse(follower.has_committed(index, self.term + 1))
