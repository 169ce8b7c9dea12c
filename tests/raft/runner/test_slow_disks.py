"""A leader hands over if its disk is full or clearly slower than the others, and stays if all are alike."""

from collections.abc import Callable
from random import Random

from twisted.internet.defer import Deferred
from twisted.logger import LogLevel, capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests import slow
from tests.raft.runner.host import TIMING, Host
from txconsul.errors import DiskFull, LeadershipLost, NoSpaceAtOthers
from txconsul.raft import slow_disk
from txconsul.raft.slow_disk import AFTER_SLOW_FOLLOWERS_SECONDS, PATIENCE_SECONDS
from txconsul.testing.clock import SimulatedClock

FOR_GOOD = 1e6
#: Seconds in which a leader that is not patient hands over: the next heartbeat, a lease, and a few messages.
SOON = TIMING.silence + TIMING.lease + 0.05


def take(host: Host, *seconds: float) -> None:
    """Let the next syncs of a server take so long. The last value is also for all later ones."""
    durations = iter(seconds)
    host.disk.sync_seconds = lambda: next(durations, seconds[-1])


class _GroupTestCase(SynchronousTestCase):
    """A group with a leader, in virtual time."""

    ids = "abc"

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.network = Network(self.clock, Random(1), lambda line: None)
        self.hosts = [Host(self.clock, self.network, id, trailing=1000) for id in self.ids]
        for host in self.hosts:
            host.start(*self.ids)
        self.clock.advance(1.0)
        self.first = self.leader()
        self.followers = [host for host in self.hosts if host is not self.first]
        self.term = self.first.consensus.term

    def leader(self) -> Host:
        """Return the leader."""
        (leader,) = [host for host in self.hosts if host.consensus.is_leader]
        return leader

    def elections(self) -> int:
        """Return how many terms have begun since the start of the test."""
        return max(host.consensus.term for host in self.hosts) - self.term

    def write(self, seconds: float) -> Deferred[object]:
        """Propose a command, and let some time pass."""
        written = self.leader().consensus.propose(b"x")
        self.clock.advance(seconds)
        return written

    def assertWrites(self, count: int) -> None:
        """Assert that so many writes succeed, one after the other."""
        for _ in range(count):
            written = self.write(0.0)
            deadline = self.clock.now + 30.0
            while not written.called and self.clock.now < deadline:
                self.clock.advance(0.02)
            self.successResultOf(written)

    def assertStaysWith(self, sync_seconds: Callable[[], float], writes: int) -> None:
        """Assert that the leader stays and writes succeed when all disks are like this."""
        for host in self.hosts:
            host.disk.sync_seconds = sync_seconds
        self.assertWrites(writes)
        self.assertEqual(self.elections(), 0)


class HandoverTests(_GroupTestCase):
    """The leader's disk is the worst."""

    def test_hangs(self) -> None:
        """A leader whose disk hangs is replaced after a lease, and logs that once."""
        take(self.first, FOR_GOOD)
        with capturedLogs() as events:
            self.failureResultOf(self.write(SOON), LeadershipLost)
            self.assertWrites(3)
        self.assertEqual(
            [formatEvent(event) for event in events if event["log_level"] is LogLevel.warn],
            [f"the disk has stalled, transferring leadership to {self.leader().id}"],
        )

    def test_fastestFollower(self) -> None:
        """The follower with the fastest disk takes over, although both have stored the write."""
        for fast in range(2):
            self.setUp()
            take(self.first, FOR_GOOD)
            take(self.followers[1 - fast], 0.02)
            self.failureResultOf(self.write(2 * SOON), LeadershipLost)
            self.assertIs(self.leader(), self.followers[fast])

    def test_hangsWhileOthersAreSlow(self) -> None:
        """A leader whose disk hangs hands over even if the followers' disks are slow."""
        take(self.first, FOR_GOOD)
        for host in self.followers:
            take(host, 0.2)
        self.failureResultOf(self.write(PATIENCE_SECONDS + 1.5), LeadershipLost)
        self.assertWrites(1)

    def test_aloneAfterAllHung(self) -> None:
        """If all disks hang and only the followers' recover, the leader hands over, and the next write succeeds."""
        take(self.first, FOR_GOOD)
        for host in self.followers:
            take(host, 2.0, 0.001)
        self.failureResultOf(self.write(2.0 + PATIENCE_SECONDS + SOON), LeadershipLost)
        self.assertWrites(1)

    @slow
    def test_othersRecover(self) -> None:
        """
        If all disks were slow and only the leader's stays so, the leader first stays, and hands over after
        C{AFTER_SLOW_FOLLOWERS_SECONDS}.
        """
        self.assertStaysWith(lambda: 0.5, 1)
        for host in self.followers:
            take(host, 0.001)
        self.assertWrites(2)
        self.clock.advance(AFTER_SLOW_FOLLOWERS_SECONDS)
        self.failureResultOf(self.write(SOON), LeadershipLost)

    def test_notAgainAndAgain(self) -> None:
        """If the work of a leader makes each disk slow, there is only one handover for a long time."""
        self.patch(slow_disk, "AFTER_HANDOVER_SECONDS", 4.0)
        self.patch(slow_disk, "AFTER_SLOW_FOLLOWERS_SECONDS", 0.0)
        for host in self.hosts:
            host.disk.sync_seconds = lambda host=host: 0.5 if host.consensus.is_leader else 0.001
        self.failureResultOf(self.write(1.0), LeadershipLost)
        self.assertWrites(4)
        self.assertEqual(self.elections(), 1)
        self.clock.advance(2.0)
        self.failureResultOf(self.write(SOON), LeadershipLost)

    def test_successorHangs(self) -> None:
        """A successor whose disk hangs is replaced too."""
        take(self.first, 0.5, 0.001)
        self.failureResultOf(self.write(1.0), LeadershipLost)
        take(self.leader(), FOR_GOOD)
        self.failureResultOf(self.write(PATIENCE_SECONDS + SOON), LeadershipLost)
        self.assertWrites(1)

    def test_afterRequestedTransfer(self) -> None:
        """A leader that took over at an operator's request hands over without extra delay when its disk hangs."""
        self.first.consensus.transfer_leadership()
        self.clock.advance(0.2)
        take(self.leader(), FOR_GOOD)
        self.failureResultOf(self.write(SOON), LeadershipLost)

    def test_probesEnd(self) -> None:
        """
        After one write, a leader with a slow disk appends at most three more entries to probe the followers' disks.
        """
        take(self.first, TIMING.lease + 0.1)
        for host in self.followers:
            take(host, 0.06)
        before = self.first.consensus.core.log.last
        self.write(3.0).addErrback(lambda failure: failure.trap(LeadershipLost))
        self.assertIn(self.first.consensus.core.log.last - before, range(2, 5))

    def test_failedHandover(self) -> None:
        """A handover that fails is repeated after a pause, without further probes."""
        take(self.first, FOR_GOOD)
        ignoring = [self.patch(host.consensus.core, "_on_timeout_now", lambda *_: None) for host in self.followers]
        written = self.write(SOON)
        last = self.first.consensus.core.log.last
        for patch in ignoring:
            patch.restore()
        self.clock.advance(PATIENCE_SECONDS - SOON)
        self.assertEqual(self.elections(), 0)
        self.clock.advance(TIMING.election + 2 * SOON)
        self.failureResultOf(written, LeadershipLost)
        self.assertEqual(self.first.consensus.core.log.term(last + 1), self.term + 1)


