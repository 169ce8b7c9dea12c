"""A join is skipped only if the member at its address is alive."""

from tests.gossip.pools import MemoryPoolCase
from txconsul.agent.pools.client_join import ClientJoin
from txconsul.agent.pools.wan_flood_join import FLOOD_SECONDS, FloodJoin

SERVER = {"role": "consul", "dc": "dc1", "port": "8300", "build": "1.21.4:", "vsn": "2", "wan_join_port": "7946"}


class ClientJoinTests(MemoryPoolCase):
    """A client agent has joined a pool with the server n1 and the client agent n2."""

    def setUp(self):
        super().setUp()
        server, self.node = self.open(1, tags=SERVER), self.open(3)
        for node in (self.open(2), self.node):
            node.join(*server.address)
            self.advance(0.2)

    def contacts_member(self):
        """Return whether a join through n2 exchanges states."""
        ClientJoin(self.node, is_automatic=False).join("10.0.0.2", 7946)
        self.advance(0.2)
        return self.node.join_count == 2

    def test_allAlive(self):
        """A client agent skips a join through a member that is alive, while its server is alive too."""
        self.assertFalse(self.contacts_member())

    def test_serverFailed(self):
        """A client agent does not skip a join through a known member if its only server is gone."""
        self.node.core.members.mark_gone("n1", 0.0)
        self.assertTrue(self.contacts_member())

    def test_memberFailed(self):
        """A client agent does not skip a join through a member that it considers gone."""
        self.node.core.members.mark_gone("n2", 0.0)
        self.assertTrue(self.contacts_member())

    def test_partOfThePool(self):
        """A client agent that has not fetched the pool's full state does not skip a join through a known member."""
        self.patch(type(self.node), "has_fetched_state", False)
        self.assertTrue(self.contacts_member())


class BlockedPacketsTests(MemoryPoolCase):
    """The client agent n4 has joined a pool with the servers n1 and n2 and the client agent n3."""

    def setUp(self):
        super().setUp()
        self.server, self.node = self.open(1, tags=SERVER), self.open(4)
        for node in (self.open(2, tags=SERVER), self.open(3), self.node):
            node.join(*self.server.address)
            self.advance(0.2)

    def skip_joins(self, numbers="123", blocked="12"):
        """Block the packets to some members, and make a pass over the addresses of members."""
        for number in blocked:
            self.wire.block("n4", f"n{number}", "UDP", 7946)
        client = ClientJoin(self.node, is_automatic=False)
        for number in numbers:
            client.join(f"10.0.0.{number}", 7946)

    def further_joins(self):
        self.advance(15)
        return self.node.join_count - 1

    def test_packetsPass(self):
        """A client agent that has skipped joins makes no further join if its UDP packets reach the servers."""
        self.skip_joins(blocked="")
        self.assertEqual(self.further_joins(), 0)

    def test_oneServerSilent(self):
        """A client agent that has skipped joins makes no further join if one of its two servers responds over UDP."""
        self.skip_joins(blocked="1")
        self.assertEqual(self.further_joins(), 0)

    def test_firstPingsLost(self):
        """
        A client agent that has skipped joins makes no further join if UDP to the servers is blocked for only 1.2
        seconds.
        """
        self.skip_joins()
        self.advance(1.2)
        self.wire.mend()
        self.assertEqual(self.further_joins(), 0)

    def test_agentWasBusy(self):
        """
        A client agent that is busy for five seconds after it has skipped joins does not take the servers for silent,
        and makes no further join.
        """
        self.skip_joins(blocked="")
        self.clock.advance(5)
        self.assertEqual(self.further_joins(), 0)

    def test_allServersSilent(self):
        """A client agent that has skipped joins makes one join after all if no server responds over UDP."""
        self.skip_joins()
        self.assertEqual(self.further_joins(), 1)

    def test_onlyClientSkipped(self):
        """
        A client agent that has skipped only a join through another client agent also makes one join if no server
        responds over UDP.
        """
        self.skip_joins("3")
        self.assertEqual(self.further_joins(), 1)

    def test_joinFails(self):
        """
        If no server responds over UDP and the first also cannot be reached over TCP, the client agent joins the other
        server.
        """
        self.wire.block("n4", "n1", "TCP", 7946)
        self.skip_joins()
        self.assertEqual(self.further_joins(), 1)

    def test_leaving(self):
        """A client agent that is leaving opens no further connection to join, although no server responds over UDP."""
        self.skip_joins()
        self.node.leave()
        self.advance(15)
        self.assertEqual(self.node.counts["tcp.connect"], 1)


class FloodJoinTests(MemoryPoolCase):
    """The server n1 is alive in the LAN pool, and was joined to the WAN pool."""

    def setUp(self):
        super().setUp()
        self.open(1, "n1.dc1")
        lan, self.wan = self.open(2, "n1", tags=SERVER, advertise=("10.0.0.1", 8301)), self.open(3)
        flood = FloodJoin(lan, self.wan, "dc1", self.clock)
        flood.startService()
        self.addCleanup(flood.stopService)
        self.advance(0.2)
        self.joins_in_next_round()

    def joins_in_next_round(self):
        """Return how many joins the next round makes."""
        before = self.wan.join_count
        self.clock.advance(FLOOD_SECONDS)
        self.advance(0.2)
        return self.wan.join_count - before

    def test_alive(self):
        """L{FloodJoin} does not join a server again that is alive in the WAN pool."""
        self.assertEqual(self.joins_in_next_round(), 0)

    def test_failed(self):
        """
        L{FloodJoin} joins a server again in its next round if that server is alive in the LAN pool but gone in the WAN
        pool.
        """
        self.wan.core.members.mark_gone("n1.dc1", self.clock.seconds())
        self.assertEqual(self.joins_in_next_round(), 1)
