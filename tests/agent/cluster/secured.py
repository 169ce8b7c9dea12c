"""Clusters in memory with ACLs, and their log."""

from twisted.logger import LogLevel, formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"


def ask(agent, method, path, body=b"", secret=ROOT):
    """Send a request with a token, and wait for the response."""
    return agent.ask(method, f"/v1/{path}", body, {"X-Consul-Token": secret})


def acl(**more):
    """The section C{acl}, with default deny."""
    tokens = {"initial_management": ROOT, "agent": ROOT, "replication": ROOT}
    return {"enabled": True, "default_policy": "deny", "tokens": tokens, **more}


class LoggingTestCase(SynchronousTestCase):
    """@ivar events: those of the log, from the level info."""

    def setUp(self):
        self.events = []

        def observe(event):
            if event["log_level"] is not LogLevel.debug:
                self.events.append(event)

        globalLogPublisher.addObserver(observe)
        self.addCleanup(globalLogPublisher.removeObserver, observe)

    def lines(self, text=""):
        """The lines of the log that contain a text."""
        return [line for line in map(formatEvent, self.events) if text in line]

    def start(self, servers=1, clients=0, datacenters=("dc1",), **configuration):
        """Start a cluster, and let its agents register."""
        self.cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(10)
        return self.cluster

    def token(self, rules):
        """Create a token with a policy of its own."""
        server = self.cluster["server1"]
        policy = {"Name": f"policy{len(ask(server, 'GET', 'acl/policies').json())}", "Rules": rules}
        self.assertEqual(ask(server, "PUT", "acl/policy", policy).status, 200)
        return ask(server, "PUT", "acl/token", {"Policies": [{"Name": policy["Name"]}]}).json()
