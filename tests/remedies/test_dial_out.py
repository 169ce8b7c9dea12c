"""The remedies that make a datacenter dial out, and that end it."""

from tests import slow
from tests.closed_sites import ClosedSitesTestCase
from tests.remedies import follows
from txconsul.remedies import copied_disks, dial_out

UNTESTED = {
    copied_disks.stop_copy_or_release_name: "test_replacement in tests/agent/dial_out/test_copied_disks does it"
}


@slow
class DialOutRemedyTests(ClosedSitesTestCase):
    @follows(dial_out.start_dialing_out)
    def test_start(self):
        """Both doctors name a new site behind NAT. After the restart that they advise, nothing is wrong."""
        cluster = self.federate(2, started=1)
        cluster.put_behind_nat("dc2")
        cluster.start().advance(30)
        for name in ("dc1", "dc2"):
            [finding] = self.findings(name)
            self.assertEqual(finding["Problem"], "one-way-wan")
            self.assertIn("If dc2 is to have no open port, restart its servers with --dial-out", finding["Action"])
        self.restart("dc2", dial_out=True, retry_join_wan=["server1"])
        self.wait_for_links("dc1", "dc2")
        cluster.advance(20)
        self.assertEqual([self.findings("dc1"), self.findings("dc2")], [[], []])

    @follows(dial_out.end_dialing_out)
    def test_end(self):
        """After one start with C{--dial-out=false}, a site stays open, and is ready for a promotion."""
        cluster = self.start_sites()
        self.assertIn("--dial-out=false", self.do("dc2", "GET", "txconsul/promotion").text)
        cluster.remove_nat("dc2")
        self.restart("dc2", dial_out=False)
        self.wait_for_links("dc1", "dc2")
        shop = cluster["dc2-server1"]
        del shop.configuration["dial_out"], shop.configuration["retry_join_wan"]
        self.restart("dc2")
        self.wait_for_links("dc1", "dc2")
        cluster.advance(20)
        self.assertTrue(self.do("dc2", "GET", "txconsul/promotion").json()["Ready"])
        self.assertEqual([self.findings("dc1"), self.findings("dc2")], [[], []])
