"""Secured datacenters in memory."""

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.job_statuses import statuses
from tests.leader.secure.applicants import state_of
from txconsul.testing import MemoryCluster

DAY = 86400


class SecuredDatacentersTestCase(SynchronousTestCase):
    """Starts dc1 and further datacenters, and acts in them as an operator."""

    def federate(self, count=2, servers=1, clients=0, *, started=None, dial_out=(), **configuration):
        """
        @param started: the number of datacenters that are started; by default all.
        @param dial_out: the datacenters that are behind NAT, and only dial out.
        """
        names = [f"dc{number}" for number in range(1, count + 1)]
        self.cluster = cluster = MemoryCluster(
            servers, clients, datacenters=names, secure=True, dial_out=dial_out, configuration=configuration
        )
        cluster.applicants = []
        self.addCleanup(lambda: [agent.kill() for agent in cluster.agents.values()])
        later = [agent for name in names[started or count :] for agent in self.agents(name)]
        for agent in later:
            del cluster.agents[agent.name]
        cluster.start()
        cluster.agents.update({agent.name: agent for agent in later})
        return cluster

    def agents(self, datacenter):
        return [agent for agent in self.cluster.agents.values() if agent.configuration["datacenter"] == datacenter]

    def ask(self, datacenter, method, target, body=b"", token=None):
        """An HTTP request to the last running agent of a datacenter; by default with the management token."""
        agent = [agent for agent in self.agents(datacenter) if agent.agent is not None][-1]
        headers = {"X-Consul-Token": self.cluster.management_token if token is None else token}
        return agent.ask(method, f"/v1/{target}", body, headers)

    def do(self, datacenter, method, target, body=b""):
        """A request that must succeed."""
        response = self.ask(datacenter, method, target, body)
        self.assertEqual(response.status, 200, response.text)
        return response

    def stored(self, datacenter):
        """The cluster's record at the leader."""
        return state_of(self.cluster.leader(datacenter)).cluster

    def known(self, datacenter):
        return {known.name: known for known in self.stored(datacenter).datacenters}

    def statuses(self, *datacenters):
        """Those of a write from each of these datacenters to each other one."""
        pairs = [(source, target) for source in datacenters for target in datacenters if source != target]
        return {self.ask(source, "PUT", f"kv/a?dc={target}", b"x").status for source, target in pairs}

    def wait_for_links(self, *datacenters, seconds=60):
        """Wait until writes between all of them work."""

        def are_linked():
            self.cluster.advance(1)
            return all(map(self.cluster.leader, datacenters)) and self.statuses(*datacenters) == {200}

        self.cluster.until(are_linked, seconds)

    def failing_jobs(self, *datacenters):
        running = [agent for name in datacenters for agent in self.agents(name) if agent.agent is not None]
        return {key: job.last_error for agent in running for key, job in statuses(agent).items() if job.is_failing}

    def findings(self, datacenter):
        return self.do(datacenter, "GET", "txconsul/diagnosis").json()["Findings"] or []

    def kill(self, datacenter):
        for agent in self.agents(datacenter):
            agent.kill()

    def restart(self, datacenter, network=None, **configuration):
        """@param network: the first two numbers of new addresses."""
        self.kill(datacenter)
        for agent in self.agents(datacenter):
            agent.configuration |= configuration
            agent.start(network and f"{network}.{agent.address.split('.', 2)[2]}")

    def skip_days(self, days):
        """Step all clocks, and let the agents notice that."""
        for agent in self.cluster.agents.values():
            agent.wall_offset += days * DAY
        self.cluster.advance(61)
