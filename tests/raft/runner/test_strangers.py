"""Servers with other data than their group's get the group's data, unless they belong to another cluster."""

from io import BytesIO
from random import Random

from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests import slow
from tests.raft.runner.host import Host
from txconsul.errors import LeadershipLost
from txconsul.raft.messages import AppendEntries, InstallSnapshot
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.memory import MemoryDisk
from txconsul.testing.clock import SimulatedClock


@slow
class StrangerTests(SynchronousTestCase):
    """A group of three servers with the word x."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.network = Network(self.clock, Random(1), lambda line: None)
        self.hosts = {id: Host(self.clock, self.network, id) for id in "abc"}
        for host in self.hosts.values():
            host.start("a", "b", "c")
        self.clock.advance(2.0)
        self.first = self.leader()
        self.first.consensus.propose(b"x")
        self.clock.advance(0.5)

    def leader(self) -> Host:
        """Return the leader of the highest term."""
        leading = [host for host in self.hosts.values() if host.consensus.is_leader]
        return max(leading, key=lambda host: host.consensus.term)

    def assertAlike(self, words: list[bytes]) -> None:
        """Check that all servers have these words, and that the group also works without one of the others."""
        self.clock.advance(5.0)
        self.assertEqual([host.machine.words for host in self.hosts.values()], [words] * 3)
        other = next(host for host in self.hosts.values() if host not in (self.first, self.leader()))
        other.crash()
        self.clock.advance(3.0)
        written = self.leader().consensus.propose(b"last")
        self.clock.advance(1.0)
        self.successResultOf(written)
        self.assertEqual(self.first.machine.words, [*words, b"last"])

    def restoreAlone(self) -> None:
        """
        The leader restores a snapshot, and is cut off before another server has it; the others continue. It still has
        its old state, since the snapshot may never be committed.
        """
        restored = self.first.consensus.restore(lambda: succeed((SnapshotMeta(size=2), BytesIO(b"p\n"))))
        while not self.first.disk.snapshots:
            self.clock.advance(0.0005)
        self.network.cut([self.first.id], self.hosts)
        self.network.cut(self.hosts, [self.first.id])
        self.clock.advance(3.0)
        self.failureResultOf(restored, LeadershipLost)
        self.leader().consensus.propose(b"y")
        self.clock.advance(0.5)
        self.assertEqual((self.first.machine.words, self.leader().machine.words), ([b"x"], [b"x", b"y"]))

    def test_archiveOfALostLeader(self) -> None:
        """A leader that was cut off while only it had a restored snapshot gets the group's state when it returns."""
        self.restoreAlone()
        self.network.heal()
        self.assertAlike([b"x", b"y"])

    def test_restarted(self) -> None:
        """A leader that has restored a snapshot alone gets the group's state when it returns after a restart."""
        self.restoreAlone()
        self.first.crash()
        self.network.heal()
        self.first.start()
        self.assertAlike([b"x", b"y"])

    def test_emptiedDisk(self) -> None:
        """A server that returns with an empty disk and its old id gets all data."""
        follower = next(host for host in self.hosts.values() if host is not self.first)
        follower.crash()
        follower.disk = MemoryDisk(self.clock, lambda: 0.001)
        follower.start()
        self.clock.advance(3.0)
        self.assertEqual(follower.machine.words, [b"x"])
        self.assertEqual(follower.consensus.configuration, self.first.consensus.configuration)

    def add(self, id: str) -> None:
        """Add a voter without data."""
        self.hosts[id] = Host(self.clock, self.network, id)
        self.hosts[id].start()
        self.leader().consensus.add_voter(id, f"{id}:8300")
        self.clock.advance(1.0)

    def test_allOthersReplaced(self) -> None:
        """A server that was off while all others were replaced follows a leader of which it has never heard."""
        self.first.crash()
        self.clock.advance(2.0)
        for old, new in zip(sorted({*"abc"} - {self.first.id}), "de", strict=True):
            self.add(new)
            self.leader().consensus.remove(old)
            self.clock.advance(2.0)
            self.hosts.pop(old).crash()
        self.leader().consensus.propose(b"y")
        self.first.start()
        self.assertAlike([b"x", b"y"])
        self.assertIsNone(self.first.consensus.refused_leader)

    def test_founderWithEmptiedDisk(self) -> None:
        """
        A server that once ran alone and has lost its disk accepts its old entries from one leader, and then follows the
        next.
        """
        founder = Host(self.clock, self.network, "d")
        founder.start("d")
        self.clock.advance(0.1)
        entries = tuple(founder.disk.log.entries)
        founder.crash()
        founder.disk = MemoryDisk(self.clock)
        founder.start()
        founder.consensus.receive("e", AppendEntries(3, "e:8300", 0, 0, 2, entries))
        founder.consensus.receive("f", AppendEntries(4, "f:8300"))
        self.assertEqual((founder.consensus.last_index, founder.consensus.leader_id), (2, "f"))

    def test_founder(self) -> None:
        """
        A server that has founded its own cluster refuses another cluster's leader and snapshot, whatever their terms,
        and does not raise that leader's term.
        """
        self.first.consensus.transfer_leadership()
        founder = Host(self.clock, self.network, "d")
        founder.start("d")
        self.clock.advance(1.0)
        founder.consensus.propose(b"own")
        leader, term = self.leader(), self.leader().consensus.term
        leader.consensus.add_nonvoter("d", "d:8300")
        for _ in range(term):
            self.clock.advance(1.0)
            self.assertEqual(founder.consensus.refused_leader, (leader.id, f"{leader.id}:8300"))
            receiver = founder.consensus.receive_snapshot(leader.id, InstallSnapshot(term, "", 50, term))
            receiver.finished()
            self.clock.advance(0.1)
            self.assertEqual((founder.machine.words, leader.consensus.term), ([b"own"], term))
            founder.crash()
            founder.start()

    def test_secondLeaderOfATerm(self) -> None:
        """Each server of a larger group refuses an unknown leader of its own leader's term."""
        for host in self.hosts.values():
            host.consensus.receive("z", AppendEntries(host.consensus.term, "z:8300"))
            self.assertEqual(host.consensus.leader_id, self.first.id)
            self.assertEqual(host.consensus.refused_leader, ("z", "z:8300"))
