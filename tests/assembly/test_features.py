"""The core of an agent does not need its features."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.new_process import output_of

_WITHOUT_FEATURES = """
import sys, types
sys.modules["txconsul.features"] = None  # each import below it fails
sys.modules["txconsul.assembly.features"] = types.SimpleNamespace(FEATURES=())
from txconsul.testing.memory_cluster import MemoryCluster
cluster = MemoryCluster(servers=1, clients=1).start()
[agent] = cluster.clients
agent.ask("PUT", "/v1/kv/a", b"1")
for path in "/v1/kv/a", "/v1/agent/connect/ca/leaf/web", "/v1/health/service/consul?cached", "/readyz":
    print(agent.ask("GET", path).status)
"""


class WithoutFeaturesTests(SynchronousTestCase):
    @slow
    def test_serves(self):
        """A server and a client agent serve keys, a certificate and a cached read, and are ready."""
        self.assertEqual(output_of(_WITHOUT_FEATURES).split(), ["200"] * 4)
