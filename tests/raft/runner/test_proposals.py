"""Commands that arrive during a sync wait for its end, and are then appended together."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests.raft.runner.host import Host
from txconsul.errors import LeadershipLost, NoLeader
from txconsul.raft.runner.proposals import BATCH_BYTES, GROUP_MAX, GROUP_MIN, GROUP_SECONDS
from txconsul.testing.clock import SimulatedClock


class QueuedProposalTests(SynchronousTestCase):
    """The leader of three servers has one command on its way to a slow disk."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        network = Network(self.clock, Random(1), lambda line: None)
        self.hosts = [Host(self.clock, network, name) for name in "abc"]
        for host in self.hosts:
            host.start("a", "b", "c")
        self.clock.advance(2.0)
        [self.leader] = [host for host in self.hosts if host.consensus.is_leader]
        self.consensus = self.leader.consensus
        self.leader.log.appends.clear()

    def start_sync(self, seconds: float) -> None:
        """Propose the first command."""
        self.leader.disk.sync_seconds = lambda: seconds
        self.first = self.consensus.propose(b"first", "first")
        self.clock.advance(0.001)

    def test_oneAppend(self) -> None:
        """
        Three commands that are proposed in different turns during one sync are appended to the log together after it.
        """
        self.start_sync(0.03)
        later = []
        for word in ("x", "y", "z"):
            later.append(self.consensus.propose(word.encode(), word))
            self.clock.advance(0.008)
        self.assertEqual(self.consensus.unapplied(), ["first", "x", "y", "z"])
        self.clock.advance(0.2)
        self.assertEqual([self.successResultOf(done) for done in later], [2, 3, 4])
        self.assertEqual(self.leader.log.appends, [1, 3])

    def test_writtenAgainAtOnce(self) -> None:
        """
        A command that is proposed right after a result is appended together with one that waited for the same sync.
        """
        self.start_sync(0.03)
        self.first.addCallback(lambda _: self.clock.callLater(0, self.consensus.propose, b"again"))
        self.consensus.propose(b"x")
        self.clock.advance(0.2)
        self.assertEqual(self.leader.log.appends, [1, 2])

    def sync_group(self, size: int, seconds: float = 0.03) -> None:
        """Propose commands together, and advance to shortly after the end of their sync."""
        self.leader.disk.sync_seconds = lambda: seconds
        for _ in range(size):
            self.consensus.propose(b"x")
        self.clock.advance(seconds + GROUP_SECONDS / 100)
        self.leader.log.appends.clear()

    def write_again(self, count: int) -> list[int]:
        """Propose commands in turns of their own, within the time of a wait. Return the sizes of the appends."""
        for _ in range(count):
            self.consensus.propose(b"again")
            self.clock.advance(GROUP_SECONDS / 100)
        return self.leader.log.appends

    def test_groupStaysTogether(self) -> None:
        """Concurrent writers that return one after the other share a sync, which starts when the last one is back."""
        self.sync_group(GROUP_MIN)
        self.assertEqual(self.write_again(GROUP_MIN), [GROUP_MIN])

    def test_groupDoesNotReturn(self) -> None:
        """
        If only one of several concurrent writers writes again, its command waits for the others at most
        C{GROUP_SECONDS}.
        """
        self.sync_group(GROUP_MIN)
        self.assertEqual(self.write_again(1), [])
        self.clock.advance(GROUP_SECONDS)
        self.assertEqual(self.leader.log.appends, [1])

    def test_largeGroup(self) -> None:
        """
        Once C{GROUP_MAX} commands have arrived, they are appended without waiting for the rest of a larger group of
        writers.
        """
        self.sync_group(GROUP_MAX * 2)
        self.assertEqual(self.write_again(GROUP_MAX), [GROUP_MAX])

    def test_fewWriters(self) -> None:
        """After a sync for fewer than C{GROUP_MIN} writers, the next command is appended without waiting for others."""
        self.sync_group(GROUP_MIN - 1)
        self.assertEqual(self.write_again(1), [1])

    def test_cheapSync(self) -> None:
        """Writers do not wait if a sync takes no time."""
        self.sync_group(GROUP_MIN, 0.0)
        self.assertEqual(self.write_again(1), [1])

    def test_manyBytes(self) -> None:
        """A command of C{BATCH_BYTES} is appended at once, without waiting for the end of the running sync."""
        self.start_sync(0.03)
        self.consensus.propose(b"x" * BATCH_BYTES)
        self.clock.advance(0.001)
        self.assertEqual(self.leader.log.appends, [1, 1])

    def test_barrier(self) -> None:
        """A barrier comes after the waiting commands."""
        self.start_sync(0.03)
        order: list[str] = []
        self.consensus.propose(b"x").addCallback(lambda _: order.append("command"))
        self.consensus.barrier().addCallback(lambda _: order.append("barrier"))
        self.clock.advance(0.2)
        self.assertEqual(order, ["command", "barrier"])

    def test_leadershipLost(self) -> None:
        """
        If the leader's disk hangs, the command being synced fails with L{LeadershipLost}. A queued one fails with
        L{NoLeader} and is not applied by the other servers.
        """
        self.start_sync(60.0)
        waiting = self.consensus.propose(b"x")
        self.clock.advance(2.0)
        self.failureResultOf(self.first, LeadershipLost)
        self.failureResultOf(waiting, NoLeader)
        self.assertEqual([host.machine.words for host in self.hosts if host is not self.leader], [[b"first"]] * 2)
