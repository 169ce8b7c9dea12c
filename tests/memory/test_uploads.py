"""An uploaded snapshot leaves nothing in memory, however its request ends."""

import gc

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.net.live_objects import count
from txconsul.api.http.body_limits import SPOOL_MEMORY_BYTES, Spool
from txconsul.testing import MemoryCluster


@slow
class UploadTests(SynchronousTestCase):
    def test_refused(self):
        """
        No C{Spool}, the buffer of an upload, stays in memory after an agent refuses a small or a large snapshot for a
        missing token, an unknown datacenter or invalid content.
        """
        gc.freeze()  # so that only new objects are counted
        self.addCleanup(gc.unfreeze)
        with MemoryCluster(clients=1, configuration={"acl": acl()}) as cluster:
            cluster.advance(5)
            for agent in cluster.agents.values():
                for size in (100, 2 * SPOOL_MEMORY_BYTES):
                    for query, secret, status in (("", "", 403), ("?dc=none", ROOT, 500), ("", ROOT, 500)):
                        self.assertEqual(ask(agent, "PUT", f"snapshot{query}", bytes(size), secret).status, status)
                        cluster.advance(1)
                        gc.collect()
                        self.assertEqual(count(Spool), 0, (agent.name, size, query, status))
