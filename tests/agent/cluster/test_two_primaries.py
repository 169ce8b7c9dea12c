"""Servers of one federation that have different primary datacenters."""

from unittest.mock import patch

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, acl, ask
from txconsul.agent.pools import tags
from txconsul.testing import MemoryCluster

PROBLEMS = ("two-primaries", "different-primaries", "no-common-primary")


def without_primary_tag(configuration, node_id, build, *, wan=False, own=tags.server_tags):
    """The tags of a server that announces no primary, as Consul's."""
    found = own(configuration, node_id, build, wan=wan) | {"build": "1.21.4:59b8b905"}
    return {name: value for name, value in found.items() if name != "primary_dc"}


@slow
class PrimaryTests(LoggingTestCase):
    """The log and the doctor."""

    def federate(self, primaries, *, older=(), servers=1, **keys):
        """
        @param primaries: the C{primary_datacenter} of each datacenter.
        @param older: the datacenters that do not announce it.
        """
        cluster = self.cluster = MemoryCluster(servers, datacenters=[*primaries], configuration=keys)
        for agent in cluster.servers:
            agent.configuration["primary_datacenter"] = primaries[agent.configuration["datacenter"]]
            if agent.configuration["datacenter"] in older:
                with patch("txconsul.agent.pools.pools.server_tags", without_primary_tag):
                    agent.start()
        self.addCleanup(cluster.start().stop)
        cluster.advance(20)

    def finding(self, agent):
        findings = ask(self.cluster[agent], "GET", "txconsul/diagnosis").json()["Findings"]
        return next((one for one in findings if one["Problem"] in PROBLEMS), None)

    def change(self, agent, primary):
        self.cluster[agent].kill()
        self.cluster[agent].configuration["primary_datacenter"] = primary
        self.cluster[agent].start()
        self.cluster.advance(30)

    def test_twoPrimaries(self):
        """
        If two joined datacenters with ACLs are both primary, each server logs that once and the doctor reports it as
        critical. Once dc2 names dc1, the finding ends and both share a CA root.
        """
        self.federate({"dc1": "dc1", "dc2": "dc2"}, acl=acl())
        self.cluster.advance(70)
        for agent in self.cluster.agents:
            finding = self.finding(agent)
            self.assertEqual((finding["Problem"], finding["Severity"]), ("two-primaries", "critical"))
            self.assertIn("dc1 is the primary for dc1; dc2 is the primary for dc2", finding["Cause"])
        self.assertEqual(self.lines("primary datacenters"), 2 * [f"{finding['Cause']} {finding['Action']}"])
        self.change("dc2-server1", "dc1")
        self.assertEqual([self.finding(agent) for agent in self.cluster.agents], [None, None])
        roots = [ask(agent, "GET", "connect/ca/roots").json() for agent in self.cluster.servers]
        self.assertEqual(*[(one["TrustDomain"], one["ActiveRootID"]) for one in roots])
        self.assertEqual(ask(self.cluster["dc2-server1"], "GET", "agent/connect/ca/leaf/web").status, 200)

    @slow
    def test_lostPrimary(self):
        """
        The doctor does not report two primaries while one of them is silent, even before gossip marks it as failed. The
        finding returns with that server.
        """
        self.federate({"dc1": "dc1", "dc2": "dc2"}, acl=acl())
        self.cluster["server1"].kill(silent=True)
        self.cluster.advance(15)
        diagnosis = ask(self.cluster["dc2-server1"], "GET", "txconsul/diagnosis").json()
        self.assertIsNone(self.finding("dc2-server1"))
        self.assertNotIn("another primary", str(diagnosis["Findings"]))
        members = ask(self.cluster["dc2-server1"], "GET", "agent/members?wan=1").json()
        self.assertEqual([member["Status"] for member in members], [1, 1])
        self.cluster["server1"].start()
        self.cluster.advance(15)
        self.assertEqual(self.finding("dc2-server1")["Problem"], "two-primaries")

    def test_default(self):
        """Datacenters without ACLs and without the setting only get a warning. A client agent shows it too."""
        self.federate({"dc1": "", "dc2": ""})
        self.cluster.add(server=False).start()
        self.cluster.advance(5)
        finding = self.finding("client1")
        self.assertEqual((finding["Problem"], finding["Severity"]), ("no-common-primary", "warning"))
        self.assertEqual(len(self.lines("nothing has to change")), 2)

    @slow
    def test_disagreement(self):
        """
        The doctor reports C{different-primaries} if one secondary names another as its primary. If a datacenter's
        servers disagree, the finding names the wrong server.
        """
        self.federate({"dc1": "dc1", "dc2": "dc1", "dc3": "dc2"}, servers=2)
        finding = self.finding("server1")
        self.assertEqual(finding["Problem"], "different-primaries")
        self.assertIn("dc1 is the primary for dc1, dc2; dc2 is the primary for dc3.", finding["Cause"])
        self.assertIn('Set primary_datacenter = "dc1"', finding["Action"])
        self.change("dc3-server1", "dc1")
        self.assertIn("dc2 is the primary for dc3 (dc3-server2).", self.finding("server1")["Cause"])

    @slow
    def test_withoutTag(self):
        """A datacenter that does not announce its primary is asked for it."""
        for primary, keys, problem in (
            ("dc2", {"acl": acl()}, "two-primaries"),
            ("dc9", {"acl": acl()}, "different-primaries"),
            ("dc1", {"acl": acl()}, None),
            ("dc2", {}, "two-primaries"),
            ("dc1", {}, None),
        ):
            self.federate({"dc1": "dc1", "dc2": primary}, older=["dc2"], **keys)
            self.assertEqual((self.finding("server1") or {}).get("Problem"), problem, (primary, keys))
