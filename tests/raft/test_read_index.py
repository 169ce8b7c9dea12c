"""What a follower does with a leader's read index. Raft dissertation 6.4"""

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
        """
        A follower commits an entry as soon as it is given the entry's index and term as a read index, without another
        message from the leader.
        """
        self.assertFalse(self.follower.has_committed(self.index, self.term))
        self.follower.note_read_index(self.index, self.term, self.cluster.now)
        self.assertTrue(self.follower.has_committed(self.index, self.term))

    def test_otherTerm(self) -> None:
        """A follower does not commit its entry if the read index comes with another term than the entry has."""
        self.follower.note_read_index(self.index, self.term + 1, self.cluster.now)
        self.assertLess(self.follower.commit_index, self.index)

    def test_laterSnapshot(self) -> None:
        """
        After a follower has installed a snapshot, C{has_committed} is true for the snapshot's own index and term, but
        false for earlier indexes and for the next leader's term. The snapshot may be a restored archive that is never
        committed.
        """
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
