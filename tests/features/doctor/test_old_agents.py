"""Agents whose release is too old for the cluster."""

from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, acl
from txconsul.testing import MemoryCluster

OLD, LAST, CONSUL = "1.21.4:txconsul-0.16.0", "1.21.4:txconsul-0.17.0", "1.21.4:abcdef12"


@slow
class OldAgentTests(SynchronousTestCase):
    """A cluster with ACLs, whose first server has today's release."""

    def setUp(self):
        self.events = []
        globalLogPublisher.addObserver(self.events.append)
        self.addCleanup(globalLogPublisher.removeObserver, self.events.append)
        self.cluster = self.enterContext(MemoryCluster(1, 0, configuration={"acl": acl()}))

    def add(self, build, server):
        agent = self.cluster.add(server=server)
        agent.build = build
        agent.start()
        self.cluster.advance(5)
        return agent

    def ask(self, method, path, body=b"", token=ROOT):
        return self.cluster["server1"].ask(method, f"/v1/{path}", body, {"X-Consul-Token": token}).json()

    def named(self, token=ROOT):
        findings = self.ask("GET", "txconsul/diagnosis", token=token)["Findings"] or ()
        return [one["Nodes"] for one in findings if one["Problem"] == "old-release"]

    def logged(self):
        return {line.partition("later: ")[2] for line in map(formatEvent, self.events) if "too old" in line}

    def test_named(self):
        """The log and one finding name each agent before 0.17.0."""
        self.add(OLD, server=True)
        self.add(OLD, server=False)
        self.assertEqual(self.named(), [["client1", "server2"]])
        self.assertEqual(self.logged(), {"node=client1 release=0.16.0", "node=server2 release=0.16.0"})

    def test_loggedOnce(self):
        """A change of its tags does not repeat the line."""
        agent = self.add(OLD, server=False).agent
        self.events.clear()
        agent.pools.lan.do(lambda node, now: node.change_tags({**node.tags, "new": "1"}, now))
        self.cluster.advance(5)
        self.assertEqual(self.cluster["server1"].agent.pools.lan.core.members.get("client1").tags["new"], "1")
        self.assertEqual(self.logged(), set())

    def test_supported(self):
        """Agents of 0.17.0 and of Consul are not named."""
        self.add(LAST, server=True)
        self.add(CONSUL, server=False)
        self.assertEqual((self.named(), self.logged()), ([], set()))

    def test_hiddenClient(self):
        """A token without C{node:read} gets only the names of servers."""
        self.add(OLD, server=True)
        self.add(OLD, server=False)
        self.ask("PUT", "acl/policy", {"Name": "operator", "Rules": 'operator = "read"'})
        token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "operator"}]})["SecretID"]
        self.assertEqual(self.named(token), [["server2"]])
