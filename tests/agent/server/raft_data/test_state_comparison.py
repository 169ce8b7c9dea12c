"""C{txconsul doctor -verify-state} in a whole datacenter."""

from twisted.internet.defer import gatherResults

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from tests.cli.invoking import invoke
from txconsul.agent.server.raft_data.state_comparison import DIGEST_SECONDS
from txconsul.errors import Unavailable
from txconsul.testing import MemoryCluster

HEADERS = {"X-Consul-Token": ROOT}


@slow
class StateComparisonTests(LoggingTestCase):
    def setUp(self):
        super().setUp()
        self.cluster = self.enterContext(MemoryCluster(3, 1, configuration={"acl": acl()}))
        self.leader = self.cluster.leader()
        self.follower = next(server for server in self.cluster.servers if server is not self.leader)
        ask(self.leader, "PUT", "kv/a", "1")

    def verify(self):
        """Return the exit status of the command at the client agent, and its output in one line."""
        outcome = invoke("doctor", "-verify-state", f"-token={ROOT}", agent=Connected(self.cluster["client1"]))
        return outcome.status, " ".join((outcome.out.decode() + outcome.err).split())

    def request(self):
        return self.leader.request("PUT", "/v1/txconsul/verify-state", b"", HEADERS)

    def test_difference(self):
        """The command names the server and the table that differ, and repairs nothing."""
        status, text = self.verify()
        self.assertEqual(status, 0)
        self.assertRegex(text, r"The states are equal at index \d+: server1, server2, server3$")
        self.follower.agent.server.store.tables.kv.remove(b"a")
        for _ in range(2):
            status, text = self.verify()
            self.assertEqual(status, 2)
            self.assertIn(f"1. The table kvs of {self.follower.name} (rows: 0) differs from that of server", text)

    def test_behindDuringWrites(self):
        """A follower that is behind is compared at the same index. Meanwhile another comparison is refused."""
        applier = self.follower.agent.server.consensus._applier
        applier.pause()
        comparing = self.request()
        writes = [self.leader.request("PUT", f"/v1/kv/{number}", b"v", HEADERS) for number in range(5)]
        self.cluster.result(gatherResults(writes))
        status, text = self.verify()
        self.assertEqual((status, "Another comparison" in text), (1, True))
        ask(self.leader, "PUT", "kv/a", "2")
        applier.resume()
        result = self.cluster.result(comparing).json()
        self.assertEqual((len(result["Compared"]), result["Differences"]), (3, []))

    def test_notCompared(self):
        """A server that is stuck, silent or of another release is listed with the reason."""
        self.follower.agent.server.consensus._applier.pause()
        self.assertIn(f"Not compared: - {self.follower.name}: no response within 50 s", self.verify()[1])
        self.follower.kill()
        self.follower.build = "1.21.4:txconsul-0.17.0"
        self.follower.start()
        self.cluster.advance(5)
        self.assertIn(f"{self.follower.name}: it runs Consul, or another release", self.verify()[1])
        self.follower.kill(silent=True)
        self.assertIn(f"Not compared: - {self.follower.name}", self.verify()[1])

    def test_nothingCompared(self):
        """
        The command succeeds while one follower can be compared with the leader, and exits with status 1 when none can.
        """
        followers = [server for server in self.cluster.servers if server is not self.leader]
        for server, status in zip(followers, (0, 1), strict=True):
            server.agent.server.consensus._applier.pause()
            self.assertEqual(self.verify()[0], status)

    def test_replay(self):
        """
        A restarted follower that replays an earlier comparison drops its copy of the state after C{DIGEST_SECONDS}, and
        takes part in the next comparison.
        """
        index = self.cluster.result(self.request()).json()["Index"]
        self.follower.kill()
        self.follower.start()
        self.cluster.advance(DIGEST_SECONDS + 10)
        self.failureResultOf(self.follower.agent.server.context.comparisons.digests(index), Unavailable)
        self.assertIn("server1, server2, server3", self.verify()[1])
