"""Servers that form no cluster, or more than one."""

from msgspec.structs import replace

from tests import slow
from tests.agent.cluster.forming import FormingTestCase
from txconsul.api.methods.operator import status
from txconsul.features.doctor.rules.separate_clusters import check_separate_clusters
from txconsul.records.operator.doctor import AgentReport, Examination, GroupMember
from txconsul.records.raft.status import RaftStats

NEW_ID = "0b6d3a52-6f0e-4b7a-9d55-3c1f2e8a7b10"


@slow
class NoClusterTests(FormingTestCase):
    """The log says why a server has no leader."""

    def test_nothingToJoin(self):
        """Without C{bootstrap_expect} and C{retry_join}, the log names both at once, and again each minute."""
        self.make({})
        self.cluster.advance(1)
        (line,) = self.lines("belongs to no cluster")
        self.assertRegex(line, "needs --bootstrap-expect .* --retry-join with")
        self.cluster.advance(60)
        self.assertEqual(self.lines("belongs to no cluster"), [line, line])

    def test_onlyEachOther(self):
        """Servers that join each other also need C{bootstrap_expect}."""
        self.make({"retry_join": ["server2"]}, {"retry_join": ["server1"]})
        self.cluster.advance(11)
        self.assertEqual(len(self.lines("its servers need --bootstrap-expect")), 2)

    def test_added(self):
        """A server that was added logs nothing, also when it starts again without C{retry_join}."""
        _, second = self.make({"bootstrap": True}, {"retry_join": ["server1"]})
        self.cluster.advance(20)
        second.kill()
        second.configuration["retry_join"] = []
        second.start()
        self.cluster.advance(70)
        self.assertEqual(self.lines("belongs to no cluster"), [])


@slow
class SeparateClustersTests(FormingTestCase):
    """Servers that have elected leaders of their own, and are then joined."""

    def begin(self, *configurations):
        """Start the servers, and write the name of the first and the last to a key there."""
        servers = self.make(*configurations)
        self.cluster.advance(20)
        self.first, self.last = servers[0], servers[-1]
        for server in (self.first, self.last):
            self.assertEqual(server.ask("PUT", "/v1/kv/owner", server.name).status, 200)

    def assertSeparate(self, names="server1; server2"):
        """Both leaders log it, the doctor reports it at both sides, and each side has its data."""
        self.cluster.advance(25)
        leaders = [server.name for server in self.cluster.servers if server.leads]
        for own, other in (leaders, leaders[::-1]):
            lines = self.lines(f"This server, {own}, and {other} (")
            self.assertRegex(lines[0], "separate clusters.*move its data directory.*retry_join")
        for server in (self.first, self.last):
            self.assertEqual(server.ask("GET", "/v1/kv/owner?raw").text, server.name)
            (finding,) = server.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]
            self.assertEqual(finding["Problem"], "separate-clusters")
            self.assertIn(names, finding["Cause"])

    def test_wayOut(self):
        """Servers of two clusters stay separate until one starts as the advice says. It then has the other's data."""
        self.begin({"bootstrap": True}, {"bootstrap_expect": 1})
        self.last.ask("PUT", "/v1/agent/join/server1")
        self.assertSeparate()
        self.cluster.result(self.last.stop())
        self.last.rebuild(NEW_ID)
        self.last.configuration |= {"bootstrap_expect": 0, "retry_join": ["server1"]}
        self.last.start()
        self.cluster.advance(30)
        self.assertEqual(self.last.ask("GET", "/v1/kv/owner?raw&stale").text, "server1")
        findings = self.last.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]
        self.assertEqual([finding["Problem"] for finding in findings], ["two-voters"])

    @slow
    def test_restarted(self):
        """
        Two servers with separate data are still reported as separate clusters after both restart without bootstrap mode
        and join each other.
        """
        self.begin({"bootstrap": True}, {"bootstrap": True})
        for server in (self.last, self.first):
            self.cluster.result(server.stop())
            self.events.clear()
            server.configuration |= {"bootstrap": False, "retry_join": ["server1", "server2"]}
            server.start()
            self.cluster.advance(60)
            self.assertSeparate()

    @slow
    def test_largerCluster(self):
        """A server that has elected itself does not take over a cluster, and is not added to it."""
        expecting = {"bootstrap_expect": 3, "retry_join": ["server1", "server2"]}
        self.begin(expecting, expecting, expecting, {"bootstrap": True})
        self.last.ask("PUT", "/v1/agent/join/server1")
        self.assertSeparate("server3; server4")
        self.assertEqual([len(one.ask("GET", "/v1/status/peers").json()) for one in (self.first, self.last)], [3, 1])

    def test_doctorComparesIDs(self):
        """
        The doctor reports separate clusters for two groups whose members have different IDs, although both list the
        same voter address.
        """
        reports = [
            AgentReport(node=id, address=id, leader=id, voters=("x",), group=(GroupMember(id=id),)) for id in "ab"
        ]
        self.assertIsNotNone(check_separate_clusters(Examination(reports=tuple(reports))))

    def test_clusterWithoutLeader(self):
        """A server that was always alone does not take over the servers of a cluster that has no leader just now."""
        expecting = {"bootstrap_expect": 2, "retry_join": ["server1", "server2"]}
        self.begin(expecting, expecting, {"bootstrap": True})
        self.cluster["server2"].kill()
        self.cluster.advance(20)
        self.last.ask("PUT", "/v1/agent/join/server1")
        self.cluster.advance(5)
        self.assertEqual(len(self.last.ask("GET", "/v1/status/peers").json()), 1)

    def test_addedWithoutAsking(self):
        """
        If a leader adds a server of another cluster without checking, that server keeps its own data and gets no vote,
        and the log says how to repair it. The doctor reports C{foreign-leader} while that leader runs.
        """
        self.begin({"bootstrap": True}, {"bootstrap": True})
        self.last.ask("PUT", "/v1/agent/join/server1")
        consensus = self.first.agent.server.consensus
        consensus.add_nonvoter(self.last.node_id, self.last.agent.server.consensus.leader_address)
        self.cluster.advance(40)
        self.assertEqual(consensus.core.members.voters, {self.first.node_id})
        self.assertEqual(self.last.ask("GET", "/v1/kv/owner?raw").text, "server2")
        (line,) = self.lines("leads another cluster")
        self.assertIn("move its data directory", line)
        self.assertTrue(self.lines("has the data of another cluster"))
        findings = self.first.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]
        self.assertIn("foreign-leader", [finding["Problem"] for finding in findings])
        self.first.kill()
        self.cluster.advance(40)
        self.assertNotIn("foreign-leader", self.last.ask("GET", "/v1/txconsul/diagnosis").text)