class EvenDisksTests(_GroupTestCase):
    """No disk is better than another."""

    def test_equal(self) -> None:
        """If each sync takes 0.5 s on all servers, the writes succeed and no election takes place."""
        self.assertStaysWith(lambda: 0.5, 4)

    @slow
    def test_random(self) -> None:
        """
        If syncs take between 0.1 and 0.9 s at random on all servers, the writes succeed and no election takes place.
        """
        rng = Random(2)
        self.assertStaysWith(lambda: rng.uniform(0.1, 0.9), 25)

    def test_allHang(self) -> None:
        """
        If all disks hang once, and the leader's a second longer than the others, the writes succeed without an
        election.
        """
        take(self.first, 3.0, 0.001)
        for host in self.followers:
            take(host, 2.0, 0.001)
        self.assertWrites(2)
        self.assertEqual(self.elections(), 0)

    def test_othersHangALittleLater(self) -> None:
        """
        If the leader's disk hangs at one write and the followers' at the next, the writes succeed without an election.
        """
        take(self.first, 3.0, 0.001)
        for host in self.followers:
            take(host, 0.001, 2.0, 0.001)
        self.assertWrites(2)
        self.assertEqual(self.elections(), 0)

    def test_onlyOneDiskWorks(self) -> None:
        """If all disks but one follower's hang, a write stays pending, but the leader stays and serves reads."""
        take(self.first, FOR_GOOD)
        for host in self.followers[1:]:
            take(host, 0.001, FOR_GOOD)
        self.assertNoResult(self.write(PATIENCE_SECONDS + 1.0))
        self.assertTrue(self.first.consensus.has_newest_state())


@slow
class FiveEvenDisksTests(EvenDisksTests):
    """The same with five servers."""

    ids = "abcde"


class FullDisksTests(_GroupTestCase):
    """Disks refuse entries, for lack of space or of file descriptors."""

    def warnings(self, seconds: float) -> list[str]:
        """Let some time pass, and return the warnings that were logged."""
        with capturedLogs() as events:
            self.clock.advance(seconds)
        return [formatEvent(event) for event in events if event["log_level"] is LogLevel.warn]

    def fill_all(self) -> None:
        """Leave no space on any disk, not even for an election's entries."""
        for host in self.hosts:
            host.disk.full, host.disk.reserve_bytes = True, 0

    def test_leader(self) -> None:
        """A leader hands over at once when the others have stored what its disk refuses."""
        self.first.disk.full = True
        written = self.first.consensus.propose(b"x")
        warnings = self.warnings(TIMING.lease / 2)
        self.assertEqual(warnings, [f"the disk is full, transferring leadership to {self.leader().id}"])
        self.failureResultOf(written, LeadershipLost)
        self.assertWrites(3)
        self.assertEqual(self.elections(), 1)

    def test_all(self) -> None:
        """If all disks are full, the leader logs no warning about a handover, and still serves reads."""
        self.fill_all()
        self.first.consensus.propose(b"x").addErrback(lambda failure: failure.trap(DiskFull, NoSpaceAtOthers))
        self.assertEqual(self.warnings(10 * TIMING.election), [])
        self.assertTrue(self.first.consensus.has_newest_state())

    def test_readsBlocked(self) -> None:
        """A new leader that can neither commit its last command nor serve reads without it steps down."""
        successor, other = self.followers
        self.network.cut([self.first.id], [other.id])
        self.write(0.01).addErrback(lambda failure: failure.trap(LeadershipLost))
        self.first.crash()
        self.fill_all()
        while not successor.consensus.is_leader and self.clock.now < 5.0:
            self.clock.advance(0.02)
        self.assertFalse(successor.consensus.has_newest_state())
        (warning,) = self.warnings(4.9 * TIMING.election)
        self.assertIn("full disks keep this leader from serving reads", warning)
        self.assertFalse(successor.consensus.is_leader)
