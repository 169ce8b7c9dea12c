"""Stale reads while a server has restarted and finds no leader."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster

#: Far below the seven seconds for which a server holds a request.
QUICK_SECONDS = 3


class RestartedServerTests(SynchronousTestCase):
    def seconds_for(self, cluster, agent, path):
        """Return how long a read takes, which must succeed."""
        started = cluster.clock.seconds()
        response = agent.ask("GET", path)
        self.assertEqual(response.status, 200, response.body)
        return cluster.clock.seconds() - started

    @slow
    def test_outage(self):
        """A client agent gets its stale reads and subscriptions from the only server that has kept running."""
        cluster = self.enterContext(MemoryCluster(servers=3, clients=1, configuration={"autopilot": {"min_quorum": 3}}))
        (client,) = cluster.clients
        restarted, stopped, running = cluster.servers
        cluster.until(lambda: running.ask("GET", "/v1/health/service/consul?stale").json())
        stopped.kill()
        cluster.part([restarted.name], [running.name])
        restarted.kill()
        restarted.start()
        cluster.advance(15)
        router = client.agent.routing.router
        for path in "/v1/catalog/nodes?stale", "/v1/health/service/consul?stale&index=1":
            by_name = {server.name: server for server in router.locals()}
            router.prefer(by_name[restarted.name], by_name[running.name])
            self.assertLess(self.seconds_for(cluster, client, path), QUICK_SECONDS, path)

    @slow
    def test_start(self):
        """Stale reads wait for a datacenter that is starting: at its client agent, and in another datacenter."""
        cluster = self.enterContext(MemoryCluster(datacenters=["dc1", "dc2"], servers=3, clients=1))
        servers = cluster.servers[3:]
        for server in servers:
            server.kill()
        for server in servers:
            server.start()
        cluster.advance(2)
        self.assertIsNone(cluster.leader("dc2"))
        reads = [
            agent.request("GET", path)
            for agent in (cluster["dc2-client1"], cluster.leader("dc1"))
            for path in ("/v1/catalog/nodes?stale&dc=dc2", "/v1/health/service/consul?stale&index=1&dc=dc2")
        ]
        self.assertEqual([cluster.result(read).status for read in reads], [200] * 4)
