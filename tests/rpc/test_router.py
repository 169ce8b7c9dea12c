"""Selecting a server."""

from collections import Counter
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.rpc.linked import Known
from txconsul.errors import DatacenterUnreachable, NoKnownServers, NoPathToDatacenter
from txconsul.rpc.router import (
    REBALANCE_JITTER_SECONDS,
    REBALANCE_SECONDS,
    SECONDS_PER_NODE,
    SKIP,
    Router,
    by_distance,
)
from txconsul.serf.server_members import FOLLOWER_READS

A, B, C = (Known(name, f"10.0.0.{number}:8300") for number, name in enumerate("abc", 1))
FAR, FARTHER = Known("x.dc2", "10.2.0.1:8300", "dc2"), Known("y.dc2", "10.2.0.2:8300", "dc2")


def knowing(*servers: Known, seed: int = 1, own: tuple[str, ...] = ()) -> Router:
    """Return a router with servers of its datacenter, at time 0."""
    router = Router("dc1", Random(seed), own)
    for one in servers:
        router.lan_changed(one, True, 0.0)
    return router


class LocalTests(SynchronousTestCase):
    """Servers of the own datacenter."""

    def test_none(self) -> None:
        """A router that knows no server raises L{NoKnownServers}."""
        self.assertRaises(NoKnownServers, knowing().local)

    def test_spread(self) -> None:
        """Routers with different random seeds and the same three servers spread their first choice over all three."""
        first = Counter(knowing(A, B, C, seed=seed).local().name for seed in range(300))
        self.assertEqual(sorted(first), ["a", "b", "c"])
        self.assertGreater(min(first.values()), 60)

    def test_failed(self) -> None:
        """
        A failure of the preferred server moves it to the end of the order. A failure of any other server changes
        nothing, so a repeated report has no effect.
        """
        router = knowing(A, B, C)
        order = router.locals()
        router.failed(order[1])
        self.assertEqual(router.locals(), order)
        router.failed(order[0])
        self.assertEqual(router.locals(), [*order[1:], order[0]])
        router.failed(order[0])
        self.assertEqual(router.locals(), [*order[1:], order[0]])

    def test_failedInWAN(self) -> None:
        """Nothing is kept about a server that has failed in both gossip pools and is gone."""
        router = knowing(A)
        router.failed(Known("a.dc1", A.address))
        router.lan_changed(A, False, 0.0)
        self.assertEqual(router._skipped, {})

    def test_changed(self) -> None:
        """A server with a new address keeps its place, and is only found by the new address."""
        router = knowing(A, B)
        order = [one.name for one in router.locals()]
        moved = Known("a", "10.0.0.9:8300")
        router.lan_changed(moved, True, 1.0)
        self.assertEqual([one.name for one in router.locals()], order)
        self.assertIsNone(router.at(A.address))
        self.assertIs(router.at(moved.address), moved)
        router.lan_changed(moved, False, 2.0)
        self.assertIsNone(router.at(moved.address))
        self.assertEqual(router.local(), B)

    def test_addressTakenOver(self) -> None:
        """A server that takes over another's address stays when the other one is removed."""
        router = knowing(A)
        heir = Known("h", A.address)
        router.lan_changed(heir, True, 1.0)
        router.lan_changed(A, False, 2.0)
        self.assertIs(router.at(A.address), heir)

    def test_outdatedClaim(self) -> None:
        """
        If gossip briefly reports a second server at a server's address and then corrects that, the address leads to the
        first server again.
        """
        router = knowing(A)
        router.lan_changed(Known("h", A.address), True, 1.0)
        router.lan_changed(Known("h", B.address), True, 2.0)
        self.assertIs(router.at(A.address), A)


class DistantTests(SynchronousTestCase):
    """Servers of other datacenters."""

    def test_unknown(self) -> None:
        """For a datacenter without known servers, there is no path."""
        router = knowing(A)
        self.assertRaises(NoPathToDatacenter, router.remote_server, "dc2")
        router.wan_changed(FAR, True, 0.0)
        self.assertIs(router.remote_server("dc2"), FAR)
        self.assertEqual(router.datacenters(), ["dc1", "dc2"])
        router.wan_changed(FAR, False, 1.0)
        self.assertRaises(NoPathToDatacenter, router.remote_server, "dc2")
        self.assertEqual(router.datacenters(), ["dc1"])

    def test_suspected(self) -> None:
        """Suspected servers are skipped. If all are, the error names the datacenter, until one responds."""
        router = knowing()
        for one in (FAR, FARTHER):
            router.wan_changed(one, True, 0.0)
        router.suspect(FAR)
        self.assertIs(router.remote_server("dc2"), FARTHER)
        router.suspect(FARTHER)
        self.assertIn('"dc2"', str(self.assertRaises(DatacenterUnreachable, router.remote_server, "dc2")))
        router.clear_suspicion(FARTHER)
        self.assertIs(router.remote_server("dc2"), FARTHER)

    def test_suspectedAndGossip(self) -> None:
        """
        A suspected server stays unreachable when gossip reports it again, unless gossip reports a new address for it.
        """
        router = knowing()
        router.wan_changed(FAR, True, 0.0)
        router.suspect(FAR)
        router.wan_changed(FAR, True, 1.0)
        self.assertTrue(router.is_unreachable("dc2"))
        router.wan_changed(FAR._replace(address="10.2.0.9:8300"), True, 2.0)
        self.assertEqual((router.is_unreachable("dc2"), router.suspected), (False, {}))

    def test_distance(self) -> None:
        """The nearest datacenter is first, by the median of its servers; those without a distance are last, by name."""
        seconds = {"a": 9.0, "x.dc2": 0.3, "y.dc2": 0.5, "z.dc3": 0.4}
        servers = [A, FAR, FARTHER, Known("z.dc3", "10.3.0.1:8300", "dc3"), Known("q.dc0", "10.4.0.1:8300", "dc0")]
        found = by_distance(servers, "dc1", lambda one: seconds.get(one.name, float("inf")))
        self.assertEqual(found, ["dc1", "dc3", "dc2", "dc0"])


