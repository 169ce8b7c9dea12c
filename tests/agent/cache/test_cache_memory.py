"""The agent's cache frees its results without the garbage collector, which skips frozen objects."""

import gc

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.api.methods.catalog.reads import VIEW_SECONDS
from txconsul.door.read_responses import ReadResponse
from txconsul.testing import MemoryCluster


class CacheMemoryTests(SynchronousTestCase):
    """One server."""

    @slow
    def test_freed(self) -> None:
        """
        With the garbage collector disabled, no cached response remains in memory after four versions of a result have
        been replaced or have expired.
        """
        cluster = MemoryCluster().start()
        self.addCleanup(cluster.stop)
        server = cluster["server1"]
        gc.freeze()  # hides the objects of other tests
        self.addCleanup(gc.unfreeze)
        gc.disable()
        self.addCleanup(gc.enable)
        for port in range(1, 5):
            body = {"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": port}}
            server.ask("PUT", "/v1/catalog/register", body)
            self.assertIn(b"web", server.ask("GET", "/v1/health/service/web?cached").body)
        cluster.advance(VIEW_SECONDS + 1)
        self.assertEqual([item for item in gc.get_objects() if type(item) is ReadResponse], [])
