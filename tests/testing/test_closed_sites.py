"""Datacenters behind NAT in a L{MemoryCluster}."""

from twisted.internet.protocol import Factory, Protocol

from tests import slow
from tests.closed_sites import ClosedSitesTestCase
from txconsul.testing import MemoryCluster


class NATTests(ClosedSitesTestCase):
    def connects(self, source, target):
        """Whether a program on one agent's host can connect to the server port of another."""
        cluster = self.cluster
        description = f"tcp:{cluster[target].address}:8300"
        try:
            cluster.result(cluster[source].host_network.connect(description, Factory.forProtocol(Protocol)), 1)
        except TimeoutError:
            return False
        return True

    @slow
    def test_oneDirection(self):
        """A site that dials out connects to the office and within itself. The office does not, even after C{mend}."""
        self.start_sites(clients=1).mend()
        pairs = [("dc2-server1", "server1"), ("dc2-client1", "dc2-server1"), ("server1", "dc2-server1")]
        self.assertEqual([self.connects(*pair) for pair in pairs], [True, True, False])

    def test_removeNAT(self):
        """After C{remove_nat}, another datacenter can connect again."""
        with MemoryCluster(datacenters=["dc1", "dc2"]) as self.cluster:
            self.cluster.put_behind_nat("dc2")
            self.assertFalse(self.connects("server1", "dc2-server1"))
            self.cluster.remove_nat("dc2")
            self.assertTrue(self.connects("server1", "dc2-server1"))

    def test_unknownDatacenter(self):
        """A name in C{dial_out} that is no datacenter is an error, since the test would run without a closed site."""
        self.assertRaises(ValueError, MemoryCluster, datacenters=["dc1", "dc2"], secure=True, dial_out=["dc3"])
