"""When an agent tells systemd that it is ready."""

from tests.agent.stored.restarting import RestartingTestCase
from txconsul.agent.environment import Environment
from txconsul.testing import MemoryCluster, memory_agent
from txconsul.testing.cache_disk import CacheDisk


class ReadinessTests(RestartingTestCase):
    def test_outage(self):
        """A client agent that starts without servers reports C{READY=1} only if it has stored data."""
        self.begin()
        self.authorize()
        self.cluster.advance(5)
        self.server.kill()
        states = []
        self.patch(memory_agent, "Environment", lambda **keys: Environment(**keys | {"notify": states.append}))
        for disk, expected in ((self.disk, ["READY=1"]), (CacheDisk(), [])):
            self.client.kill()
            states.clear()
            self.client.cache_disk = disk
            self.client.start()
            self.cluster.advance(5)
            self.assertEqual(states, expected)

    def test_outdatedRetryJoin(self):
        """An agent whose C{retry_join} leads nowhere is ready once its cluster has found it, and not before."""
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        server, client, states = cluster["server1"], cluster["client1"], []
        server.kill()
        client.kill()
        client.configuration |= {"retry_join": ["10.9.9.9"]}
        patch = self.patch(memory_agent, "Environment", lambda **keys: Environment(**keys | {"notify": states.append}))
        client.start()
        patch.restore()
        cluster.advance(5)
        self.assertEqual(states, [])
        server.start()
        cluster.advance(5)
        server.ask("PUT", f"/v1/agent/join/{client.address}")
        cluster.advance(1)
        self.assertEqual(states, ["READY=1"])
