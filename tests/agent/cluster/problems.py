"""A cluster whose doctor is asked for the problems of its agents."""

import json
from base64 import b64encode

from twisted.trial.unittest import SynchronousTestCase

from txconsul.features.doctor.reports.examiner import SHARED_SECONDS
from txconsul.testing import MemoryCluster

ROOT, RECOVERY = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a", "1b0f0c55-63a1-4c0e-9d55-2f6c1f7a9e01"
ACL = {
    "enabled": True,
    "default_policy": "deny",
    "tokens": {"initial_management": ROOT, "agent": ROOT, "agent_recovery": RECOVERY},
}
KEY, OTHER_KEY = (b64encode(letter * 32).decode() for letter in (b"k", b"o"))
METHOD = "Operator.ReportProblems"


class ProblemsTestCase(SynchronousTestCase):
    token = ROOT

    def make(self, servers=1, clients=1, secure=False, **configuration):
        self.cluster = MemoryCluster(servers, clients, configuration=configuration, secure=secure)
        self.addCleanup(self.cluster.stop)
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]

    def start(self):
        self.cluster.start()
        self.cluster.advance(15)

    def call(self, agent, method, path, body=None, token=None):
        headers = {"X-Consul-Token": self.token if token is None else token}
        return agent.ask(method, f"/v1/{path}", json.dumps(body) if body else b"", headers)

    def diagnose(self, agent=None, token=None):
        self.cluster.advance(SHARED_SECONDS)
        return self.call(agent or self.server, "GET", "txconsul/diagnosis", token=token).json()

    def assertFinds(self, problem, text, agent=None, token=None):
        """There is exactly one finding."""
        found = self.diagnose(agent, token)["Findings"] or []
        self.assertEqual([one["Problem"] for one in found], [problem], found)
        self.assertIn(text, found[0]["Cause"])
        return found[0]

    def assertHealthyAfter(self, seconds):
        self.cluster.advance(seconds)
        self.assertFalse(self.diagnose()["Findings"])

    def make_token(self, rules):
        policy = self.call(
            self.server, "PUT", "acl/policy", {"Name": f"p{self.cluster.clock.now:.0f}-{len(rules)}", "Rules": rules}
        )
        return self.call(self.server, "PUT", "acl/token", {"Policies": [{"ID": policy.json()["ID"]}]}).json()

    def reports_received(self):
        return sum(server.agent.server.door.asked[METHOD] for server in self.cluster.servers)
