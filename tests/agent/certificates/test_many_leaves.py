"""Many leaf certificates that are requested at once are signed a few at a time."""

from __future__ import annotations

from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.leader.mesh.concurrency_limit import ConcurrencyLimit
from txconsul.testing import MemoryCluster


class ManyLeavesTests(SynchronousTestCase):
    """See L{ConcurrencyLimit}."""

    def test_withinRateLimit(self) -> None:
        """One agent does not send more requests than the CA's default rate limit lets wait."""
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        cluster.advance(3)
        requests = [cluster["client1"].request("GET", f"/v1/agent/connect/ca/leaf/s{number}") for number in range(60)]
        self.assertEqual({response.status for response in cluster.result(gatherResults(requests))}, {200})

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
