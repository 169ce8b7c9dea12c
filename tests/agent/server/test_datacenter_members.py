"""What autopilot learns from the gossip pool."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.server_members import pool_of, server_member
from txconsul.agent.server.datacenter_members import ServersOfPool
from txconsul.errors import NoKnownServers
from txconsul.raft.autopilot import Known, NodeStatus
from txconsul.swim.messages import MemberState
from txconsul.swim.probing import PingSample


class PoolTests(SynchronousTestCase):
    def setUp(self):
        self.pool = pool_of(*map(server_member, "abc"))
        self.servers = ServersOfPool(self.pool, None, "dc1", Mock())

    def test_suspect(self):
        """A server is reported as suspect only if the gossip protocol's failure detector (SWIM) suspects it."""
        self.pool.core.swim.members = {"a": Mock(state=MemberState.ALIVE), "b": Mock(state=MemberState.SUSPECT)}
        self.assertEqual([one.name for one in self.servers.servers() if one.is_suspect], ["b"])

    def test_pings(self):
        """Members are pinged only while the pool is open and runs."""
        self.pool.do.return_value = PingSample(3)
        for node, running, members in ((self.pool.node, True, 3), (self.pool.node, False, 0), (None, True, 0)):
            self.pool.configure_mock(node=node, running=running)
            self.assertEqual(self.servers.ping_sample().members, members)

    def test_statsBeforeOpen(self):
        """A request for statistics fails before the pool is open."""
        self.pool.node = None
        self.failureResultOf(self.servers.stats(Known("a", "a", "10.0.0.1:8300", NodeStatus.ALIVE)), NoKnownServers)
