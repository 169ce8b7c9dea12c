"""The waits of committed entries at a follower."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.messages import AppendEntries
from txconsul.raft.runner.backlog import COMMITS_MAX, CommitBacklog


class CommitBacklogTests(SynchronousTestCase):
    """For 1,000 s, the leader of term 1 has committed an entry each second."""

    def setUp(self):
        self.backlog = CommitBacklog()
        for index in range(1, 1001):
            self.backlog.note_append(AppendEntries(1, committed=index), 0, index)

    def test_catchingUp(self):
        """
        The backlog keeps at most C{COMMITS_MAX} records and never understates how long an entry has waited. A follower
        that applies one old entry each second does not count as frozen.
        """
        self.assertLessEqual(len(self.backlog.commits), COMMITS_MAX)
        for index in range(1, 1000):
            self.backlog.note_applied(index, 1, 1000 + index)
            self.assertLessEqual(self.backlog.commits[0][2], index + 1)
            self.assertFalse(self.backlog.is_frozen(1001 + index, installs_snapshot=False))
        self.assertEqual([*self.backlog.commits], [(1, 1000, 1000)])

    def test_snapshot(self):
        """
        A follower that applies nothing counts as frozen at 20 s. If it installs a snapshot, it does so only later, at
        40 s.
        """
        self.assertTrue(self.backlog.is_frozen(20, installs_snapshot=False))
        self.assertFalse(self.backlog.is_frozen(20, installs_snapshot=True))
        self.assertTrue(self.backlog.is_frozen(40, installs_snapshot=True))

    def test_lostRestore(self):
        """Applying an entry of a later term empties the backlog, even if its index is lower than the waiting ones."""
        self.backlog.note_applied(5, 2, 1000)
        self.assertFalse(self.backlog.commits)
