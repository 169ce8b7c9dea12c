"""Three Raft servers with real connections on loopback."""

from twisted.internet import reactor
from twisted.internet.defer import gatherResults
from twisted.trial.unittest import TestCase

from tests import slow
from tests.rpc.raft_peer import RaftPeer
from tests.waiting import eventually, working_seconds
from txconsul.net.direct import DirectNetwork


@slow
class LoopbackTests(TestCase):
    """A group of three servers that replicates over TCP."""

    async def setUp(self) -> None:
        self.patch(reactor, "seconds", working_seconds)
        self.network = DirectNetwork(reactor)
        self.peers = [RaftPeer(id, self.network) for id in "abc"]
        for peer in self.peers:
            await peer.listen()
        for peer in self.peers:
            self.addCleanup(peer.close)
            await peer.start(*self.peers)

    def leads(self) -> list[RaftPeer]:
        """Return the leaders that have followers."""
        return [
            peer
            for peer in self.peers
            if peer.consensus.is_leader
            and sum(other.consensus.leader_id == peer.id for other in self.peers if other.consensus.is_running) > 1
        ]

    async def test_replication(self) -> None:
        """A confirmed write is in the state of every server, whatever its size."""
        await eventually(self.leads)
        (leader,) = self.leads()
        words = [b"%d" % n for n in range(500)] + [bytes(3 << 20)]
        await gatherResults([leader.consensus.propose(word) for word in words])
        await eventually(lambda: all(len(peer.machine.words) == len(words) for peer in self.peers))
        self.assertEqual([peer.machine.words == words for peer in self.peers], [True] * 3)
        await leader.consensus.verify()

    async def test_leaderGone(self) -> None:
        """
        After a failure of the leader, another is elected; the old one returns and gets the missing data by a snapshot.
        """
        await eventually(self.leads)
        (old,) = self.leads()
        await old.consensus.propose(b"before")
        old.stop()
        await eventually(self.leads)
        (leader,) = self.leads()
        self.assertIsNot(leader, old)
        for n in range(60):
            await leader.consensus.propose(b"%d" % n)
        await eventually(lambda: leader.disk.snapshots)
        old.disk.crash()
        await old.start()
        await eventually(lambda: old.machine.words == leader.machine.words)
        self.assertEqual(old.machine.words[0], b"before")

    async def test_handOver(self) -> None:
        """The leadership is transferred to the given server."""
        await eventually(self.leads)
        (leader,) = self.leads()
        other = next(peer for peer in self.peers if peer is not leader)
        await leader.consensus.transfer_leadership(other.id)
        await eventually(lambda: self.leads() == [other])
        await other.consensus.propose(b"x")

    async def test_joining(self) -> None:
        """A server that joins later gets a snapshot and the entries after it, and becomes a voter."""
        await eventually(self.leads)
        (leader,) = self.leads()
        for n in range(60):
            await leader.consensus.propose(b"%d" % n)
        await eventually(lambda: leader.disk.snapshots)
        late = RaftPeer("d", self.network)
        await late.listen()
        self.addCleanup(late.close)
        await late.start()
        await leader.consensus.add_nonvoter("d", late.address)
        await eventually(lambda: late.machine.words == leader.machine.words)
        await leader.consensus.add_voter("d", late.address)
        self.assertEqual(leader.consensus.stats()["num_peers"], "3")
