"""Gossip loses servers that respond in Raft, and servers that do not."""

from base64 import b64encode
from itertools import product

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.serf.messages import MemberStatus
from txconsul.testing import MemoryCluster

KEY, OTHER_KEY = (b64encode(letter * 32).decode() for letter in (b"k", b"o"))


class GossipTestCase(SynchronousTestCase):
    def start(self, servers=3, clients=1, zones="", datacenters=("dc1",)):
        settings = {"encrypt": KEY, "autopilot": {"redundancy_zone_tag": "zone" if zones else ""}}
        self.cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration=settings)
        self.addCleanup(self.cluster.stop)
        for server, zone in zip(self.cluster.servers, zones, strict=False):
            server.configuration["node_meta"] = {"zone": zone}
        self.cluster.start().advance(15)
        self.first = self.cluster.leader()
        self.follower = next(one for one in self.cluster.servers[:servers] if one is not self.first)

    def block(self, *agents):
        """Close the LAN gossip port between these agents and all others."""
        for agent, other, kind in product(agents, self.cluster.agents, ("TCP", "UDP")):
            self.cluster.wire.block(agent.name, other, kind, 8301)
            self.cluster.wire.block(other, agent.name, kind, 8301)

    def get(self, path):
        return self.cluster.leader().ask("GET", f"/v1/{path}").json()

    def voters(self):
        return {one["ID"] for one in self.get("operator/raft/configuration")["Servers"] if one["Voter"]}

    def term(self):
        return self.cluster.leader().agent.server.consensus.term

    def checks(self, agents):
        """Return the checks of agents. Their indexes also show a change that was undone."""
        return [self.get(f"health/node/{agent.name}") for agent in agents]


@slow
class LeaderTests(GossipTestCase):
    def assertReplacedWithoutHarm(self, cause_fault):
        others = [one for one in self.cluster.agents.values() if one is not self.first]
        before = self.voters(), self.checks(others)
        cause_fault()
        self.cluster.advance(40)
        self.assertIsNot(self.cluster.leader(), self.first)
        self.assertEqual(self.cluster.clients[0].ask("PUT", "/v1/kv/a").status, 200)
        self.assertEqual((self.voters(), self.checks(others)), before)

    def test_closedPort(self):
        """
        A leader whose gossip port is blocked hands over the leadership, and neither the voters nor the other agents'
        health checks change.
        """
        self.start(clients=5)
        self.assertReplacedWithoutHarm(lambda: self.block(self.first))

    def test_wrongKey(self):
        """
        A leader with a wrong gossip key hands over the leadership, and neither the voters nor the other agents' health
        checks change.
        """

        def lead_with_wrong_key():
            self.first.kill()
            self.first.configuration["encrypt"] = OTHER_KEY
            self.first.start()
            self.cluster.until(lambda: self.cluster.leader() is not None)
            if not self.first.leads:
                self.cluster.leader().ask("POST", f"/v1/operator/raft/transfer-leader?id={self.first.node_id}")
            self.cluster.until(lambda: self.first.leads)

        self.start()
        self.assertReplacedWithoutHarm(lead_with_wrong_key)

    def test_shortFault(self):
        """The leader stays if it is suspect only for a moment."""
        self.start()
        term = self.term()
        self.block(self.first)
        self.cluster.until(lambda: not self.first.agent.server.duties.membership.gossip.is_trusted())
        self.cluster.mend()
        self.cluster.advance(20)
        self.assertEqual(self.term(), term)

    def test_followerFails(self):
        """The Raft term stays the same if only one follower's gossip port is blocked."""
        self.start()
        term = self.term()
        self.block(self.follower)
        self.cluster.advance(60)
        self.assertEqual(self.term(), term)


@slow
class TwoSitesTests(GossipTestCase):
    """Gossip is cut between the leader's site and that of both followers."""

    def cut(self, clients):
        """Cut gossip. @param clients: how many client agents are at the leader's site."""
        site = [one.name for one in (self.first, *self.cluster.clients[:clients])]
        for near, far, kind in product(site, self.cluster.agents.keys() - site, ("TCP", "UDP")):
            self.cluster.wire.block(near, far, kind, 8301)
            self.cluster.wire.block(far, near, kind, 8301)

    def test_largerSite(self):
        """If the leader's site has three of five gossip members, neither the term nor any health check changes."""
        self.start(clients=2)
        before = self.term(), self.checks(self.cluster.agents.values())
        self.cut(2)
        self.cluster.advance(60)
        self.assertEqual((self.term(), self.checks(self.cluster.agents.values())), before)

    def failed(self):
        """
        Return the critical client agents. A follower can be critical too, if gossip has failed it before it suspected
        the other: until then, the cut looks like a fault of that one follower.
        """
        return [check["Node"] for check in self.get("health/state/critical") if check["Node"].startswith("client")]

    def test_crashedClient(self):
        """A leader that keeps the larger site still marks a crashed client agent as critical."""
        self.start(clients=3)
        self.cut(3)
        self.cluster.advance(20)
        self.cluster.clients[0].kill()
        self.cluster.advance(40)
        self.assertEqual(self.failed(), ["client1"])

    def test_clientBeyondCut(self):
        """
        A leader that keeps the larger site marks a running client agent of the other site as critical, until gossip is
        repaired.
        """
        self.start(clients=4)
        self.cut(3)
        self.cluster.advance(60)
        self.assertEqual(self.failed(), ["client4"])
        self.cluster.mend()
        self.cluster.until(lambda: not self.failed(), 240)

    def test_smallerSite(self):
        """If the leader's site has only two of five gossip members, another server becomes the leader."""
        self.start(clients=2)
        self.cut(1)
        self.cluster.until(lambda: self.cluster.leader() not in (None, self.first), 30)


