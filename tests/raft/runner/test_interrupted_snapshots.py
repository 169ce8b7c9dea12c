"""Snapshots that a follower refuses, or that stop arriving."""

from random import Random

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests.raft.runner.host import TIMING, Host, Wish
from txconsul.interfaces import ISnapshotReceiver
from txconsul.raft.messages import InstallSnapshot
from txconsul.storage.memory import MemorySnapshotStore
from txconsul.testing.clock import SimulatedClock

#: Enough for an election, and for a snapshot to be given up and sent again.
SECONDS = 12 * TIMING.heartbeat


class GroupCase(SynchronousTestCase):
    """A group of three servers."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.network = Network(self.clock, Random(1), lambda line: None)
        self.hosts = [Host(self.clock, self.network, id) for id in "abc"]
        for host in self.hosts:
            host.start("a", "b", "c")
        self.clock.advance(2.0)
        self.leader, self.first, self.second = sorted(self.hosts, key=lambda host: not host.consensus.is_leader)

    def write(self, *hosts: Host) -> None:
        """The leader among these servers commits a word."""
        (leader,) = [host for host in hosts if host.consensus.is_leader]
        written = leader.consensus.propose(b"new")
        self.clock.advance(SECONDS)
        self.successResultOf(written)


class SilentSenderTests(GroupCase):
    """A snapshot from the leader has begun to arrive."""

    def begin(self, host: Host) -> ISnapshotReceiver:
        """Let a server receive the first of a hundred bytes."""
        term = self.leader.consensus.term
        message = InstallSnapshot(term=term, leader="x:1", last_log_index=99, last_log_term=term, size=100)
        receiver = host.consensus.receive_snapshot(self.leader.id, message)
        receiver.write(b"x")
        return receiver

    def test_leaderLosesPower(self) -> None:
        """If the leader dies while a follower receives its snapshot, the two remaining servers still commit a write."""
        self.begin(self.first)
        self.leader.crash()
        self.clock.advance(SECONDS)
        self.write(self.first, self.second)

    def test_allFollowersReceive(self) -> None:
        """If the leader dies while both followers receive its snapshot, they elect a new leader and commit a write."""
        self.begin(self.first)
        self.begin(self.second)
        self.leader.crash()
        self.clock.advance(SECONDS)
        self.write(self.first, self.second)

    def test_senderLeadsAgain(self) -> None:
        """The snapshot is given up if its sender has restarted, and leads in a later term."""
        self.begin(self.first)
        self.second.crash()
        self.leader.crash()
        self.leader.start()
        self.clock.advance(SECONDS)
        self.write(self.leader)

    def test_livingLeader(self) -> None:
        """A pause does not end the transfer from a leader that sends heartbeats."""
        self.begin(self.first)
        self.clock.advance(SECONDS)
        self.assertTrue(self.first.consensus.core.installs_snapshot)

    def test_formerLeaderKeepsSending(self) -> None:
        """An election does not end a transfer that makes progress."""
        receiver = self.begin(self.first)
        self.leader.consensus.transfer_leadership(self.second.id)
        for _ in range(12):
            self.clock.advance(0.9 * TIMING.heartbeat)
            receiver.write(b"x")
        self.assertEqual((self.second.consensus.is_leader, self.first.consensus.core.installs_snapshot), (True, True))

    def test_ownDiskIsSlow(self) -> None:
        """A receiver that reads nothing because it waits for its disk does not blame the sender."""
        create = MemorySnapshotStore.create

        def create_slow(*arguments):
            sink = create(*arguments)
            sink.write = lambda data: Deferred()
            return sink

        self.patch(MemorySnapshotStore, "create", create_slow)
        self.begin(self.first)
        self.leader.consensus.transfer_leadership(self.second.id)
        self.clock.advance(SECONDS)
        self.assertEqual((self.second.consensus.is_leader, self.first.consensus.core.installs_snapshot), (True, True))


class RefusedSnapshotTests(GroupCase):
    """A follower refuses the leader's snapshot."""

    def test_longestLogStartsLast(self) -> None:
        """After a recovery, a server whose log went further than the new leader's gets a snapshot of the new term."""
        self.first.crash()
        self.second.crash()
        for _ in range(9):
            self.leader.consensus.propose(b"uncommitted").addErrback(lambda _: None)
        self.clock.advance(0.1)
        self.leader.crash()
        for host in (self.first, self.second):
            host.start(recovery=Wish("a", "b", "c"))
        self.clock.advance(SECONDS)
        (successor,) = [host.consensus for host in (self.first, self.second) if host.consensus.is_leader]
        successor.remove(self.leader.id)  # as autopilot does
        self.write(self.first, self.second)
        self.leader.start(recovery=Wish("a", "b", "c"))
        successor.add_nonvoter(self.leader.id, f"{self.leader.id}:8300")
        self.clock.advance(SECONDS)
        self.assertEqual(self.leader.machine.words, [b"new"])

    def leaveBehind(self) -> None:
        """Restart the first follower when it needs a snapshot, with a full disk."""
        self.first.crash()
        for _ in range(30):
            self.leader.consensus.propose(b"w")
        self.clock.advance(SECONDS)
        self.first.start()
        self.first.disk.full = True

    def test_neededForTheMajority(self) -> None:
        """A new leader that can commit nothing without the follower sends its old snapshot again."""
        self.leaveBehind()
        self.leader.crash()
        self.clock.advance(SECONDS)
        self.first.disk.full = False
        self.clock.advance(SECONDS)
        self.write(self.first, self.second)

    def test_leaderCannotWriteSnapshot(self) -> None:
        """A leader with a full disk sends its old snapshot again."""
        self.leaveBehind()
        self.network.cut([self.second.id], [self.first.id])
        self.leader.consensus.transfer_leadership(self.second.id)
        self.clock.advance(SECONDS)
        self.second.disk.full = True
        self.network.heal()
        self.clock.advance(SECONDS)
        self.first.disk.full = False
        self.clock.advance(SECONDS)
        self.assertEqual(self.first.machine.words, [b"w"] * 30)
