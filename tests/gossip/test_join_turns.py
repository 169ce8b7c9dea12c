"""The joins that a node starts by itself take turns."""

from pathlib import Path

from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests.gossip.pools import MemoryPoolCase
from txconsul.gossip import protocol
from txconsul.gossip.join_turns import STALL_SECONDS, WAIT_SECONDS_MAX, JoinTurns
from txconsul.serf.rejoining import RejoinRule
from txconsul.swim.outputs import StreamRequest
from txconsul.swim.stream import PushPull
from txconsul.system.scheduling.time_slices import TimeSlicer


class FirstByteOnly(Protocol):
    """Begins a push/pull, and then stays silent."""

    def connectionMade(self):
        self.transport.write(b"\x06")


class AlwaysLooks(RejoinRule):
    """Looks at each pool before joining it."""

    def looks_first(self, members):
        return True


class JoinTurnsTests(MemoryPoolCase):
    """The members 1 to 3 respond at once. Node 9 reads slowly, as if their pool were large."""

    def setUp(self):
        super().setUp()
        self.members = [self.open(number) for number in (1, 2, 3)]
        for member in self.members[1:]:
            member.join("10.0.0.1", 7946)
        self.advance(1)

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
        """A restarted node with three stored members fetches the pool's state over a single TCP connection."""
        node = self.open_slow(4, stored=(1, 2, 3))
        self.advance(8)
        self.assertEqual((node.counts["tcp.connect"], node.has_fetched_state), (1, True))

    def test_rejoinAfterOtherJoin(self):
        """A second rejoin opens no connection of its own if the join in progress finds the stored members."""
        node = self.open_slow(4, stored=(1, 2, 3))
        self.advance(0.5)
        node.rejoin()
        self.advance(8)
        self.assertEqual(node.counts["tcp.connect"], 1)

    def hold_up_rejoin(self, other_host):
        """Return a node whose rejoin waits for a join through another host, and its only stored member."""
        node = self.open_slow(1, stored=(4,))
        self.clock.pump([1] * 15)  # the rejoin of its start fails
        stored = self.open(4)
        node.join(other_host, 7946).addErrback(lambda _: None)
        self.advance(0.5)
        node.rejoin()
        return node, stored

    def hear_of(self, node, other):
        """Let a node learn of another from a packet."""
        member = other.core.swim.me
        node.do(lambda core, now: core.receive(member.alive(), member.address, now))

    def assertRejoinsThrough(self, member):
        """Check that the node soon rejoins through a member."""
        with capturedLogs() as events:
            self.advance(4)
        self.assertIn(f"Rejoined through {member.name}", [*map(formatEvent, events)])

    def test_otherJoinLacksMember(self):
        """The rejoin goes on if the stored member is unknown after the other join."""
        _, stored = self.hold_up_rejoin("10.0.0.1")
        self.assertRejoinsThrough(stored)

    def test_otherJoinWithGoneMember(self):
        """The rejoin goes on if the stored member counts as gone after the other join."""
        node, stored = self.hold_up_rejoin("10.0.0.1")
        self.hear_of(node, stored)
        node.core.members.mark_gone("n4", self.clock.seconds(), has_left=True)
        self.assertRejoinsThrough(stored)

    def test_memberKnownFromPacket(self):
        """The rejoin goes on if the stored member is alive, but no join has fetched its state."""
        self.wire.host("n8", "10.0.0.8").listen("tcp:7946", Factory.forProtocol(FirstByteOnly))
        node, stored = self.hold_up_rejoin("10.0.0.8")
        self.hear_of(node, stored)
        self.assertRejoinsThrough(stored)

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
        """C{wait_for_turn} fires after about C{WAIT_SECONDS_MAX}, even if a join is still reading its response."""
        node = self.open_slow(100)
        node.join("10.0.0.1", 7946)
        self.advance(1)
        turn = node.wait_for_turn()
        self.advance(WAIT_SECONDS_MAX - 1)
        self.assertNoResult(turn)
        self.advance(2)
        self.successResultOf(turn)

    def test_stateOfOther(self):
        """C{wait_for_turn} fires at once while the node receives the state of another node that is joining it."""
        node = self.open_slow(2)
        self.members[0].join(*node.address)
        self.advance(1)
        self.successResultOf(node.wait_for_turn(after_new_joins=True))
        self.advance(3)

    def test_stalled(self):
        """
        If a join's response stops after its first byte, C{wait_for_turn} fires within about a second, before that join
        ends.
        """
        self.wire.host("n8", "10.0.0.8").listen("tcp:7946", Factory.forProtocol(FirstByteOnly))
        node = self.open(9)
        joined = node.join("10.0.0.8", 7946).addErrback(lambda _: None)
        self.advance(0.2)
        turn = node.wait_for_turn()
        self.assertNoResult(turn)
        self.advance(1)
        self.assertEqual((turn.called, joined.called), (True, False))


class UnrelatedResponseTests(SynchronousTestCase):
    """A response holds up nothing unless it belongs to a join that is under way."""

    ADDRESS = bytes([10, 0, 0, 1]), 7946

    def holds_up(self, *, has_looked=True, to=ADDRESS, join=True):
        """Return whether others wait for the response to a push/pull with another number than the join's."""
        clock = Clock()
        turns = JoinTurns(clock)
        turns.started(1, self.ADDRESS)
        if has_looked:
            turns.has_read(StreamRequest(1, self.ADDRESS, PushPull(False, [], b""), 10.0), is_complete=True)
        turns.reading(StreamRequest(2, to, PushPull(join, [], b""), 10.0))
        clock.advance(STALL_SECONDS)
        return not turns.wait().called

    def test_joinAfterLook(self):
        self.assertTrue(self.holds_up())

    def test_withoutLook(self):
        self.assertFalse(self.holds_up(has_looked=False))

    def test_otherAddress(self):
        self.assertFalse(self.holds_up(to=(bytes([10, 0, 0, 2]), 7946)))

    def test_periodicPushPull(self):
        self.assertFalse(self.holds_up(join=False))
