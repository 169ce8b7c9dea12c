"""Gossip pools on loopback sockets."""

from random import Random
from typing import Any

from twisted.internet import reactor
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.waiting import working_seconds
from txconsul.gossip import GossipPool
from txconsul.net.direct import DirectNetwork
from txconsul.net.memory import Wire
from txconsul.serf.messages import MemberStatus
from txconsul.serf.settings import Settings
from txconsul.swim.timing import GossipTiming

KEY = bytes(range(32))
#: Fast timing, for tests that wait for an event.
QUICK = GossipTiming(
    probe_interval=0.2, probe_timeout=0.1, gossip_interval=0.02, push_pull_interval=5.0, stream_timeout=2.0
)


class PoolCase(TestCase):
    """Pools on loopback."""

    def setUp(self) -> None:
        self.patch(reactor, "seconds", working_seconds)
        self.pools: list[GossipPool] = []
        self.random = Random(4)

    async def tearDown(self) -> None:
        for pool in self.pools:
            await pool.stopService()

    async def open(self, name: str, **options: Any) -> Any:
        """Open a node in its own pool."""
        settings = Settings(timing=QUICK, leave_propagate_delay=0.1)
        pool = GossipPool(
            DirectNetwork(reactor), name, settings=settings, random=Random(self.random.random()), **options
        )
        self.pools.append(pool)
        await pool.open()
        return pool

    def alive(self, pool: GossipPool) -> set[str]:
        """Return the members that a node considers alive."""
        return {one.name for one in pool.core.members if one.status is MemberStatus.ALIVE}


class MemoryPoolCase(SynchronousTestCase):
    """Pools on a simulated network. They send no probes."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.wire = Wire(self.clock, Random(1))

    def advance(self, seconds: float) -> None:
        """Let time pass."""
        self.clock.pump([0.02] * round(seconds * 50))

    def open(self, number: int, name: str = "", **options: Any) -> GossipPool:
        """Return a node in its own pool."""
        name, host = name or f"n{number}", f"10.0.0.{number}"
        settings = Settings(timing=GossipTiming(probe_interval=0, push_pull_interval=0))
        network = self.wire.host(name, host)
        pool = GossipPool(network, name, host=host, port=7946, settings=settings, random=Random(1), **options)
        pool.startService()
        self.addCleanup(pool.stopService)
        return pool
