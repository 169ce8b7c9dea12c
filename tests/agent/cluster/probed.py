"""A cluster whose probes a test makes fail."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import InvalidRequest
from txconsul.features.doctor.reports.examiner import SHARED_SECONDS
from txconsul.testing import MemoryCluster

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
HANG_SECONDS = 20


def refuse(*arguments):
    raise InvalidRequest("the key is sealed")


class ProbeTestCase(SynchronousTestCase):
    token = ROOT

    def start(self, servers=3, clients=0, **options):
        self.cluster = cluster = MemoryCluster(servers, clients, **options)
        self.addCleanup(cluster.stop)
        cluster.start().advance(12)
        self.leader = cluster.leader()
        self.followers = [server for server in cluster.servers if not server.leads]
        return cluster

    def get(self, agent, path):
        response = agent.ask("GET", f"/v1/{path}", b"", {"X-Consul-Token": self.token})
        self.assertEqual(response.status, 200, response.text)
        return response

    def diagnosis(self, agent=None):
        self.cluster.advance(SHARED_SECONDS)
        return self.get(agent or self.leader, "txconsul/diagnosis").json()

    def hang(self, *servers):
        """The next sync takes long."""
        for server in servers:
            durations = [HANG_SECONDS]
            server.disk.sync_seconds = lambda durations=durations: durations.pop() if durations else 0.0

    def last_index(self):
        return self.leader.agent.context.consensus.last_index
