"""The doctor in a federation with sites that only dial out."""

from copy import deepcopy

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.closed_sites import ClosedSitesTestCase
from txconsul.features.doctor.rules.dial_out import MISSING_NANOSECONDS, check_dial_out, servers_without_setting
from txconsul.records.operator.doctor import AgentReport, Examination
from txconsul.records.operator.wan_connections import ControlLink, DialOutReport
from txconsul.testing import MemoryAgent


def link(node="shop1", **fields):
    return ControlLink(**{"datacenter": "dc2", "node": node, "is_alive": True, "age": MISSING_NANOSECONDS, **fields})


def examination_of(**parts):
    return Examination(reports=tuple(AgentReport(node=node, dial_out=parts[node]) for node in parts), primary="dc1")


class ControlConnectionRuleTests(SynchronousTestCase):
    def titles(self, *links):
        examination = examination_of(office=DialOutReport(closed=("dc2",), links=links))
        return [finding.title for finding in check_dial_out(examination, "dc1")]

    def test_justLost(self):
        """A connection that has only just ended is no finding, since the site dials again at once."""
        self.assertEqual(self.titles(link(age=MISSING_NANOSECONDS - 1)), [])

    def test_oneOfSeveral(self):
        """A living server without a connection is named, although another server of its site is connected."""
        titles = self.titles(link(is_connected=True), link("shop2"))
        self.assertEqual(titles, ["No control connection between office and shop2.dc2"])

    def test_copyBehindNAT(self):
        """The finding about a copy says when its address is also that of the real server."""
        links = (link(is_connected=True, copy_host="10.1.0.1", is_host_shared=True),)
        (finding,) = check_dial_out(examination_of(office=DialOutReport(closed=("dc2",), links=links)), "dc1")
        self.assertIn("dials from 10.1.0.1. Both dial from there", finding.cause)

    def test_oneServerDown(self):
        """A failed server of a connected site is left to the doctor of that site."""
        self.assertEqual(self.titles(link(is_connected=True), link("shop2", is_alive=False)), [])

    def test_serverWithoutSetting(self):
        """A note names the servers of a closed site that lack C{dial_out}."""
        examination = examination_of(a=DialOutReport(dials_out=True, has_setting=True), b=DialOutReport(dials_out=True))
        [note] = servers_without_setting(examination)
        self.assertIn("dial_out is not set at b.", note)


@slow
class ClosedSiteDoctorTests(ClosedSitesTestCase):
    def problems(self, datacenter):
        return [finding["Problem"] for finding in self.findings(datacenter)]

    def test_healthy(self):
        """Connected sites are healthy, and the lists of datacenters and of servers say which dial out."""
        self.start_sites().advance(20)
        for name, dials_out in {"dc1": None, "dc2": True}.items():
            diagnosis = self.do(name, "GET", "txconsul/diagnosis").json()
            self.assertEqual(diagnosis["Verdict"], "healthy", diagnosis["Findings"])
            self.assertEqual(diagnosis["Summary"]["Servers"][0].get("DialsOut"), dials_out)
            links = self.do(name, "GET", "txconsul/datacenters").json()["Datacenters"]
            self.assertEqual([one["Name"] for one in links if one.get("DialsOut")], ["dc2"])

    def test_cut(self):
        """After a cut, each doctor names the control connection. None advises opening a port of the closed site."""
        cluster = self.start_sites(2)
        self.cut_off("dc2")
        for seconds in (15, 90):  # before and after gossip has noticed it
            cluster.advance(seconds)
            self.assertEqual([self.problems("dc1"), self.problems("dc2")], [["no-control-connection"]] * 2)
            for name in ("dc1", "dc2", "dc3"):
                diagnosis = self.do(name, "GET", "txconsul/diagnosis").json()
                jobs = [job for job in diagnosis["Summary"]["Jobs"] if job["Name"] == "datacenter_exchange"]
                for one in (*diagnosis["Findings"], *[job for job in jobs if job["State"] == "failing"]):
                    self.assertRegex(one["Action"], "only dials out.* control connections")
                    self.assertNotRegex(one["Action"], "forget|gossip")

    def test_copy(self):
        """A second machine with a server's disk is the first finding at the office, at that server, and at the copy."""
        cluster = self.start_sites()
        shop = cluster["dc2-server1"]
        spare = MemoryAgent(cluster, "spare", "10.9.0.1", shop.node_id, shop.configuration | {"node_name": shop.name})
        spare.files = dict(shop.files)
        for name in ("stable", "log", "snapshots", "raft_files"):
            setattr(spare.disk, name, deepcopy(getattr(shop.disk, name)))
        self.addCleanup(spare.kill)
        spare.start()
        cluster.advance(10)
        for agent in (cluster["server1"], shop, spare):
            response = agent.ask("GET", "/v1/txconsul/diagnosis", b"", {"X-Consul-Token": cluster.management_token})
            finding = response.json()["Findings"][0]
            self.assertEqual(finding["Title"], "Two machines run as server dc2-server1 of dc2")
            self.assertIn("dc1 refuses this one" if agent is spare else "dials from 10.9.0.1", finding["Cause"])
            self.assertNotIn("NAT", finding["Cause"])
        spare.kill()
        cluster.advance(70)
        self.assertEqual([self.problems("dc1"), self.problems("dc2")], [[], []])

    def test_joinAddress(self):
        """An IP address in C{retry_join_wan} is a finding, unless a host name is there too."""
        self.start_sites()
        for entries, problems in {("10.0.0.1",): ["join-without-name"], ("10.0.0.1", "server1"): []}.items():
            self.restart("dc2", retry_join_wan=list(entries))
            self.wait_for_links("dc1", "dc2")
            self.assertEqual(self.problems("dc2"), problems)
