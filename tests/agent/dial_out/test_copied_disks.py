"""A second process with the disk of a server that dials out, and harmless situations that look like one."""

from copy import deepcopy

from tests import slow
from tests.agent.dial_out.links import LinkTestCase, connected, links_of
from txconsul.agent.dial_out import control
from txconsul.testing import MemoryAgent


def is_refused(agent):
    """Whether an open server has refused a running server as a copy."""
    return agent.agent is not None and any(link.is_copy for link in links_of(agent).values())


@slow
class CopiedDiskTests(LinkTestCase):
    def setUp(self):
        self.start_sites()
        self.office, self.shop = self.cluster["server1"], self.cluster["dc2-server1"]

    def copy(self):
        """Return a stopped machine elsewhere that has the present disk of the shop's server."""
        shop = self.shop
        spare = MemoryAgent(self.cluster, "spare", "10.9.0.1", shop.node_id, shop.configuration)
        spare.configuration["node_name"] = shop.name
        spare.files = dict(shop.files)
        for name in ("stable", "log", "snapshots", "raft_files"):
            setattr(spare.disk, name, deepcopy(getattr(shop.disk, name)))
        self.cluster.wire.allowed_sources["spare"] = {"spare"}
        self.addCleanup(spare.kill)
        return spare

    def older_copy(self):
        """The same, with a disk that lacks the shop's last write."""
        spare = self.copy()
        self.assertTrue(self.writes(self.shop, "dc2"))
        self.cluster.advance(4)
        return spare

    def start_during_cut(self, spare):
        self.cut_off("dc2")
        self.wait_until(lambda: not connected(self.office))
        spare.start()
        self.cluster.advance(15)

    def assertWritesReach(self, agent):
        self.wait_until(lambda: self.writes(self.office, "dc2", "price"), 10)
        headers = {"X-Consul-Token": self.cluster.management_token}
        self.assertEqual(agent.ask("GET", "/v1/kv/price", b"", headers).status, 200)

    def assertReported(self, spare):
        """The office, the shop and the copy each know about the copy."""
        self.cluster.advance(10)
        self.assertEqual(links_of(self.office)[self.shop.name].copy_host, spare.address)
        self.assertEqual(links_of(self.shop)["server1"].own_copy_host, spare.address)
        self.assertTrue(links_of(spare)["server1"].is_copy)

    def test_sameAddress(self):
        """The office and the shop learn that a copy dials from the shop's own address."""
        self.patch(control, "host_of", lambda peer: self.shop.address)
        self.copy().start()
        self.wait_until(lambda: links_of(self.office)[self.shop.name].is_host_shared, 10)
        self.wait_until(lambda: links_of(self.shop)["server1"].is_host_shared, 10)

    def test_whileConnected(self):
        """A copy is refused and reported while the server is connected, and also while that restarts."""
        spare = self.copy()
        spare.start()
        self.assertReported(spare)
        self.assertTrue(self.writes(self.shop, "dc2"))
        self.cluster.advance(4)
        for agent in (self.shop, self.office):
            agent.kill()
            self.cluster.advance(8)
            self.assertEqual(connected(spare), set())
            agent.start()
            self.cluster.advance(8)
        self.assertWritesReach(self.shop)

    def test_olderCopyDuringCut(self):
        """A copy that lacks the server's last entry gets no write during a cut."""
        spare = self.older_copy()
        self.start_during_cut(spare)
        self.assertFalse(self.writes(self.office, "dc2"))
        self.cluster.mend()
        self.assertWritesReach(self.shop)
        self.assertReported(spare)

    def test_exactCopyDuringCut(self):
        """A copy that cannot be told from a restart gets in, but loses the name as soon as the server is back."""
        self.cut_off("dc2")
        spare = self.copy()
        self.start_during_cut(spare)
        self.assertEqual(connected(spare), {"server1"})
        self.cluster.mend()
        self.wait_until(lambda: connected(self.shop), 10)
        self.assertWritesReach(self.shop)
        self.assertReported(spare)

    def test_officeRestartsDuringCut(self):
        """The server also gets its name back from an open server that has restarted, and has accepted a copy."""
        spare = self.older_copy()
        self.cut_off("dc2")
        self.restart("dc1")
        spare.start()
        self.wait_until(lambda: spare.agent and connected(spare) and not connected(self.shop))
        self.cluster.mend()
        self.wait_until(lambda: connected(self.shop), 10)
        self.assertWritesReach(self.shop)

    def test_replacement(self):
        """An older disk replaces a server that has lost its power, after the command that its refusal names."""
        spare = self.older_copy()
        self.shop.kill(silent=True)
        spare.start()
        self.wait_until(lambda: is_refused(spare))
        self.assertIn("txconsul force-leave -wan dc2-server1.dc2", links_of(spare)["server1"].error)
        self.do("dc1", "PUT", "agent/force-leave/dc2-server1.dc2?wan")
        self.wait_until(lambda: connected(spare), 90)  # gossip must first give the member up
        self.assertWritesReach(spare)

    def test_replacementAfterOfficeRestart(self):
        """C{force-leave} admits a refused disk also after a restart of the office, which then has no such member."""
        second = self.cluster.add(datacenter="dc1")
        self.cluster.start()
        self.wait_until(lambda: connected(second))
        spare = self.older_copy()
        self.shop.kill(silent=True)
        spare.start()
        self.wait_until(lambda: spare.agent and [link.is_copy for link in links_of(spare).values()] == [True, True])
        self.restart("dc1")
        self.cluster.advance(10)
        self.assertEqual(self.ask("dc1", "PUT", "agent/force-leave/other.dc2?wan").status, 500)
        self.assertEqual(connected(spare), set())
        self.do("dc1", "PUT", "agent/force-leave/dc2-server1.dc2?wan")
        self.wait_until(lambda: len(connected(spare)) == 2, 15)
        self.assertWritesReach(spare)

    def test_refusedCopyReportsNoRoots(self):
        """A refused copy does not change which roots the office trusts for the site."""
        spare = self.copy()
        spare.start()
        self.wait_until(lambda: is_refused(spare))
        before = self.known("dc1")["dc2"].authority
        headers = {"X-Consul-Token": self.cluster.management_token}
        self.assertEqual(spare.ask("PUT", "/v1/operator/authority/rotate?distrust", b"", headers).status, 200)
        self.cluster.advance(20)
        self.assertEqual(self.known("dc1")["dc2"].authority, before)
        self.assertWritesReach(self.shop)

    def test_powerFailure(self):
        """A server that returns after a short or a long power failure is never taken for a copy."""
        for seconds in (1, 20):
            self.shop.kill(silent=True)
            self.cluster.advance(seconds)
            self.shop.start()
            self.wait_until(lambda: connected(self.shop) or links_of(self.office)[self.shop.name].copy_host, 10)
            self.assertEqual(links_of(self.office)[self.shop.name].copy_host, "")
            self.assertWritesReach(self.shop)

    def test_restoredDisk(self):
        """A server that was stopped may return with an older disk."""
        spare = self.older_copy()
        self.cluster.result(self.shop.stop())
        spare.start()
        self.assertWritesReach(spare)
