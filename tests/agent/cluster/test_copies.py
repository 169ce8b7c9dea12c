"""The doctor names an agent whose copy runs, and none that has moved."""

from tests import seeds, slow
from tests.agent.secure.operated import OperatedTestCase
from txconsul.features.doctor.reports.examiner import SHARED_SECONDS
from txconsul.swim.messages import Ping
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent


@slow
class CopyTests(OperatedTestCase):
    def start_open(self, servers, clients, seed=1, **configuration):
        self.cluster, self.token = MemoryCluster(servers, clients, seed=seed, configuration=configuration).start(), ""
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(10)
        return self.cluster

    def copy(self, original, **configuration):
        """Start another agent with the name, ID and files of one."""
        configuration = {**original.configuration, "node_name": original.name, **configuration}
        copy = self.cluster.agents["copy"] = MemoryAgent(
            self.cluster, "copy", "10.0.9.9", original.node_id, configuration
        )
        copy.files = dict(original.files)
        copy.start()
        return copy

    def findings(self, agent, seconds=3):
        self.cluster.advance(seconds + SHARED_SECONDS)
        found = self.get(agent, "/v1/txconsul/diagnosis")["Findings"] or ()
        return [one for one in found if one["Problem"] == "duplicate-agent"]

    def check(self, original, asked, **configuration):
        """The finding has the name and both addresses. It lasts for as long as the copy runs."""
        copy = self.copy(original, **configuration)
        for seconds in (3, 70):
            [finding] = self.findings(asked, seconds)
            self.assertEqual(finding["Nodes"], [original.name])
            for agent in (original, copy):
                self.assertIn(f"{agent.address}:8301", finding["Cause"])
        copy.kill()
        self.assertEqual(self.findings(asked), [])

    @slow
    def test_securedClient(self):
        """
        In a secured cluster, the doctor reports a copy of a client agent with both addresses for as long as the copy
        runs.
        """
        cluster = self.start(3, 2)
        self.check(cluster["client1"], cluster["client2"])

    @slow
    def test_securedServer(self):
        """
        In a secured cluster, the doctor reports a copy of a follower with both addresses for as long as the copy runs.
        """
        self.check(self.start(3, 1) and self.followers()[0], self.leader())

    def test_onlyServer(self):
        """The doctor reports a copy of the only server, although the copy has joined through a client agent."""
        cluster = self.start_open(1, 1)
        self.check(cluster["server1"], cluster["server1"], retry_join=["client1"])

    @slow
    def test_joinsAtClient(self):
        """The servers learn of a copy that has talked only to a client agent."""
        cluster = self.start_open(1, 8)
        self.check(
            cluster["client1"],
            cluster["server1"],
            retry_join=["client2"],
            gossip_lan={"gossip_interval": "1h", "probe_interval": "1h"},
        )

    def check_original_returns(self, seed, silence):
        """A copy that starts while a server is silent for six seconds has its place only until that server returns."""
        cluster = self.start_open(3, 2, seed)
        original = self.followers()[0]
        others = [agent for agent in cluster.agents.values() if agent is not original]

        def addresses():
            members = [member for agent in others for member in self.get(agent, "/v1/agent/members")]
            return {member["Addr"] for member in members if member["Name"] == original.name}

        silence(original, 6)
        copy = self.copy(original)
        cluster.advance(5)
        self.assertEqual(addresses(), {copy.address}, f"seed {seed}")
        for seconds in (5, 70):
            cluster.advance(seconds)
            self.assertEqual(addresses(), {original.address}, f"seed {seed}")
        self.assertIn(f"{original.address}:8300", self.get(self.leader(), "/v1/status/peers"))

    @slow
    def test_originalPauses(self):
        """
        A copy that starts while a server is paused replaces it in the member lists only until that server resumes.
        """
        for seed in seeds("copies", 10, sample=1):
            self.check_original_returns(seed, MemoryAgent.pause)

    @slow
    def test_originalCutOff(self):
        """
        A copy that starts while a server is cut off replaces it in the member lists only until the network is repaired.
        """

        def cut_off(agent, seconds):
            self.cluster.part([agent.name], {*self.cluster.agents, "copy"} - {agent.name})
            self.cluster.clock.callLater(seconds, self.cluster.mend)

        for seed in seeds("copies", 10, sample=1):
            self.check_original_returns(seed, cut_off)

    def test_otherNodeAtFormerAddress(self):
        """A server that has moved keeps its name if its old machine starts again with another node ID."""
        cluster = self.start_open(3, 0)
        old, other = self.followers()
        old.kill()
        moved = self.copy(old)
        cluster.advance(5)
        old.rebuild("11111111-1111-4111-8111-111111111111")
        old.start()
        for _ in range(10):
            cluster.advance(1)
            members = self.get(other, "/v1/agent/members")
            self.assertEqual([one["Addr"] for one in members if one["Name"] == old.name], [moved.address])

    def test_latePing(self):
        """A ping that a server sent before it moved changes nothing."""
        cluster = self.start_open(3, 0)
        moved, other = self.followers()
        swim = other.agent.pools.lan.core.swim
        before = swim.members.get(moved.name)
        moved.kill()
        moved.start("10.0.9.1")
        cluster.advance(5)
        after = swim.members.get(moved.name)
        self.assertNotEqual(after.address, before.address)
        ping = Ping(node=other.name, source_node=moved.name, source_addr=before.addr, source_port=before.port)
        swim.receive(ping, before.address, cluster.clock.seconds())
        for _ in range(20):
            cluster.advance(0.25)
            self.assertEqual(swim.members.get(moved.name), after)

    @slow
    def test_moved(self):
        """An agent that starts again at another address is no finding, whether its old machine responds or not."""
        cluster = self.start_open(3, 2)
        for number, (name, silent) in enumerate((("client1", True), ("client2", False), ("server3", True))):
            cluster[name].kill(silent=silent)
            cluster[name].start(f"10.0.9.{number + 1}")
            for seconds in (0, 3, 10):
                self.assertEqual(self.findings(cluster["server1"], seconds), [])

    @slow
    def test_otherName(self):
        """
        The doctor reports a copy with another node name, since it has the same node ID. An agent that was merely
        renamed is not reported.
        """
        cluster = self.start_open(1, 2)
        self.check(cluster["client1"], cluster["server1"], node_name="other")
        cluster["client2"].kill()
        cluster["client2"].configuration["node_name"] = "renamed"
        cluster["client2"].start()
        self.assertEqual(self.findings(cluster["server1"], 0), [])

    def test_ownID(self):
        """The doctor stops reporting a copy with another name once the copy restarts with its own node ID."""
        cluster = self.start_open(1, 1)
        copy = self.copy(cluster["client1"], node_name="other")
        self.assertEqual(len(self.findings(cluster["server1"])), 1)
        copy.kill()
        copy.rebuild("11111111-1111-4111-8111-111111111111")
        copy.start()
        self.assertEqual(self.findings(cluster["server1"], 10), [])

    def test_twoAddresses(self):
        """An agent that advertises a new address is no copy, also if it still responds at the old one."""
        cluster = self.start_open(1, 1)
        server, client = cluster["server1"], cluster["client1"]
        client.kill()
        client.configuration |= {"advertise_addr": "10.0.9.1"}
        client.start()
        lan, asked = server.agent.pools.lan, []
        locate, old = lan.locate, lan.core.members.get("client1").address
        lan.locate = lambda address, *rest: asked.append(address) or locate(old, *rest)
        self.assertEqual((self.findings(server), len(set(asked))), ([], 2))

    def test_permission(self):
        """
        For a token that may not read nodes, the finding about a copied agent has neither the node's name nor its
        addresses.
        """
        cluster = self.start(1, 1)
        server = cluster["server1"]
        self.ask(server, "PUT", "/v1/acl/policy", {"Name": "operator", "Rules": 'operator = "read"'})
        self.token = self.ask(server, "PUT", "/v1/acl/token", {"Policies": [{"Name": "operator"}]}).json()["SecretID"]
        self.copy(cluster["client1"])
        [finding] = self.findings(server)
        self.assertNotRegex(str(finding), "client1|8301")
