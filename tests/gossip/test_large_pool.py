"""The state of a large pool is written, read and merged in steps."""

from random import Random
from typing import Any

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.gossip import GossipPool, protocol
from txconsul.net.memory import Wire
from txconsul.serf.outputs import UserEventReceived
from txconsul.serf.settings import Settings
from txconsul.swim.keyring import Keyring
from txconsul.swim.messages import NodeState
from txconsul.swim.stream import PushPull
from txconsul.swim.timing import GossipTiming
from txconsul.system.scheduling.time_slices import TimeSlicer

MEMBERS = [
    NodeState(addr=bytes([10, 9, 9, 9]), incarnation=1, name=f"n{number}", port=1, vsn=bytes([1, 5, 2, 2, 5, 4]))
    for number in range(1000)
]


@slow
class LargePoolTests(SynchronousTestCase):
    """Each step is a slice of its own. Only push/pull spreads the members."""

    def setUp(self) -> None:
        self.patch(protocol, "TimeSlicer", lambda clock: TimeSlicer(clock, 0.0))
        self.clock = Clock()
        self.wire = Wire(self.clock, Random(1))
        self.count = 0

    def settle(self) -> None:
        """Let half a second pass."""
        self.clock.pump([0.002] * 250)

    def open(self, **options: Any) -> GossipPool:
        """A node in its own pool."""
        self.count += 1
        name, host = f"pool{self.count}", f"10.0.0.{self.count}"
        settings = Settings(timing=GossipTiming(probe_interval=0, gossip_interval=0, push_pull_interval=0))
        pool = GossipPool(self.wire.host(name, host), name, host=host, port=7946, settings=settings, **options)
        self.successResultOf(pool.open())
        self.addCleanup(pool.stopService)
        return pool

    def test_join(self) -> None:
        """
        A join of a large pool ends only when all members are known, and the next join passes them on to a third node.
        Both hold with and without compression and encryption.
        """
        for options in ({"compress": False}, {"compress": True}, {"compress": True, "keyring": Keyring([bytes(32)])}):
            large, new, third = self.open(**options), self.open(**options), self.open(**options)
            large.do(lambda node, now: node.serve(PushPull(True, MEMBERS, b""), now))
            self.settle()
            joined = new.join(*large.address).addCallback(lambda _, new=new: len(new.core.members))
            self.settle()
            self.assertEqual(self.successResultOf(joined), len(MEMBERS) + 2)
            pushed = new.join(*third.address)
            self.settle()
            self.successResultOf(pushed)
            self.assertEqual(len(third.core.members), len(MEMBERS) + 3)

    def test_ignoreOld(self) -> None:
        """A node that joins a large pool receives an earlier user event only if it joins without C{ignore_old}."""
        large = self.open()
        large.do(lambda node, now: node.serve(PushPull(True, MEMBERS, b""), now))
        large.fire("old", b"", coalesce=False)
        self.settle()
        for ignore_old in (False, True):
            new, events = self.open(), list[Any]()
            new.on_event = events.append
            new.join(*large.address, ignore_old=ignore_old)
            self.settle()
            self.assertEqual(any(isinstance(event, UserEventReceived) for event in events), not ignore_old)
