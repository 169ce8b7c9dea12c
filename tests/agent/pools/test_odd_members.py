"""Members whose tags no agent would announce."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster


class OddMemberTests(SynchronousTestCase):
    @slow
    def test_serverPort(self) -> None:
        """A server with an impossible port causes no error in the handling of gossip's events."""
        with MemoryCluster(1, 1) as cluster:
            server, client = (one.agent.pools.lan for one in cluster.agents.values() if one.agent is not None)
            client.change_tags({**client.tags, "role": "consul", "port": "99999"})
            cluster.until(lambda: len(server.core.members.servers()) == 2)
            cluster.advance(1)
        self.assertEqual(self.flushLoggedErrors(), [])