@slow
class EverywhereTests(GossipTestCase):
    """No server has gossip."""

    def setUp(self):
        self.start()
        self.before = self.voters(), self.checks(self.cluster.agents.values())
        self.block(*self.cluster.servers)
        self.cluster.advance(45)

    def test_leaderStays(self):
        """While no server has gossip, the Raft term stays the same."""
        term = self.term()
        self.cluster.advance(60)
        self.assertEqual(self.term(), term)

    def test_nothingChanges(self):
        """No vote or check changes, neither during the outage nor while the members return."""
        self.cluster.mend()
        self.cluster.advance(40)
        self.assertEqual((self.voters(), self.checks(self.cluster.agents.values())), self.before)

    def test_unknownNodes(self):
        """Nodes stay registered also if the servers restart, and so do not know them."""
        for server in self.cluster.servers:
            server.kill()
            server.start()
        self.cluster.advance(90)
        self.assertEqual((self.voters(), len(self.get("catalog/nodes"))), (self.before[0], 4))

    def test_othersRepaired(self):
        """The leader hands over when the others have gossip again."""
        leader = self.cluster.leader()
        self.cluster.mend()
        self.block(leader)
        self.cluster.until(lambda: self.cluster.leader() not in (None, leader), 240)

    def test_realFailure(self):
        """A client agent that died during the gossip outage is marked as critical after the repair."""
        self.cluster.clients[0].kill()
        self.cluster.mend()
        self.cluster.advance(60)
        self.assertEqual([check["Node"] for check in self.get("health/state/critical")], ["client1"])


@slow
class VoterTests(GossipTestCase):
    """A follower has no gossip, and keeps its vote until there is another reason to take it."""

    def lose(self, **options):
        self.start(clients=0, **options)
        self.block(self.follower)
        self.cluster.advance(40)
        self.assertIn(self.follower.node_id, self.voters())

    def assertRemoved(self):
        self.cluster.advance(20)
        self.assertNotIn(self.follower.node_id, self.voters())

    def test_dies(self):
        """A voter without gossip is removed when it stops responding in Raft."""
        self.lose()
        self.follower.kill()
        self.assertRemoved()

    def test_zones(self):
        """With redundancy zones, a voter without gossip is removed when it stops responding in Raft."""
        self.lose(servers=4, zones="abcd")
        self.follower.kill()
        self.assertRemoved()

    def test_forceLeave(self):
        """C{force-leave} removes a voter that has lost gossip but still responds in Raft."""
        self.lose()
        self.first.ask("PUT", f"/v1/agent/force-leave/{self.follower.name}")
        self.assertRemoved()

    def test_prune(self):
        """C{force-leave -prune} removes a voter that has lost gossip but still responds in Raft."""
        self.lose()
        self.first.ask("PUT", f"/v1/agent/force-leave/{self.follower.name}?prune")
        self.assertRemoved()

    def test_removePeer(self):
        """C{remove-peer} removes a voter that has lost gossip but still responds in Raft."""
        self.lose()
        self.first.ask("DELETE", f"/v1/operator/raft/peer?id={self.follower.node_id}")
        self.assertRemoved()

    def test_doctor(self):
        """For a voter that has lost only gossip, the doctor's one finding says that it has failed in gossip."""
        self.lose()
        titles = [finding["Title"] for finding in self.get("txconsul/diagnosis")["Findings"]]
        self.assertEqual(titles, [f"Server {self.follower.name} has failed in gossip"])

    def test_reaped(self):
        """A voter without gossip keeps its vote when gossip forgets it after C{reconnect_timeout}."""
        self.lose()
        self.first.agent.pools.lan.do(lambda node, now: node._intents.reap(now + 73 * 3600))
        self.cluster.advance(20)
        self.assertEqual((len(self.get("agent/members")), len(self.voters())), (2, 3))


@slow
class WANPoolTests(GossipTestCase):
    """A server is cut off from two datacenters, and autopilot removes it."""

    def setUp(self):
        self.start(clients=0, datacenters=("dc1", "dc2"))
        self.others = [one for one in self.cluster.servers if one is not self.follower]
        self.cluster.part([self.follower.name], [one.name for one in self.others])
        self.cluster.until(lambda: self.statuses() <= {MemberStatus.FAILED, MemberStatus.LEFT}, 240)

    def statuses(self):
        return {one.agent.pools.wan.core.members.get(f"{self.follower.name}.dc1").status for one in self.others}

    def test_leaves(self):
        """A server that autopilot has removed counts as having left the WAN pool."""
        self.cluster.until(lambda: self.statuses() == {MemberStatus.LEFT}, 70)

    def test_returns(self):
        """A removed server returns to the WAN pool and gets its vote back when the network works again."""
        self.cluster.mend()
        self.cluster.until(lambda: self.statuses() == {MemberStatus.ALIVE} and len(self.voters()) == 3, 70)
