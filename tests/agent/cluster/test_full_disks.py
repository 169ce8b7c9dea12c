"""Groups of servers with full disks: their answers, and their recovery once there is space."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

NO_SPACE = "no space left on device"


class FullDiskTests(SynchronousTestCase):
    """Three servers."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(servers=3, configuration={"performance": {"raft_multiplier": 1}}).start()
        leader = self.cluster.leader()
        assert leader is not None
        self.leader = leader
        self.followers = [one for one in self.cluster.servers if one is not leader]
        self.assertEqual(self.write(leader), (200, "true"))
        self.cluster.advance(20.0)

    def write(self, server: MemoryAgent) -> tuple[int, str]:
        """The answer to a write, which comes within the hold timeout."""
        before = self.cluster.clock.now
        answer = server.ask("PUT", "/v1/kv/key", "value")
        self.assertLess(self.cluster.clock.now - before, 8.0)
        return answer.status, answer.text

    def fill(self, *servers: MemoryAgent, full: bool = True, votes: bool = False) -> None:
        """Their disks are full, or have room again."""
        for one in servers:
            one.disk.full = full
            one.disk.full_for_votes = full and votes

    def assertRefused(self) -> None:
        """Writes fail at every server, with the reason. Reads succeed."""
        for server in (self.leader, *self.followers, self.leader):
            status, text = self.write(server)
            self.assertEqual(status, 500)
            self.assertIn(NO_SPACE, text)
            self.assertEqual(server.ask("GET", "/v1/kv/key?stale&raw").text, "value")

    def assertGoesOn(self) -> None:
        """Free the disks, and check that all servers accept writes."""
        self.fill(*self.cluster.servers, full=False)
        self.cluster.advance(15.0)
        for server in self.cluster.servers:
            self.assertEqual(self.write(server), (200, "true"))

    def test_all(self) -> None:
        """No server has space for log entries, with or without space for votes."""
        for votes in (False, True):
            self.fill(*self.cluster.servers, votes=votes)
            self.assertRefused()
            self.assertGoesOn()

    def test_followers(self) -> None:
        """The leader's disk has room, but those of a majority are full. Writes are refused at once."""
        self.fill(*self.followers)
        self.assertRefused()
        self.assertIs(self.cluster.leader(), self.leader)
        self.assertEqual(self.leader.ask("GET", "/v1/kv/key?consistent&raw").text, "value")
        self.assertGoesOn()

    def test_leader(self) -> None:
        """Another server leads; the old one does not hold up what is passed on to it."""
        self.fill(self.leader)
        self.assertIn(NO_SPACE, self.write(self.leader)[1])
        self.assertEqual(self.write(self.followers[0]), (200, "true"))
        self.assertGoesOn()

    def test_oneFollower(self) -> None:
        """If only one follower has a full disk, writes succeed."""
        self.fill(self.followers[0])
        for server in self.cluster.servers:
            self.assertEqual(self.write(server), (200, "true"))
        self.assertGoesOn()
