"""A secured cluster in memory, with an operator's commands and a steady load."""

import json

from twisted.internet.task import LoopingCall
from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.connected import Connected
from tests.cli.invoking import invoke
from txconsul.cli.commands.operator import agents
from txconsul.state.secure import secure_state
from txconsul.testing import MemoryCluster

DAY = 86400.0


class SteadyLoad:
    """
    Writes a key and reads it through each of some agents, several times in a second.

    @ivar failures: the requests that did not get status 200.
    """

    def __init__(self, cluster, agents, seconds=0.2, datacenter=""):
        self.failures, self.succeeded = [], 0
        self._cluster, self._agents = cluster, agents
        self._query = f"?dc={datacenter}" if datacenter else ""
        self._waiting = 0
        self._loop = LoopingCall(self._send)
        self._loop.clock = cluster.clock
        self._loop.start(seconds)

    def _send(self):
        headers = {"X-Consul-Token": self._cluster.management_token}
        for agent in self._agents:
            for method, target in (("PUT", "/v1/kv/load"), ("GET", "/v1/catalog/nodes")):
                self._waiting += 1
                agent.request(method, target + self._query, b"", headers).addBoth(self._count, agent.name, method)

    def _count(self, response, *request):
        self._waiting -= 1
        if getattr(response, "status", None) == 200:
            self.succeeded += 1
        else:
            self.failures.append((*request, getattr(response, "body", response)))

    def finish(self):
        """Stop, wait for all responses, and return the failures."""
        self._loop.stop()
        self._cluster.until(lambda: not self._waiting, 60)
        assert self.succeeded
        return self.failures


class OperatedTestCase(SynchronousTestCase):
    """@ivar logged: the lines that all agents have logged."""

    def start(self, servers=3, clients=1, **options):
        """Start C{self.cluster}."""
        self.logged = []
        observer = lambda event: self.logged.append(formatEvent(event))  # noqa: E731
        globalLogPublisher.addObserver(observer)
        self.addCleanup(globalLogPublisher.removeObserver, observer)
        options.setdefault("configuration", {"autopilot": {"server_stabilization_time": "1s"}})
        self.cluster = cluster = MemoryCluster(servers, clients, secure=True, **options)
        self.addCleanup(lambda: [agent.kill() for agent in cluster.agents.values()])
        self.patch(agents, "sleep", cluster.advance)
        cluster.start()
        self.token = cluster.management_token
        return cluster

    def command(self, agent, *words, status=0):
        """Run C{txconsul operator WORDS} at an agent, and return all that it prints."""
        outcome = invoke("operator", *words, agent=Connected(agent), environment={"CONSUL_HTTP_TOKEN": self.token})
        self.assertEqual(outcome.status, status, outcome)
        return outcome.out.decode() + outcome.err

    def ask(self, agent, method, target, body=b"", token=None):
        """Send a request, by default with the management token."""
        return agent.ask(method, target, body, {"X-Consul-Token": self.token if token is None else token})

    def get(self, agent, target):
        """The JSON of a successful read."""
        response = self.ask(agent, "GET", target)
        self.assertEqual(response.status, 200, response.body)
        return json.loads(response.body)

    def works(self, agent, token=None):
        """Whether a write through an agent succeeds."""
        return self.ask(agent, "PUT", "/v1/kv/works", b"x", token).status == 200

    def nodes(self, agent):
        """The names in the catalog."""
        return sorted(node["Node"] for node in self.get(agent, "/v1/catalog/nodes"))

    def leader(self, datacenter="dc1"):
        """The leader, as soon as there is one."""
        self.cluster.until(lambda: self.cluster.leader(datacenter) is not None, 60)
        return self.cluster.leader(datacenter)

    def followers(self):
        """The running servers of dc1 that do not lead."""
        leader = self.leader()
        servers = [one for one in self.cluster.servers if one.configuration["datacenter"] == "dc1"]
        return [server for server in servers if server.is_up and server is not leader]

    def state(self, datacenter="dc1"):
        """The leader's rows."""
        return secure_state(self.leader(datacenter).agent.server.store)

    def raft_addresses(self):
        """The address of each server in the leader's Raft configuration, by its ID."""
        return {server.id: server.address for server in self.leader().agent.server.consensus.configuration.servers}

    def wait(self, condition, seconds=30):
        """Advance the time until a condition holds. It may ask agents."""
        for _ in range(2 * seconds):
            if condition():
                return
            self.cluster.advance(0.5)
        self.fail(f"the condition is still false after {seconds} s")

    def step_clocks(self, seconds):
        """Move the time of day of all agents."""
        for agent in self.cluster.agents.values():
            agent.wall_offset += seconds

    def pass_days(self, days):
        """Let the leader observe so many days, as jumps of at most 30 days. The first two jumps do not count."""
        number = -(-days // 30)
        for seconds in (-60, *[days * DAY / number] * (number + 2)):
            self.step_clocks(seconds)
            self.cluster.advance(11)


def secured(agent):
    """The credentials and the trust of a running agent."""
    return agent.agent.secured