class ReplicaTests(SynchronousTestCase):
    """Read replicas get only reads."""

    replica = Known("r", "10.0.0.9:8300", read_replica=True, flags={FOLLOWER_READS: 1})

    def test_choice(self) -> None:
        """Writes go to voters, stale reads to any server, and other reads to the replica."""
        routers = [knowing(A, B, self.replica, seed=seed) for seed in range(40)]
        self.assertEqual({router.local().name for router in routers}, {"a", "b"})
        self.assertEqual({router.reader(stale=True).name for router in routers}, {"a", "b", "r"})
        self.assertEqual({router.reader(stale=False).name for router in routers}, {"r"})

    def test_failedVoter(self) -> None:
        """A failed voter is replaced, wherever the replica is in the order."""
        for seed in range(20):
            router = knowing(A, B, self.replica, seed=seed)
            router.failed(first := router.local())
            self.assertNotIn(router.local().name, (first.name, "r"))

    def test_failedReplica(self) -> None:
        """A failed replica gets no reads for a while, and for twice as long if it fails again."""
        now = 0.0
        router = Router("dc1", Random(1), seconds=lambda: now)
        for server in (A, self.replica):
            router.lan_changed(server, True, now)
        for seconds in (SKIP.first, 2 * SKIP.first):
            router.failed(self.replica)
            router.failed(self.replica)
            now += seconds - 0.25
            self.assertEqual(router.reader(stale=False), A)
            now += 0.25
            self.assertEqual(router.reader(stale=False), self.replica)


class RebalanceTests(SynchronousTestCase):
    """Shuffling the servers."""

    def test_firstIsAsked(self) -> None:
        """
        At the time for rebalancing, the router pings one server, prefers it if it responds, and schedules the next
        rebalancing.
        """
        router = knowing(A, B, C)
        self.assertEqual(router.next_deadline(), REBALANCE_SECONDS)
        router.wake(REBALANCE_SECONDS - 1)
        self.assertEqual(router.take_output(), [])
        router.wake(REBALANCE_SECONDS)
        (ping,) = router.take_output()
        self.assertIsNone(router.next_deadline())
        router.pinged(ping.number, True, 121.0)
        self.assertEqual(router.local(), ping.server)
        deadline = router.next_deadline()
        assert deadline is not None
        self.assertTrue(REBALANCE_SECONDS <= deadline - 121.0 < REBALANCE_SECONDS + REBALANCE_JITTER_SECONDS)

    def test_nextIsAsked(self) -> None:
        """
        During rebalancing, the router pings one server after another while none responds, and then keeps its old order.
        """
        router = knowing(A, B, C)
        before = router.locals()
        router.wake(REBALANCE_SECONDS)
        asked = []
        while pings := router.take_output():
            asked.append(pings[0].server)
            router.pinged(pings[0].number, False, 121.0)
        self.assertEqual(sorted(asked), [A, B, C])
        self.assertEqual(router.locals(), before)

    def test_changesMeanwhile(self) -> None:
        """
        A server that joins during a rebalancing ping is placed last. A server that leaves during its ping stays
        removed, although it responds.
        """
        router = knowing(A, B)
        router.wake(REBALANCE_SECONDS)
        (ping,) = router.take_output()
        router.lan_changed(C, True, 121.0)
        router.pinged(ping.number, True, 122.0)
        self.assertEqual(router.locals()[0], ping.server)
        self.assertEqual(router.locals()[-1], C)
        router.wake(400.0)
        (ping,) = router.take_output()
        router.lan_changed(ping.server, False, 401.0)
        router.pinged(ping.number, True, 402.0)
        self.assertNotIn(ping.server, router.locals())

    def test_late(self) -> None:
        """A late ping response changes nothing."""
        router = knowing(A, B)
        router.wake(REBALANCE_SECONDS)
        (first,) = router.take_output()
        router.pinged(first.number, False, 121.0)
        (second,) = router.take_output()
        router.pinged(first.number, True, 122.0)
        self.assertIsNone(router.next_deadline())
        router.pinged(second.number, True, 123.0)
        self.assertEqual(router.local(), second.server)

    def test_oneself(self) -> None:
        """A server does not ping itself."""
        router = knowing(A, own=("a",))
        router.wake(REBALANCE_SECONDS)
        self.assertEqual(router.take_output(), [])
        self.assertEqual(router.local(), A)

    def test_bigPools(self) -> None:
        """
        In a cluster of 100,000 nodes, the time until the next rebalancing is C{SECONDS_PER_NODE} for each node, divided
        by the number of servers.
        """
        router = knowing(A, B)
        router.resized("lan", 100_000)
        router.wake(REBALANCE_SECONDS)
        (ping,) = router.take_output()
        router.pinged(ping.number, True, REBALANCE_SECONDS)
        self.assertEqual(router.next_deadline(), REBALANCE_SECONDS + 100_000 * SECONDS_PER_NODE / 2)
