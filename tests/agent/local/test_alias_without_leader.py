"""An alias of another node, while the servers have no leader."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster


class AliasWithoutLeaderTests(SynchronousTestCase):
    """Two servers and a client agent."""

    @slow
    def test_staysPassing(self) -> None:
        """
        A service with an alias check of a node stays registered and healthy while the servers have no leader, for
        longer than its C{DeregisterCriticalServiceAfter}.
        """
        with MemoryCluster(2, 1) as cluster:
            cluster.advance(15)
            client = cluster["client1"]
            check = {"AliasNode": "client1", "DeregisterCriticalServiceAfter": "1m"}
            client.ask("PUT", "/v1/agent/service/register", {"Name": "web", "Check": check})
            cluster.advance(1)
            cluster.leader().kill()
            cluster.advance(200)
            self.assertEqual(client.ask("GET", "/v1/agent/health/service/id/web").status, 200)
