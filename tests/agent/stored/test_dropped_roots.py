"""What a client agent has stored when the mesh's old roots are dropped."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.certificates.lockout import LOCK_OUT, run_ca
from tests.agent.cluster.secured import ROOT
from tests.agent.stored.restarting import RestartingTestCase
from txconsul.agent.stored.cluster_check import CHECK_SECONDS
from txconsul.agent.stored.item_records import ClusterMarks


class MarksTests(SynchronousTestCase):
    def test_otherRoots(self):
        """Without a common root, a cluster is the same only if it has the trust domain and a server."""
        known = ClusterMarks(("old",), ("server",), "domain")
        for server, domain, is_same in (("server", "domain", True), ("new", "domain", False), ("server", "new", False)):
            self.assertIs(known.is_same_cluster(ClusterMarks(("new",), (server,), domain)), is_same)

    def test_unknownDomain(self):
        """Two unknown trust domains do not count as equal."""
        self.assertFalse(ClusterMarks(("old",), ("server",)).is_same_cluster(ClusterMarks(("new",), ("server",))))


@slow
class LockoutTests(RestartingTestCase):
    def test_kept(self):
        """After a lockout, the agent can still restart during an outage."""
        self.begin()
        self.intend("allow")
        self.assertEqual(self.action(), "allow")
        self.cluster.advance(5)
        self.assertEqual(run_ca(self, self.cluster, self.server, *LOCK_OUT, token=ROOT).status, 0)
        self.cluster.advance(CHECK_SECONDS)
        self.stop_servers()
        self.reboot()
        self.assertEqual(self.action(), "allow")
