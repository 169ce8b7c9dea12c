"""The waits of committed entries at a follower."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.consensus.backlog import COMMITS_MAX, CommitBacklog
from txconsul.raft.messages import AppendEntries


class CommitBacklogTests(SynchronousTestCase):
    """For 1,000 s, the leader of term 1 has committed an entry each second."""

    def setUp(self):
        self.backlog = CommitBacklog()
        for index in range(1, 1001):
            self.backlog.note_append(AppendEntries(1, committed=index), 0, index)

    def test_catchingUp(self):
        """The bound never understates a wait, and a follower that makes progress is not frozen."""
        self.assertLessEqual(len(self.backlog.commits), COMMITS_MAX)
        for index in range(1, 1000):
            self.backlog.note_applied(index, 1, 1000 + index)
            self.assertLessEqual(self.backlog.commits[0][2], index + 1)
            self.assertFalse(self.backlog.is_frozen(1001 + index, installs_snapshot=False))
        self.assertEqual([*self.backlog.commits], [(1, 1000, 1000)])

    def test_snapshot(self):
        """A snapshot may take longer than an entry, but not for ever."""
        self.assertTrue(self.backlog.is_frozen(20, installs_snapshot=False))
        self.assertFalse(self.backlog.is_frozen(20, installs_snapshot=True))
        self.assertTrue(self.backlog.is_frozen(40, installs_snapshot=True))

    def test_lostRestore(self):
        """An entry of the next leader ends the waits, also with a lower index."""
        self.backlog.note_applied(5, 2, 1000)
        self.assertFalse(self.backlog.commits)
