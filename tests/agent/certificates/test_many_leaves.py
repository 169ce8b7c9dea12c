"""Many leaf certificates that are requested at once are signed a few at a time."""

from unittest.mock import patch

from twisted.internet.defer import gatherResults
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.cache.leaves.stored_leaves import StoredLeaves
from txconsul.errors import DiskFull
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk


@slow
class ManyLeavesTests(SynchronousTestCase):
    """The agent and the leader each work on a few requests at a time."""

    def test_withinRateLimit(self) -> None:
        """
        Sixty requests for certificates at once through one client agent all succeed under the CA's default rate limit.
        """
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        cluster.advance(3)
        requests = [cluster["client1"].request("GET", f"/v1/agent/connect/ca/leaf/s{number}") for number in range(60)]
        self.assertEqual({response.status for response in cluster.result(gatherResults(requests))}, {200})

    def test_oneSync(self) -> None:
        """
        Signing a certificate takes the time of one disk sync, not one for the serial number and another for the index.
        """
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        cluster.advance(3)
        cluster["server1"].disk.sync_seconds = lambda: 0.2
        started = cluster.clock.seconds()
        response = cluster.result(cluster["client1"].request("GET", "/v1/agent/connect/ca/leaf/web"))
        self.assertEqual((response.status, (cluster.clock.seconds() - started) // 0.2), (200, 1))

    def test_fullDisk(self) -> None:
        """If the server's disk is full, a request for a certificate gets an error that says so."""
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        cluster.advance(3)
        cluster["server1"].disk.full = True
        response = cluster.result(cluster["client1"].request("GET", "/v1/agent/connect/ca/leaf/web"))
        self.assertIn(DiskFull.text.encode(), response.body)

    def test_registration(self) -> None:
        """After a registration, only the certificates of local services are considered for storing."""
        cluster = MemoryCluster(1, 1)
        client = cluster["client1"]
        client.cache_disk = CacheDisk()
        self.addCleanup(cluster.start().stop)
        cluster.advance(3)
        for name in ("web", "db"):
            cluster.result(client.request("GET", f"/v1/agent/connect/ca/leaf/{name}"))
        with patch.object(StoredLeaves, "save", autospec=True) as save:
            cluster.result(client.request("PUT", "/v1/agent/service/register", b'{"Name": "web"}'))
            cluster.advance(1)
        self.assertEqual({call.args[1].service for call in save.call_args_list}, {"web"})
