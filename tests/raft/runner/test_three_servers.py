"""Consensus: a group with three servers, in virtual time and with in-memory disks."""

from io import BytesIO
from random import Random

from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests import slow
from tests.raft.runner.host import Host
from txconsul.errors import LeadershipLost, NoLeader, Unavailable
from txconsul.raft.messages import InstallSnapshot
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.testing.clock import SimulatedClock


class ThreeServersTests(SynchronousTestCase):
    """A group with three servers, and additional ones."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.network = Network(self.clock, Random(1), lambda line: None)
        self.hosts = {id: Host(self.clock, self.network, id) for id in "abc"}
        for host in self.hosts.values():
            host.start("a", "b", "c")
        self.clock.advance(2.0)

    def leader(self) -> Host:
        """Return the leader."""
        (leader,) = [host for host in self.hosts.values() if host.consensus.is_leader]
        return leader

    def follower(self) -> Host:
        """Return a follower."""
        return next(host for host in self.hosts.values() if not host.consensus.is_leader)

    def test_everybodyApplies(self) -> None:
        """A write that the leader has confirmed is in the state of every server."""
        waiting = self.leader().consensus.propose(b"x")
        self.clock.advance(1.0)
        self.assertEqual(self.successResultOf(waiting), 1)
        self.assertEqual([host.machine.words for host in self.hosts.values()], [[b"x"]] * 3)

    def test_followersRefuse(self) -> None:
        """A follower refuses proposals and checks of leadership, and knows the leader."""
        consensus = self.follower().consensus
        for waiting in (consensus.propose(b"x"), consensus.verify(), consensus.barrier(), consensus.remove("a")):
            assert waiting is not None
            self.failureResultOf(waiting, NoLeader)
        self.assertEqual(consensus.leader_id, self.leader().id)
        contact = consensus.last_contact()
        assert contact is not None
        self.assertTrue(0 < contact < 0.3)
        self.assertFalse(consensus.has_newest_state())

    def test_verify(self) -> None:
        """The other servers confirm the leadership; without them, the check fails."""
        leader = self.leader()
        waiting = leader.consensus.verify()
        assert waiting is not None
        self.assertNoResult(waiting)
        self.clock.advance(0.1)
        self.successResultOf(waiting)
        self.network.cut([leader.id], self.hosts)
        waiting = leader.consensus.verify()
        assert waiting is not None
        self.clock.advance(1.0)
        self.failureResultOf(waiting, NoLeader)
        self.assertFalse(leader.consensus.is_leader)

    def test_lostLeadership(self) -> None:
        """
        A proposal at a leader that is cut off fails with L{LeadershipLost}, and is not applied there after the link
        returns.
        """
        leader = self.leader()
        self.network.cut([leader.id], self.hosts)
        self.network.cut(self.hosts, [leader.id])
        waiting = leader.consensus.propose(b"x")
        self.clock.advance(2.0)
        self.failureResultOf(waiting, LeadershipLost)
        self.assertIsNot(self.leader(), leader)
        self.network.heal()
        self.clock.advance(2.0)
        self.assertEqual(leader.machine.words, [])

    def test_handOver(self) -> None:
        """Leadership is transferred to the named server, and a second request during the transfer is refused."""
        leader, other = self.leader(), self.follower()
        waiting = leader.consensus.transfer_leadership(other.id)
        self.failureResultOf(leader.consensus.transfer_leadership(other.id), Unavailable)
        self.clock.advance(1.0)
        self.successResultOf(waiting)
        self.assertIs(self.leader(), other)

    def test_handOverFails(self) -> None:
        """If the target does not respond, the leader stays."""
        leader, other = self.leader(), self.follower()
        self.network.cut([leader.id], [other.id])
        waiting = leader.consensus.transfer_leadership(other.id)
        self.clock.advance(1.0)
        self.failureResultOf(waiting, Unavailable)
        self.assertIs(self.leader(), leader)

    @slow
    def test_stalledDisk(self) -> None:
        """
        A leader with a hanging disk transfers its leadership, and writes continue; with a hanging disk of a follower,
        nothing changes.
        """
        leader = self.leader()
        self.follower().disk.sync_seconds = lambda: 60.0
        leader.consensus.propose(b"x")
        self.clock.advance(1.0)
        self.assertIs(self.leader(), leader)
        self.follower().disk.sync_seconds = lambda: 0.001
        self.clock.advance(60.0)
        leader.disk.sync_seconds = lambda: 60.0
        lost = leader.consensus.propose(b"y")
        self.clock.advance(0.5)
        self.failureResultOf(lost, LeadershipLost)
        other = self.leader()
        self.assertIsNot(other, leader)
        written = other.consensus.propose(b"z")
        self.clock.advance(0.1)
        self.successResultOf(written)
        self.assertEqual(other.machine.words, [b"x", b"y", b"z"])

    def test_newServerGetsASnapshot(self) -> None:
        """A server that joins late gets the snapshot and the entries after it, and becomes a voter."""
        leader = self.leader()
        for _ in range(40):
            leader.consensus.propose(b"w")
        self.clock.advance(4.0)
        self.assertGreater(leader.log.first, 1)
        late = self.hosts["d"] = Host(self.clock, self.network, "d")
        late.start()
        joined = leader.consensus.add_nonvoter("d", "d:8300")
        self.failureResultOf(leader.consensus.add_voter("d", "d:8300"), Unavailable)
        self.clock.advance(2.0)
        self.successResultOf(joined)
        self.assertEqual(late.machine.words, [b"w"] * 40)
        self.successResultOf(self._settled(leader.consensus.add_voter("d", "d:8300")))
        self.assertEqual(late.consensus.configuration, leader.consensus.configuration)
        self.assertEqual(late.consensus.stats()["num_peers"], "3")

    def _settled(self, waiting: Deferred[int]) -> Deferred[int]:
        self.clock.advance(1.0)
        return waiting

    def test_leaderRemovesItself(self) -> None:
        """A leader that removes itself steps down after the commit, and another is elected."""
        leader = self.leader()
        self.successResultOf(self._settled(leader.consensus.remove(leader.id)))
        self.assertFalse(leader.consensus.is_leader)
        self.clock.advance(2.0)
        self.assertIsNot(self.leader(), leader)

    def test_unwantedSnapshot(self) -> None:
        """The data of an unrequested snapshot is dropped."""
        follower = self.follower()
        receiver = follower.consensus.receive_snapshot("b", InstallSnapshot(term=1, last_log_index=9, size=2))
        receiver.write(b"x\n")
        receiver.finished()
        self.clock.advance(0.5)
        self.assertEqual((follower.machine.words, follower.disk.snapshots), ([], []))

    def test_snapshotCutShort(self) -> None:
        """An incomplete snapshot changes nothing, and the server continues."""
        leader, follower = self.leader(), self.follower()
        message = InstallSnapshot(term=leader.consensus.term, leader="x:1", last_log_index=99, last_log_term=2, size=10)
        receiver = follower.consensus.receive_snapshot(leader.id, message)
        receiver.write(b"x\n")
        receiver.finished()
        receiver.lost()
        waiting = leader.consensus.propose(b"y")
        self.clock.advance(1.0)
        self.successResultOf(waiting)
        self.assertEqual((follower.machine.words, follower.disk.snapshots), ([b"y"], []))

    def test_uselessSnapshot(self) -> None:
        """A damaged snapshot is refused; the old state remains, and the server continues, also after a restart."""
        leader, follower = self.leader(), self.follower()
        leader.consensus.propose(b"x")
        self.clock.advance(0.5)
        message = InstallSnapshot(term=leader.consensus.term, leader="x:1", last_log_index=99, last_log_term=2, size=4)
        receiver = follower.consensus.receive_snapshot(leader.id, message)
        receiver.write(b"bad\n")
        receiver.finished()
        self.clock.advance(0.5)
        waiting = leader.consensus.propose(b"y")
        self.clock.advance(1.0)
        self.successResultOf(waiting)
        self.assertEqual((follower.machine.words, follower.disk.snapshots), ([b"x", b"y"], []))

    def test_restoreReachesEverybody(self) -> None:
        """A snapshot that an operator restores becomes the state of every server."""
        leader = self.leader()
        leader.consensus.propose(b"x")
        self.clock.advance(0.5)
        waiting = leader.consensus.restore(lambda: succeed((SnapshotMeta(size=2), BytesIO(b"p\n"))))
        self.clock.advance(2.0)
        self.successResultOf(waiting)
        self.assertEqual([host.machine.words for host in self.hosts.values()], [[b"p"]] * 3)

    def test_readsDuringARestore(self) -> None:
        """
        Consistent reads during a restore see the old state and then the restored one, and never go back to the old.
        """
        leader = self.leader()
        leader.consensus.propose(b"x")
        self.clock.advance(0.5)
        restored = leader.consensus.restore(lambda: succeed((SnapshotMeta(size=2), BytesIO(b"p\n"))))
        seen: list[list[bytes]] = []
        for _ in range(50):
            self.clock.advance(0.002)
            waiting = leader.consensus.verify()
            assert waiting is not None
            waiting.addCallback(lambda _: seen.append(list(leader.machine.words)))
            if leader.consensus.has_newest_state():
                seen.append(list(leader.machine.words))
        self.clock.advance(2.0)
        self.successResultOf(restored)
        self.assertEqual(len([words for words in seen if words == [b"p"]]) + seen.count([b"x"]), len(seen))
        self.assertEqual(sorted(seen, reverse=True), seen)
        self.assertEqual(seen[-1], [b"p"])
