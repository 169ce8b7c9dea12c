"""Two WAN pools that are joined at one server of each."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.swim.broadcasts import Broadcasts
from txconsul.testing import MemoryCluster


class JoinTests(SynchronousTestCase):
    @slow
    def test_withoutGossip(self) -> None:
        """All servers of both datacenters know each other soon, also if no gossip about the new members arrives."""
        cluster = MemoryCluster(3, datacenters=("dc1", "dc2"), configuration={"retry_join_wan": []})
        self.addCleanup(cluster.stop)
        for server in cluster.servers:
            server.start()
        cluster.advance(10)

        def sizes() -> list[int]:
            return [len(server.ask("GET", "/v1/agent/members?wan=1").json()) for server in cluster.servers]

        self.assertEqual(sizes(), [3] * 6)
        self.patch(Broadcasts, "take", lambda *_: [])
        response = cluster["server1"].ask("PUT", f"/v1/agent/join/{cluster['dc2-server1'].address}?wan=1")
        self.assertEqual(response.status, 200)
        cluster.advance(3)
        self.assertEqual(sizes(), [6] * 6)
