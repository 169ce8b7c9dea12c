"""An agent's start fetches the state of its pool as seldom as possible."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.gossip.protocol import GossipProtocol
from txconsul.testing import MemoryCluster


@slow
class FewExchangesTests(SynchronousTestCase):
    """A new agent has all three servers in its C{retry_join}. Gossip is so slow that it spreads nothing."""

    def setUp(self):
        rarely = {"gossip_interval": "1h", "probe_interval": "1h"}
        self.cluster = MemoryCluster(3, configuration={"gossip_lan": rarely}).start()
        self.addCleanup(self.cluster.stop)

    def start(self, server=False, **configuration):
        """Start a new agent, and let it join."""
        new = self.cluster.add(server=server)
        new.configuration |= configuration
        new.start()
        self.cluster.advance(0.2)
        return new

    def exchanges(self, agent):
        """Return how many streams an agent has opened in the LAN pool."""
        return agent.agent.pools.lan.counts["tcp.connect"]

    def test_client(self):
        """After one exchange, all servers know a client agent."""
        new = self.start()
        knowing = [one for one in self.cluster.servers if one.agent.pools.lan.core.members.get(new.name)]
        self.assertEqual((self.exchanges(new), len(knowing)), (1, 3))

    def test_skippedAddresses(self):
        """Skipped addresses count as joined."""
        new = self.start()
        count = self.cluster.result(new.agent.pools.join(["server1", "server2"], takes_turns=True))
        self.assertEqual((count, self.exchanges(new)), (2, 1))

    def test_unknownAddress(self):
        """An address without a known member is still contacted."""
        alone, new = self.start(retry_join=[]), self.start()
        self.cluster.result(new.agent.pools.join([alone.name], takes_turns=True))
        self.assertEqual(len(alone.agent.pools.lan.core.members), 5)

    def test_serverKnownFromPacket(self):
        """A client agent that has only heard of a server still fetches the state."""
        new = self.start(retry_join=[])
        lan, server = new.agent.pools.lan, self.cluster["server1"].agent.pools.lan.core.swim.me
        lan.do(lambda node, now: node.receive(server.alive(), server.address, now))
        self.cluster.result(new.agent.pools.join(["server1"], takes_turns=True))
        self.assertEqual(len(lan.core.members), 4)

    def test_afterRejoin(self):
        """A join that has just begun, as the snapshot's has at a start, is enough."""
        new = self.start(retry_join=[])
        new.agent.pools.lan.join("10.0.0.1", 8301)
        self.cluster.result(new.agent.pools.join(["server2"], takes_turns=True))
        self.assertEqual(self.exchanges(new), 1)

    def test_randomStart(self):
        """Client agents do not all join through the first address."""
        counts = self.cluster["server1"].agent.pools.lan.counts
        pools, before = self.start(retry_join=[]).agent.pools, counts["tcp.accept"]
        for _ in range(20):
            pools.lan.join_count = 0
            self.cluster.result(pools.join(["server1", "server2"], takes_turns=True))
        self.assertIn(counts["tcp.accept"] - before, range(1, 20))

    def test_command(self):
        """C{txconsul join} contacts an alive member."""
        new = self.start()
        new.ask("PUT", "/v1/agent/join/server1")
        self.assertEqual(self.exchanges(new), 2)

    def test_server(self):
        """A server contacts every address."""
        self.assertEqual(self.exchanges(self.start(server=True)), 3)

    def test_slowMerge(self):
        """Neither C{retry_join} nor the search for servers begins a join during a merge."""
        merge = GossipProtocol.response_received
        self.patch(GossipProtocol, "response_received", lambda *all: self.cluster.clock.callLater(6, merge, *all))
        agents = self.start(), self.start(server=True)
        self.cluster.advance(5)
        self.assertEqual([*map(self.exchanges, agents)], [1, 1])
