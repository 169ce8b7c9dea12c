"""An agent's start fetches the state of its pool as seldom as possible."""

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
        """A new client agent opens only one gossip connection to join, and all three servers then know it."""
        new = self.start()
        knowing = [one for one in self.cluster.servers if one.agent.pools.lan.core.members.get(new.name)]
        self.assertEqual((self.exchanges(new), len(knowing)), (1, 3))

    def test_skippedAddresses(self):
        """
        A join with C{takes_turns} opens no connection to servers that are already known, but counts them as joined.
        """
        new = self.start()
        count = self.cluster.result(new.agent.pools.join(["server1", "server2"], takes_turns=True))
        self.assertEqual((count, self.exchanges(new)), (2, 1))

    def test_unknownAddress(self):
        """
        A join with C{takes_turns} does contact an agent that is not yet a known member, which then learns the whole
        pool.
        """
        alone, new = self.start(retry_join=[]), self.start()
        self.cluster.result(new.agent.pools.join([alone.name], takes_turns=True))
        self.assertEqual(len(alone.agent.pools.lan.core.members), 5)

    def test_serverKnownFromPacket(self):
        """
        A client agent that knows a server only from one gossip packet still fetches the full member list when it joins
        it.
        """
        new = self.start(retry_join=[])
        lan, server = new.agent.pools.lan, self.cluster["server1"].agent.pools.lan.core.swim.me
        lan.do(lambda node, now: node.receive(server.alive(), server.address, now))
        self.cluster.result(new.agent.pools.join(["server1"], takes_turns=True))
        self.assertEqual(len(lan.core.members), 4)

    def test_afterRejoin(self):
        """A join with C{takes_turns} opens no second connection if another join has just begun."""
        new = self.start(retry_join=[])
        new.agent.pools.lan.join("10.0.0.1", 8301)
        self.cluster.result(new.agent.pools.join(["server2"], takes_turns=True))
        self.assertEqual(self.exchanges(new), 1)

    def test_randomStart(self):
        """Of 20 joins with C{takes_turns} and two addresses, some but not all go to the first address."""
        counts = self.cluster["server1"].agent.pools.lan.counts
        pools, before = self.start(retry_join=[]).agent.pools, counts["tcp.accept"]
        for _ in range(20):
            pools.lan.join_count = 0
            self.cluster.result(pools.join(["server1", "server2"], takes_turns=True))
        self.assertIn(counts["tcp.accept"] - before, range(1, 20))

    def test_command(self):
        """An explicit join through the HTTP API opens a connection even to a server that is already a known member."""
        new = self.start()
        new.ask("PUT", "/v1/agent/join/server1")
        self.assertEqual(self.exchanges(new), 2)

    def test_server(self):
        """A new server, unlike a client agent, opens a connection to each of the three addresses in C{retry_join}."""
        self.assertEqual(self.exchanges(self.start(server=True)), 3)

    def test_slowMerge(self):
        """
        While the response to its first join is still being processed, neither a client agent nor a server begins a
        second join.
        """
        merge = GossipProtocol.response_received
        self.patch(GossipProtocol, "response_received", lambda *all: self.cluster.clock.callLater(6, merge, *all))
        agents = self.start(), self.start(server=True)
        self.cluster.advance(5)
        self.assertEqual([*map(self.exchanges, agents)], [1, 1])
