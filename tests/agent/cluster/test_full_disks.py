"""Groups of servers with full disks: their answers, and their recovery once there is space."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

NO_SPACE = "no space left on device"


def has_committed_all(server: MemoryAgent) -> bool:
    stats = server.agent.server.consensus.stats()
    return stats["commit_index"] == stats["last_log_index"]


@slow
class FullDiskTests(SynchronousTestCase):
    """Three servers and a client agent."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(servers=3, clients=1, configuration={"performance": {"raft_multiplier": 1}})
        self.cluster.start()
        leader = self.cluster.leader()
        assert leader is not None
        self.leader = leader
        self.followers = [one for one in self.cluster.servers if one is not leader]
        self.assertEqual(self.write(leader), (200, "true"))
        self.cluster.advance(20.0)
        self.session = leader.ask("PUT", "/v1/session/create", {"TTL": "10s", "NodeChecks": []}).json()["ID"]
        self.cluster.advance(1.0)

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
        """For longer than a session lives, writes fail at every agent with the reason. Reads and renewals succeed."""
        for _ in range(3):
            for agent in [agent for agent in (*self.cluster.servers, *self.cluster.clients) if agent.is_up]:
                status, text = self.write(agent)
                self.assertEqual(status, 500)
                self.assertIn(NO_SPACE, text)
                before = self.cluster.clock.now
                for mode in ("", "&stale", "&consistent"):
                    self.assertEqual(agent.ask("GET", f"/v1/kv/key?raw{mode}").text, "value")
                self.assertEqual(agent.ask("PUT", f"/v1/session/renew/{self.session}").status, 200)
                self.assertLess(self.cluster.clock.now - before, 1.0)
            self.cluster.advance(8.0)

    def elect(self) -> None:
        """Wait for the next leader."""
        self.cluster.until(lambda: self.cluster.leader() is not None, 30.0)
        self.cluster.advance(1.0)

    def assertGoesOn(self) -> None:
        """Free the disks, and check that all servers accept writes."""
        self.fill(*self.cluster.servers, full=False)
        self.cluster.advance(15.0)
        for server in self.cluster.servers:
            if server.is_up:
                self.assertEqual(self.write(server), (200, "true"))
        self.session = self.cluster.clients[0].ask("PUT", "/v1/session/create", {"TTL": "10s"}).json()["ID"]

    def test_all(self) -> None:
        """
        While all disks are full, with or without room for votes, writes fail with the reason, and reads and session
        renewals succeed. Writes work again once there is room.
        """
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

    def test_leaderAndFollower(self) -> None:
        """
        With full disks at the leader and one follower, the leader stays, writes fail and reads succeed. The same
        requests fail and succeed after the leader is killed, and writes work once there is room.
        """
        self.fill(self.leader, self.followers[0])
        self.assertRefused()
        self.assertIs(self.cluster.leader(), self.leader)
        self.leader.kill()
        self.elect()
        self.assertRefused()
        self.assertGoesOn()

    def test_restarts(self) -> None:
        """
        With all disks full, a leader is elected and serves reads after a restart of the leader, and of all servers.
        Writes work again once there is room.
        """
        self.fill(*self.cluster.servers)
        for restarted in ([self.leader], self.cluster.servers):
            self.write(self.leader)
            for server in restarted:
                server.kill()
                server.start()
            self.elect()
            self.assertRefused()
        self.assertGoesOn()

    def test_withoutReserve(self) -> None:
        """
        A new leader is elected and serves reads although all disks are full, have no reserve, and one follower is
        behind. Writes work again once there is room.
        """
        self.fill(self.followers[0])
        self.assertEqual(self.write(self.leader), (200, "true"))
        self.cluster.advance(1.0)
        # With an entry whose outcome it does not know, such as new coordinates, the next leader may serve no reads.
        self.cluster.until(lambda: has_committed_all(self.followers[1]), 1.0)
        self.fill(*self.cluster.servers)
        for server in self.cluster.servers:
            server.disk.reserve_bytes = 0
        self.leader.kill()
        self.elect()
        self.assertRefused()
        self.assertGoesOn()

    def test_fullAndSilent(self) -> None:
        """
        With one follower's disk full and the other follower silent, a write fails with the disk's error, and a read
        succeeds.
        """
        self.fill(self.followers[0])
        self.followers[1].kill(silent=True)
        self.assertIn(NO_SPACE, self.write(self.leader)[1])
        self.assertEqual(self.leader.ask("GET", "/v1/kv/key?raw").text, "value")

    def test_leader(self) -> None:
        """
        If only the leader's disk is full, a write there fails with the reason, and the next write, at a follower,
        succeeds.
        """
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
