"""An agent stays with its cluster when its addresses lead to another one."""

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase
from txconsul.serf.rejoining import FOLLOW_SECONDS
from txconsul.testing import MemoryCluster


def alive(agent):
    return sorted(one["Name"] for one in agent.ask("GET", "/v1/agent/members").json() if one["Status"] == 1)


def problems(agent):
    return [one["Problem"] for one in agent.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"] or ()]


@slow
class NameLeadsElsewhereTests(LoggingTestCase):
    """A client agent has joined C{server1} by a name, which now leads to C{server2} of another cluster."""

    def move_name(self, **settings):
        self.cluster = cluster = MemoryCluster(2, 1)
        self.addCleanup(cluster.stop)
        self.old, self.new, self.client = cluster.agents.values()
        for server in cluster.servers:
            server.configuration |= {"bootstrap_expect": 1, "retry_join": []}
        self.client.configuration |= {"retry_join": ["consul.example"], **settings}
        addresses = [self.old.address]
        self.patch(cluster.wire, "addresses_of", lambda name: addresses)
        for agent in cluster.agents.values():
            agent.start()
        cluster.advance(15)
        addresses[:] = [self.new.address]

    def lose_server(self):
        self.old.kill()
        self.cluster.until(lambda: self.lines("This agent waits for the servers of its own cluster"), 120)

    def test_follows(self):
        self.move_name()
        self.lose_server()
        self.cluster.advance(FOLLOW_SECONDS - 2)
        self.assertEqual(alive(self.client), ["client1"])
        self.cluster.advance(6)
        self.assertEqual(alive(self.client), ["client1", "server2"])

    def test_repeatOfRetryJoin(self):
        """With a long interval, only the repeats of C{retry_join} use the name. They look first too."""
        self.move_name(retry_interval="31s")
        self.lose_server()
        self.assertEqual(alive(self.new), ["server2"])
        self.cluster.until(lambda: "server2" in alive(self.client), FOLLOW_SECONDS + 5)

    def test_doctor(self):
        self.move_name()
        self.lose_server()
        self.assertIn("other-cluster", problems(self.client))

    def test_ownServerReturns(self):
        self.move_name()
        self.lose_server()
        self.cluster.advance(FOLLOW_SECONDS - 15)
        self.old.start()
        self.cluster.advance(FOLLOW_SECONDS)
        self.assertEqual((alive(self.client), problems(self.client)), (["client1", "server1"], []))

    def test_explicitJoin(self):
        self.move_name()
        self.lose_server()
        self.client.ask("PUT", f"/v1/agent/join/{self.new.address}")
        self.assertEqual(alive(self.client), ["client1", "server2"])

    def test_firstJoinOfAStart(self):
        self.move_name()
        self.lose_server()
        self.client.kill()
        self.client.start()
        self.cluster.advance(3)
        self.assertEqual(alive(self.client), ["client1", "server2"])

    def test_rebuiltAtFormerAddress(self):
        """Such a cluster is joined within one round of the search, and one second."""
        self.move_name(retry_join=["10.0.0.1"])
        self.old.kill()
        self.old.start("10.9.0.1")  # frees its address
        self.old.kill()
        self.cluster.until(lambda: alive(self.client) == ["client1"])
        self.new.kill()
        self.new.start("10.0.0.1")
        self.cluster.advance(4)
        self.assertEqual(alive(self.client), ["client1", "server2"])


@slow
class RenamedServerTests(LoggingTestCase):
    """A server returns at once with its data, under a new name and at a new address."""

    def test_formerNameFails(self):
        """The failure of its former name changes nothing: it gets the leader's writes, and is not missed."""
        cluster = self.start(3, autopilot={"min_quorum": 3}, gossip_lan={"suspicion_mult": 15})
        leader = cluster.leader()
        server = next(one for one in cluster.servers if one is not leader)
        server.kill()
        server.configuration["node_name"] = "renamed"
        server.start("10.9.0.1")
        cluster.until(lambda: server.name not in alive(leader))
        leader.ask("PUT", "/v1/kv/a", "new")
        cluster.advance(15)
        self.assertEqual((server.ask("GET", "/v1/kv/a?raw&stale").text, problems(leader)), ("new", []))
