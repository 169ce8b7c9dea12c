"""Many leaf certificates that are requested at once are signed a few at a time."""

from __future__ import annotations

from unittest.mock import patch

from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.mesh.stored_leaves import StoredLeaves
from txconsul.errors import DiskFull
from txconsul.leader.mesh.concurrency_limit import ConcurrencyLimit
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk


class ManyLeavesTests(SynchronousTestCase):
    """See L{ConcurrencyLimit}."""

    def test_withinRateLimit(self) -> None:
        """One agent does not send more requests than the CA's default rate limit lets wait."""
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        cluster.advance(3)
        requests = [cluster["client1"].request("GET", f"/v1/agent/connect/ca/leaf/s{number}") for number in range(60)]
        self.assertEqual({response.status for response in cluster.result(gatherResults(requests))}, {200})

    def test_oneSync(self) -> None:
        """The serial number and the index of a certificate are stored with the same sync."""
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        cluster.advance(3)
        cluster["server1"].disk.sync_seconds = lambda: 0.2
        started = cluster.clock.seconds()
        response = cluster.result(cluster["client1"].request("GET", "/v1/agent/connect/ca/leaf/web"))
        self.assertEqual((response.status, (cluster.clock.seconds() - started) // 0.2), (200, 1))

    def test_fullDisk(self) -> None:
        """If neither can be stored, the client gets the error, and none is left unhandled."""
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

    def test_order(self) -> None:
        """Waiting tasks start in their order, in a later turn, however many of them end at once."""
        clock, started = Clock(), []
        limit, first_done = ConcurrencyLimit(1, clock), Deferred[None]()

        async def task(number: int) -> None:
            async with limit:
                started.append(number)
                if number == 0:
                    await first_done

        tasks = [Deferred.fromCoroutine(task(number)) for number in range(2000)]
        first_done.callback(None)
        self.assertEqual(started, [0])
        clock.advance(0)
        self.assertEqual(started, [*range(2000)])
        self.successResultOf(gatherResults(tasks))
