"""A client agent that has advertised a wrong address, and is started with the right one."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster


class CorrectedAddressTests(SynchronousTestCase):
    def setUp(self):
        """Force the failed agent to leave, and start it shortly before the leader's next check of all members."""
        self.cluster = cluster = MemoryCluster(1, 1, configuration={"disable_coordinates": True})
        self.addCleanup(cluster.stop)
        self.server, self.client = cluster["server1"], cluster["client1"]
        self.client.configuration |= {"services": [{"name": "shop"}], "advertise_addr": "10.0.7.7"}
        cluster.start().advance(20)
        self.client.kill()  # before it can join again, and so count as alive for some seconds
        cluster.advance(13)
        self.server.ask("PUT", "/v1/agent/force-leave/client1")
        del self.client.configuration["advertise_addr"]
        self.client.start()
        cluster.advance(2)

    def get(self, path):
        return self.server.ask("GET", f"/v1/{path}").json()

    @slow
    def test_services_stay(self):
        """
        The services of a client that has restarted with a corrected address stay in the catalog while gossip still
        lists the member as left.
        """
        self.cluster.advance(26)
        self.assertEqual({one["Name"]: one["Status"] for one in self.get("agent/members")}["client1"], 3)
        self.assertEqual(len(self.get("catalog/service/shop")), 1)

    @slow
    def test_forgotten(self):
        """
        If the client stops before it has joined again, its service is removed from the catalog when the member is
        pruned.
        """
        self.client.kill()
        self.assertEqual(len(self.get("catalog/service/shop")), 1)
        self.server.ask("PUT", "/v1/agent/force-leave/client1?prune")
        self.cluster.advance(1)
        self.assertEqual(self.get("catalog/service/shop"), [])
