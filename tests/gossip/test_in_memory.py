"""A gossip pool on the simulated network, with failures that last minutes."""

from pathlib import Path
from random import Random

from msgspec.structs import replace
from twisted.internet.defer import CancelledError
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.gossip.pool import GossipPool
from txconsul.net.memory import Conditions, Wire
from txconsul.serf.messages import MemberStatus
from txconsul.serf.settings import Settings
from txconsul.swim.timing import LAN
from txconsul.testing.clock import SimulatedClock


@slow
class GossipInMemoryTests(SynchronousTestCase):
    """Three nodes with the timing of a LAN."""

    def pools(self, seed: int) -> list[GossipPool]:
        """Return nodes that have joined."""
        self.clock = SimulatedClock()
        self.wire = Wire(self.clock, Random(seed), Conditions(delay=0.001, loss=0.01))
        pools = []
        for number, name in enumerate("abc"):
            network = self.wire.host(name, f"10.0.0.{number}")
            pool = GossipPool(
                network,
                name,
                settings=Settings(timing=LAN),
                host=f"10.0.0.{number}",
                port=8301,
                random=Random(f"{name} {seed}"),
                entropy=Random(seed).randbytes,
            )
            self.successResultOf(pool.open())
            pools.append(pool)
        joins = [pool.join(*pools[0].address) for pool in pools[1:]]
        self.clock.advance(20)
        for join in joins:
            self.successResultOf(join)
        return pools

    def statuses(self, pool: GossipPool) -> dict[str, MemberStatus]:
        """Return a node's view of the others."""
        return {one.name: one.status for one in pool.core.members}

    def test_failingProbeCallback(self) -> None:
        """An error of C{on_probed} is logged, and the node still delivers events after another member stops."""
        first, second, _ = self.pools(1)
        first.on_probed = lambda: 1 / 0
        self.clock.advance(3)
        self.successResultOf(second.stopService())
        events: list[object] = []
        first.on_event = events.append
        self.clock.advance(30)
        self.assertTrue(events)
        self.assertTrue(self.flushLoggedErrors(ZeroDivisionError))

    def test_failingEventCallback(self) -> None:
        """An error of C{on_event} is logged, and later events are delivered."""
        first, second, _ = self.pools(1)
        first.on_event = lambda event: 1 / 0
        second.fire("one", b"")
        self.clock.advance(3)
        events: list[object] = []
        first.on_event = events.append
        second.fire("two", b"")
        self.clock.advance(3)
        self.assertEqual((len(self.flushLoggedErrors(ZeroDivisionError)), len(events)), (1, 1))

    def test_tagsAfterLeave(self) -> None:
        """A change of its tags does not bring back a node that has left."""
        first, second, _ = self.pools(1)
        second.leave()
        self.clock.advance(5)
        second.change_tags({"ring": "new"})
        self.clock.advance(5)
        self.assertIs(self.statuses(first)["b"], MemberStatus.LEFT)

    def test_secondLeave(self) -> None:
        """A second C{leave} of a node that has already left succeeds at once."""
        pool = self.pools(1)[0]
        pool.leave()
        self.clock.advance(15)
        self.successResultOf(pool.leave())

    def test_partition(self) -> None:
        """
        A node that is cut off for two minutes and the other members see each other as failed. After the network is
        repaired, all see each other as alive.
        """
        pools = self.pools(1)
        alive = dict.fromkeys("abc", MemberStatus.ALIVE)
        self.assertEqual([self.statuses(pool) for pool in pools], [alive] * 3)
        self.wire.part("c", "ab")
        self.clock.advance(120)
        self.assertEqual(self.statuses(pools[0]), alive | {"c": MemberStatus.FAILED})
        self.assertEqual(
            self.statuses(pools[2]), {"a": MemberStatus.FAILED, "b": MemberStatus.FAILED, "c": MemberStatus.ALIVE}
        )
        self.wire.mend()
        self.clock.advance(300)
        self.assertEqual([self.statuses(pool) for pool in pools], [alive] * 3)

    def test_killed(self) -> None:
        """Another member sees a killed node as failed within 30 seconds."""
        pools = self.pools(2)
        pools[2].stopService()
        self.wire.hosts["c"].kill()
        self.clock.advance(30)
        self.assertEqual(self.statuses(pools[0])["c"], MemberStatus.FAILED)

    def test_forcedToLeave(self) -> None:
        """
        C{force_leave} fires once the other members see the failed node as left. If the caller cancels it or the pool
        stops first, it fails with C{CancelledError}.
        """
        pools = self.pools(3)
        pools[2].stopService()
        self.wire.hosts["c"].kill()
        self.clock.advance(30)
        removed = pools[0].force_leave("c")
        self.assertNoResult(removed)
        while not removed.called:
            self.clock.advance(0.1)
        self.assertEqual([self.statuses(pool)["c"] for pool in pools[:2]], [MemberStatus.LEFT] * 2)
        given_up = pools[0].force_leave("c")
        given_up.cancel()
        self.failureResultOf(given_up, CancelledError)
        self.clock.advance(10)  # the broadcast ends all the same, after its timeout
        stopped = pools[0].force_leave("c")
        pools[0].stopService()
        self.failureResultOf(stopped, CancelledError)

    def test_thinLink(self) -> None:
        """
        A join that fetches a large state over a slow link succeeds, although it lasts longer than the stream timeout.
        """
        first = self.pools(1)[0]
        for number in range(400):
            first.core.event("e", Random(number).randbytes(400), self.clock.seconds())
        self.clock.advance(1)
        self.wire.limit(["a"], ["far"], 0.22, 0.3)
        settings = Settings(timing=replace(LAN, stream_timeout=3.0))
        options = {"host": "10.0.2.1", "port": 8301, "random": Random(1)}
        far = GossipPool(self.wire.host("far", "10.0.2.1"), "far", settings=settings, **options)
        self.successResultOf(far.open())
        joining = far.join(*first.address)
        self.clock.advance(4)
        self.assertNoResult(joining)
        self.clock.advance(20)
        self.successResultOf(joining)
        self.successResultOf(far.stopService())

    def test_rejoinPastSilentMembers(self) -> None:
        """A restarted node does not wait for the timeout of each silent member in its snapshot."""
        self.pools(1)
        silent = [f"10.0.1.{number}" for number in range(4)]
        for address in silent:
            self.wire.host(address, address).kill(silent=True)
        for number in range(3):  # each tries the members in another order
            name, host, snapshot = f"restarted{number}", f"10.0.2.{number}", Path(self.mktemp())
            snapshot.write_text("".join(f"alive: {one} {one}:8301\n" for one in silent) + "alive: a 10.0.0.0:8301\n")
            options = {"host": host, "port": 8301, "snapshot": str(snapshot), "random": Random(number)}
            pool = GossipPool(self.wire.host(name, host), name, settings=Settings(timing=LAN), **options)
            self.successResultOf(pool.open())
            self.clock.advance(5)
            self.assertIn("a", self.statuses(pool))
            self.successResultOf(pool.stopService())
