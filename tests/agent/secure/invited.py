"""A small secured cluster, with the log of its agents."""

from tests.agent.cluster.secured import LoggingTestCase, ask
from txconsul.testing import MemoryCluster

DAY = 86400.0
#: New servers get their votes soon, and idle agents do little.
QUICK = {
    "autopilot": {"server_stabilization_time": "1s"},
    "performance": {"leave_drain_time": "1ms"},
    "disable_coordinates": True,
}


class InvitedTestCase(LoggingTestCase):
    def create(self, servers=1, clients=0, **options):
        """Make C{self.cluster} without starting it."""
        options["configuration"] = {**QUICK, **options.get("configuration", {})}
        self.cluster = cluster = MemoryCluster(servers, clients, secure=True, **options)
        self.server = cluster["server1"]
        self.addCleanup(lambda: [agent.kill() for agent in cluster.agents.values()])
        return cluster

    def ask(self, agent, method, path, body=b""):
        """Send a request with the management token."""
        return ask(agent, method, path, body, self.cluster.management_token)

    def assert_works(self, *agents, seconds=30):
        """A write through each agent succeeds soon."""
        for agent in agents:
            self.cluster.until(lambda: agent.agent is not None and agent.agent.listening.called, seconds)  # noqa: B023
            self.cluster.until(lambda: self.ask(agent, "PUT", "kv/a").status == 200, seconds)  # noqa: B023

    def refusal(self, agent, **settings):
        """Start an agent with further settings, and return the error that ends it."""
        earlier = agent.configuration
        agent.configuration = {**earlier, **settings}
        agent.start()
        self.cluster.until(lambda: not agent.is_up, 10)
        agent.configuration = earlier
        return str(agent.failure.value)

    def findings(self, agent):
        """What the doctor finds, as one string."""
        response = self.ask(agent, "GET", "txconsul/diagnosis")
        self.assertEqual(response.status, 200, response.body)
        return " ".join(finding["Cause"] for finding in response.json()["Findings"] or ())
