"""The joins that a node starts by itself take turns."""

from __future__ import annotations

from pathlib import Path
from random import Random

from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.driver import TimeSlicer
from txconsul.gossip import GossipPool, protocol
from txconsul.gossip.join_turns import WAIT_SECONDS_MAX
from txconsul.net.memory import Wire
from txconsul.serf.rejoining import RejoinRule
from txconsul.serf.settings import Settings
from txconsul.swim.timing import GossipTiming


class FirstByteOnly(Protocol):
    """Begins a push/pull, and then stays silent."""

    def connectionMade(self):
        self.transport.write(b"\x06")


class AlwaysLooks(RejoinRule):
    """Looks at each pool before joining it."""

    def looks_first(self, members):
        return True


class JoinTurnsTests(SynchronousTestCase):
    """The members 1 to 3 respond at once. Node 9 reads slowly, as if their pool were large."""

    def setUp(self):
        self.clock = Clock()
        self.wire = Wire(self.clock, Random(1))
        self.members = [self.open(number) for number in (1, 2, 3)]
        for member in self.members[1:]:
            member.join("10.0.0.1", 7946)
        self.advance(1)

    def advance(self, seconds):
        """Let time pass."""
        self.clock.pump([0.02] * round(seconds * 50))

    def open(self, number, **options):
        """Return a node in its own pool."""
        name, host = f"n{number}", f"10.0.0.{number}"
        settings = Settings(timing=GossipTiming(probe_interval=0, push_pull_interval=0))
        network = self.wire.host(name, host)
        pool = GossipPool(network, name, host=host, port=7946, settings=settings, random=Random(1), **options)
        self.successResultOf(pool.open())
        self.addCleanup(pool.stopService)
        return pool

    def open_slow(self, seconds, stored=(), **options):
        """Return node 9, which takes so many seconds to decode a state, and has these nodes in its snapshot."""
        path = Path(self.mktemp())
        path.write_text("".join(f"alive: n{number} 10.0.0.{number}:7946\n" for number in stored))
        self.patch(protocol, "TimeSlicer", lambda clock: TimeSlicer(clock, 0.0, 0.02))
        node, clock = self.open(9, snapshot=str(path), **options), self.clock

        def read(stream, data, original=protocol.GossipStream.read):
            end = clock.seconds() + seconds
            while stream._owner is node._protocol and clock.seconds() < end:
                stream._is_reading = True
                yield
            return (yield from original(stream, data))

        self.patch(protocol.GossipStream, "read", read)
        return node

    def test_rejoin(self):
        """A restarted node fetches the state once."""
        node = self.open_slow(4, stored=(1, 2, 3))
        self.advance(8)
        self.assertEqual((node.counts["tcp.connect"], node.has_fetched_state), (1, True))

    def test_rejoinAfterOtherJoin(self):
        """The rejoin ends when another join has found the stored members."""
        node = self.open_slow(4, stored=(1, 2, 3))
        self.advance(0.5)
        node.rejoin()
        self.advance(8)
        self.assertEqual(node.counts["tcp.connect"], 1)

    def test_partOfThePool(self):
        """A response with only a part of the stored members does not count as the pool's state."""
        node = self.open_slow(0, stored=range(1, 8))
        self.advance(8)
        self.assertEqual((node.join_count, node.has_fetched_state), (1, False))

    def test_itself(self):
        """A node that joins its own address has not fetched the state."""
        node = self.open(9)
        joined = node.join(*node.address)
        self.advance(1)
        self.successResultOf(joined)
        self.assertFalse(node.has_fetched_state)

    def test_look(self):
        """The wait lasts through both exchanges of a join that looks first."""
        node = self.open_slow(3, rejoining=AlwaysLooks())
        node.join("10.0.0.1", 7946, is_automatic=True)
        self.advance(1)
        turn = node.wait_for_turn().addCallback(lambda _: node.join_count)
        self.advance(7)
        self.assertEqual(self.successResultOf(turn), 1)

    def test_bounded(self):
        """The wait ends although the response is still being read."""
        node = self.open_slow(100)
        node.join("10.0.0.1", 7946)
        self.advance(1)
        turn = node.wait_for_turn()
        self.advance(WAIT_SECONDS_MAX - 1)
        self.assertNoResult(turn)
        self.advance(2)
        self.successResultOf(turn)

    def test_stateOfOther(self):
        """A state that another node sends holds up nothing."""
        node = self.open_slow(2)
        self.members[0].join(*node.address)
        self.advance(1)
        self.successResultOf(node.wait_for_turn(after_new_joins=True))
        self.advance(3)

    def test_stalled(self):
        """A response that stops halfway holds up others for a second."""
        self.wire.host("n8", "10.0.0.8").listen("tcp:7946", Factory.forProtocol(FirstByteOnly))
        node = self.open(9)
        joined = node.join("10.0.0.8", 7946).addErrback(lambda _: None)
        self.advance(0.2)
        turn = node.wait_for_turn()
        self.assertNoResult(turn)
        self.advance(1)
        self.assertEqual((turn.called, joined.called), (True, False))