@slow
class ExchangedAddressesTests(FormingTestCase):
    """Three servers restart together, at each other's addresses."""

    def test_restarts(self):
        """Servers that restart at each other's addresses stay one cluster, and soon all vote at their new addresses."""
        servers = self.make(*[{"bootstrap_expect": 3, "retry_join": ["server1", "server2"]}] * 3)
        self.cluster.advance(20)
        for order in ((1, 2, 0), (2, 0, 1), (1, 0, 2), (0, 2, 1)):
            addresses = [servers[number].address for number in order]
            for number, server in enumerate(servers, 1):
                server.kill()
                server.start(f"10.9.0.{number}")  # frees its address
                server.kill()
            for server, address in zip(servers, addresses, strict=True):
                server.start(address)
            self.cluster.advance(45)
            group = servers[0].ask("GET", "/v1/operator/raft/configuration").json()["Servers"]
            self.assertEqual(self.lines("separate clusters") + self.lines("another cluster"), [])
            self.assertEqual(
                {one["Node"]: one["Address"] for one in group if one["Voter"]},
                {server.name: f"{server.address}:8300" for server in servers},
            )

    def test_oldAddressOfLeader(self):
        """
        A removed server is added again, and not taken for another cluster, although it has an outdated address for the
        leader.
        """
        servers = self.make(*[{"bootstrap_expect": 3, "retry_join": ["server1", "server2"]}] * 3)
        self.cluster.advance(20)
        leader = self.cluster.leader()
        removed = next(server for server in servers if server is not leader)
        consensus = leader.agent.server.consensus
        self.cluster.result(consensus.remove(removed.node_id))
        self.cluster.advance(0.1)
        removed.agent.server.consensus.core.leader_address = f"{removed.address}:8300"
        member = next(one for one in leader.agent.server.duties.reconcile._group.members() if one.name == removed.name)
        leader.agent.server.duties.reconcile.member_changed(member)
        self.cluster.advance(20)
        self.assertEqual(self.lines("separate clusters"), [])
        self.assertIn(removed.node_id, consensus.core.members)

    def test_byAddress(self):
        """A removed server is added again if it names its leader only by an old address, as Consul does."""
        self.patch(status, "RaftStats", lambda **fields: replace(RaftStats(**fields), leader_id=""))
        self.test_oldAddressOfLeader()
