"""The settings of a cluster of processes, without starting it."""

from pathlib import Path
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import ClusterError, ProcessCluster


class OwnTransportTests(SynchronousTestCase):
    def setUp(self):
        self.cluster = ProcessCluster(configuration={"transports": {"wan": "tls"}})

    def test_notReplaced(self):
        """If the user has configured a WAN transport, the cluster's own settings for an agent name no transport."""
        self.cluster.supervisor = SimpleNamespace(directory=Path())
        self.patch(self.cluster, "_free_port", lambda: 0)
        self.assertEqual(self.cluster._settings("dc1-server1", "dc1", True)["transports"], {})

    def test_cutIsRefused(self):
        """If the user has configured a WAN transport, C{cut} raises a L{ClusterError} that names C{transports.wan}."""
        self.assertIn("transports.wan", str(self.assertRaises(ClusterError, self.cluster.cut, "dc1", "dc2")))

    def test_cutWithTransportOnOtherLink(self):
        """Two datacenters can be cut apart if the user has configured a transport only for the LAN."""
        cluster = ProcessCluster(configuration={"transports": {"lan": "tls"}})
        path = Path(self.mktemp())
        self.patch(cluster, "_cut_files", lambda *_: [path])
        cluster.cut("dc1", "dc2")
        self.assertTrue(cluster.is_cut("dc1", "dc2"))
