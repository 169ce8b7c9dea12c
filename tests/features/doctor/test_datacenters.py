"""What the primary knows of the other datacenters."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from twisted.internet.defer import fail, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase
from tests.agent.server_members import pool_of, server_member
from tests.features.doctor.faults import UNKNOWN, FaultTestCase
from txconsul.api.methods.operator.datacenter_links import replication_of_jobs
from txconsul.errors import RemoteError
from txconsul.features.doctor.reports import examiner, link_meter, other_datacenters
from txconsul.features.doctor.reports.other_datacenters import OtherDatacenters
from txconsul.features.doctor.rules.datacenters import replication_of_acls
from txconsul.language.go.time import pack_time
from txconsul.records.acl.requests import ACLReplicationStatus
from txconsul.records.operator.jobs import FAILING, OK, RETRYING, JobStatus
from txconsul.serf.server_members import GROUP_MARK


class LinkTests(FaultTestCase):
    def states(self, query=""):
        self.cluster.advance(2)
        self.links = self.do(self.client, "GET", f"txconsul/datacenters{query}")["Datacenters"]
        return [(link["Name"], link["State"], link["Replication"]["State"]) for link in self.links]

    @slow
    def test_links(self):
        """
        C{txconsul/datacenters} shows a secondary's replication as working, as failing once its token is invalid, and as
        unknown once it is unreachable. The route needs a token, and the doctor reports the failure.
        """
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
        ask, consul = OtherDatacenters._ask, SimpleNamespace(has_extensions=False)
        self.patch(OtherDatacenters, "_ask", lambda datacenters, name, _: ask(datacenters, name, [consul]))
        self.assertEqual(self.states()[1], ("dc2", "ok", "failing"))
        self.assertIn("it cannot copy ACLs", self.links[1]["Replication"]["Error"])

        secondary.kill(silent=True)
        self.assertEqual(self.states()[1], ("dc2", "unreachable", "unknown"))
        self.assertIn("replication to dc2: ", str(self.do(self.client, "GET", "txconsul/diagnosis")["NotChecked"]))


@slow
class PrimaryOutageTests(FaultTestCase):
    def setUp(self):
        self.start(1, 0, ("dc1", "dc2"))
        self.secondary = self.cluster["dc2-server1"]

    def critical(self, agent):
        return [finding["Problem"] for finding in self.findings(agent) if finding["Severity"] == "critical"]

    def test_restarted(self):
        """Once the primary leads again, neither doctor reports the errors that replication got before."""
        for seconds in range(44, 48):  # the return falls into different parts of the pause between attempts
            self.leader.kill()
            self.cluster.advance(seconds)
            self.leader.start()
            while not self.leader.leads:
                self.cluster.advance(0.1)
            for _ in range(5):
                self.cluster.advance(1)
                self.assertEqual([self.critical(self.leader), self.critical(self.secondary)], [[], []])

    def test_onlyGossipFails(self):
        """A datacenter that gossip counts as failed is only a warning while requests for it work."""
        for kind in ("TCP", "UDP"):
            self.cluster.wire.block(self.secondary.name, self.leader.name, kind, 8302)
            self.cluster.wire.block(self.leader.name, self.secondary.name, kind, 8302)
        self.cluster.advance(120)
        found = {finding["Problem"]: finding["Severity"] for finding in self.findings(self.secondary)}
        self.assertEqual(found.get("failed-datacenter"), "warning", self.findings(self.secondary))

    def test_cutOneWay(self):
        """Both doctors report a secondary that cannot connect to the primary, although it responds to the primary."""
        self.secondary.kill()  # existing connections would remain
        self.cluster.wire.block(self.secondary.name, self.leader.name, "TCP", 8300)
        self.secondary.start()
        self.cluster.advance(30)
        self.assertEqual([self.critical(self.leader), self.critical(self.secondary)], [["one-way-wan"]] * 2)
        self.assertIn("not-replicating", str(self.findings(self.leader)))
        self.assertIn("failing-job", str(self.findings(self.secondary)))


class StateTests(SynchronousTestCase):
    def test_jobs(self):
        """
        The state of replication follows the state of its job, without quoting the job's error, which may have names. A
        failing replication source is described as paused.
        """
        for state, expected in ((OK, "ok"), (RETRYING, "unknown"), (FAILING, "failing")):
            job = JobStatus(name="replication", subject="config entries", state=state, last_error="hush")
            result = replication_of_jobs([job], "dc1")
            self.assertEqual((result.state, "hush" in result.error), (expected, False))
        paused = JobStatus(name="replication_source", subject="dc1", state=FAILING)
        self.assertIn("paused", replication_of_jobs([paused], "dc1").error)

    def test_acls(self):
        """
        ACL replication is C{ok} if its last success is newer than its last error, C{failing} if it is older, and
        C{unknown} without either.
        """
        early, late = pack_time(10**9), pack_time(2 * 10**9)
        for status, expected in (
            (ACLReplicationStatus(), "unknown"),
            (ACLReplicationStatus(enabled=True), "unknown"),
            (ACLReplicationStatus(enabled=True, last_error=early, last_success=late), "ok"),
            (ACLReplicationStatus(enabled=True, last_error=late, last_success=early), "failing"),
        ):
            self.assertEqual(replication_of_acls(status).state, expected)


class SharedNameTests(SynchronousTestCase):
    def find(self, announced, actual, *others):
        """Return the servers of each cluster with the name dc2. The first two arguments have group IDs by server."""
        members = [server_member(name, "dc2", build=f"1.21.4:{GROUP_MARK}{id}") for name, id in announced.items()]
        forwarder = Mock(ask=lambda server, *_: succeed(Mock(group_id=actual[server.name])))
        pools = Mock(wan=pool_of(*members, *others))
        datacenters = other_datacenters.OtherDatacenters(pools, Mock(clock=Clock()), forwarder, tuple)
        return [cluster.servers for cluster in self.successResultOf(datacenters.same_named())]

    def test_twoGroups(self):
        """
        Servers of one datacenter name with different Raft group IDs are reported as separate clusters. Servers without
        an ID or with invalid tags are left out.
        """
        groups = {"a": "1", "b": "1", "c": "2", "d": ""}
        invalid = server_member("e", "dc2", port="invalid", build=f"1.21.4:{GROUP_MARK}3")
        self.assertEqual(self.find(groups, groups, invalid), [("a", "b"), ("c",)])

    def test_olderServer(self):
        """
        One announced group ID beside a server without an ID is not reported as two clusters, and no server is called.
        """
        self.assertEqual(self.find({"a": "1", "b": ""}, {}), [])

    def test_rebuilt(self):
        """An ID does not count if the server at that address now has another one."""
        self.assertEqual(self.find({"a": "1", "b": "2"}, {"a": "2", "b": "2"}), [])


class SkippedLinkTests(SynchronousTestCase):
    """The link to dc2 was measured, and the next measurement skips it."""

    def setUp(self):
        self.clock, self.wan = Clock(), pool_of(server_member("a", "dc2"))
        pools = Mock(lan=pool_of(server_member("own")), wan=self.wan)
        pools.lan.clock = self.clock
        self.patch(link_meter, "LinkProbe", Mock(return_value=Mock(began=0, run=AsyncMock())))
        self.meter = link_meter.LinkMeter(pools, Mock(), Mock(), Mock(), "dc1")
        self.meter.measure()

    def results_after(self, seconds):
        self.clock.advance(seconds)
        self.meter.measure(frozenset(["dc2"]))
        return len(self.meter.results())

    def test_age(self):
        """The last result of a skipped link stays for a minute."""
        self.assertEqual([self.results_after(59), self.results_after(1)], [1, 0])

    def test_serverGone(self):
        """The last result of a skipped link is dropped when its server is gone."""
        self.wan.node.members.erase("a")
        self.assertEqual(self.results_after(1), 0)


@slow
class ExaminationTests(LoggingTestCase):
    def setUp(self):
        super().setUp()
        self.server = self.start(datacenters=("dc1", "dc2"))["server1"]
        self.examiner = self.server.agent.server.context.agent.examiner

    def test_olderRelease(self):
        """If the other datacenter lacks the method, the user is told to ask there."""
        self.patch(self.examiner, "_ask", lambda *_: fail(RemoteError("rpc: can't find method Operator.Diagnose")))
        self.assertIn("ask an agent of dc2 itself", self.server.ask("GET", "/v1/txconsul/diagnosis?dc=dc2").text)

    def test_aliveServers(self):
        """An examination lists only the servers that are alive in gossip as alive."""
        self.patch(examiner, "diagnose", diagnose := Mock(wraps=examiner.diagnose))
        members = self.server.agent.pools.lan.node.members
        members.mark_joined(server_member("failed", port="1"))
        members.mark_gone("failed", self.cluster.clock.now)
        self.server.ask("GET", "/v1/txconsul/diagnosis")
        self.assertEqual(diagnose.call_args.args[0].alive_servers, ("server1",))

    def failing_probes(self, *skipped):
        self.cluster.advance(2)
        probes = self.examiner._connections.probes
        self.cluster.result(probes.run(frozenset(skipped)))
        return probes.failing()

    def test_skipped(self):
        """A datacenter still counts as failing after a round of probes that skips it."""
        self.cluster["dc2-server1"].kill()
        self.assertEqual([self.failing_probes(), self.failing_probes("dc2")], [{"dc2"}, {"dc2"}])

    def test_removed(self):
        """A datacenter no longer counts as failing after its removal."""
        self.cluster["dc2-server1"].kill()
        self.assertEqual(self.failing_probes(), {"dc2"})
        self.patch(self.server.agent.server.context, "other_datacenters", list)
        self.assertEqual(self.failing_probes(), set())
