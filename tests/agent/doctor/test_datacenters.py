"""What the primary knows of the other datacenters."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.doctor.faults import UNKNOWN, FaultTestCase
from txconsul.agent.doctor import other_datacenters
from txconsul.endpoints.operator.doctor.datacenters import replication_of_acls, replication_of_jobs
from txconsul.language.go.time import pack_time
from txconsul.records.acl.requests import ACLReplicationStatus
from txconsul.records.operator.jobs import FAILING, OK, RETRYING, JobStatus


class LinkTests(FaultTestCase):
    def states(self, query=""):
        self.cluster.advance(2)
        self.links = self.do(self.client, "GET", f"txconsul/datacenters{query}")["Datacenters"]
        return [(link["Name"], link["State"], link["Replication"]["State"]) for link in self.links]

    def test_links(self):
        """A secondary replicates, loses its token, and fails. A client agent is asked."""
        self.start(1, 1, ("dc1", "dc2"))
        secondary = self.cluster["dc2-server1"]
        self.assertEqual(self.states("?dc=dc2"), [("dc2", "ok", "ok"), ("dc1", "ok", "none")])
        self.assertEqual(self.states(), [("dc1", "ok", "none"), ("dc2", "ok", "ok")])
        self.assertEqual((self.links[1]["Primary"], self.links[1]["AliveServers"]), ("dc1", 1))
        self.assertGreater(self.links[1]["RoundTrip"], 0)
        self.assertIn("replication to dc2", self.do(self.client, "GET", "txconsul/diagnosis")["Checked"])
        self.assertEqual(self.client.ask("GET", "/v1/txconsul/datacenters").status, 403)

        self.do(secondary, "PUT", "agent/token/replication", {"Token": UNKNOWN})
        self.do(self.leader, "PUT", "acl/policy", {"Name": "new"})
        finding = self.until_found(self.client, "not-replicating")
        self.assertEqual(finding["Datacenters"], ["dc2"])
        self.assertIn("ACL not found", finding["Cause"])
        self.patch(other_datacenters, "_REPORTING_RELEASE", (99,))  # as if it were Consul
        self.assertEqual(self.states()[1], ("dc2", "ok", "failing"))
        self.assertIn("it cannot copy ACLs", self.links[1]["Replication"]["Error"])

        secondary.kill(silent=True)
        self.assertEqual(self.states()[1], ("dc2", "unreachable", "unknown"))
        self.assertIn("replication to dc2: ", str(self.do(self.client, "GET", "txconsul/diagnosis")["NotChecked"]))


class StateTests(SynchronousTestCase):
    def test_jobs(self):
        """The errors of config entries may have names, and stay in their datacenter."""
        for state, expected in ((OK, "ok"), (RETRYING, "unknown"), (FAILING, "failing")):
            job = JobStatus(name="replication", subject="config entries", state=state, last_error="hush")
            result = replication_of_jobs([job], "dc1")
            self.assertEqual((result.state, "hush" in result.error), (expected, False))
        paused = JobStatus(name="replication_source", subject="dc1", state=FAILING)
        self.assertIn("paused", replication_of_jobs([paused], "dc1").error)

    def test_acls(self):
        early, late = pack_time(10**9), pack_time(2 * 10**9)
        for status, expected in (
            (ACLReplicationStatus(), "unknown"),
            (ACLReplicationStatus(enabled=True), "unknown"),
            (ACLReplicationStatus(enabled=True, last_error=early, last_success=late), "ok"),
            (ACLReplicationStatus(enabled=True, last_error=late, last_success=early), "failing"),
        ):
            self.assertEqual(replication_of_acls(status).state, expected)
