"""Three Raft servers with real connections on loopback."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import gatherResults, inlineCallbacks
from twisted.trial.unittest import TestCase

from tests.rpc.raft_peer import RaftPeer
from tests.waiting import eventually, working_seconds
from txconsul.net.direct import DirectNetwork


class LoopbackTests(TestCase):
    """A group of three servers that replicates over TCP."""

    @inlineCallbacks
    def setUp(self) -> Generator[Any, Any]:
        self.patch(reactor, "seconds", working_seconds)
        self.network = DirectNetwork(reactor)
        self.peers = [RaftPeer(id, self.network) for id in "abc"]
        for peer in self.peers:
            yield peer.listen()
        for peer in self.peers:
            self.addCleanup(peer.close)
            yield peer.start(*self.peers)

    def leads(self) -> list[RaftPeer]:
        """Return the leaders that have followers."""
        return [
            peer
            for peer in self.peers
            if peer.consensus.is_leader
            and sum(other.consensus.leader_id == peer.id for other in self.peers if other.consensus.is_running) > 1
        ]

    @inlineCallbacks
    def test_replication(self) -> Generator[Any, Any]:
        """A confirmed write is in the state of every server, whatever its size."""
        yield eventually(self.leads)
        (leader,) = self.leads()
        words = [b"%d" % n for n in range(500)] + [bytes(3 << 20)]
        yield gatherResults([leader.consensus.propose(word) for word in words])
        yield eventually(lambda: all(len(peer.machine.words) == len(words) for peer in self.peers))
        self.assertEqual([peer.machine.words == words for peer in self.peers], [True] * 3)
        yield leader.consensus.verify()

    @inlineCallbacks
    def test_leaderGone(self) -> Generator[Any, Any]:
        """
        After a failure of the leader, another is elected; the old one returns and gets the missing data by a snapshot.
        """
        yield eventually(self.leads)
        (old,) = self.leads()
        yield old.consensus.propose(b"before")
        old.stop()
        yield eventually(self.leads)
        (leader,) = self.leads()
        self.assertIsNot(leader, old)
        for n in range(60):
            yield leader.consensus.propose(b"%d" % n)
        yield eventually(lambda: leader.disk.snapshots)
        old.disk.crash()
        yield old.start()
        yield eventually(lambda: old.machine.words == leader.machine.words)
        self.assertEqual(old.machine.words[0], b"before")

    @inlineCallbacks
    def test_handOver(self) -> Generator[Any, Any]:
        """The leadership is transferred to the given server."""
        yield eventually(self.leads)
        (leader,) = self.leads()
        other = next(peer for peer in self.peers if peer is not leader)
        yield leader.consensus.transfer_leadership(other.id)
        yield eventually(lambda: self.leads() == [other])
        yield other.consensus.propose(b"x")

    @inlineCallbacks
    def test_joining(self) -> Generator[Any, Any]:
        """A server that joins later gets a snapshot and the entries after it, and becomes a voter."""
        yield eventually(self.leads)
        (leader,) = self.leads()
        for n in range(60):
            yield leader.consensus.propose(b"%d" % n)
        yield eventually(lambda: leader.disk.snapshots)
        late = RaftPeer("d", self.network)
        yield late.listen()
        self.addCleanup(late.close)
        yield late.start()
        yield leader.consensus.add_nonvoter("d", late.address)
        yield eventually(lambda: late.machine.words == leader.machine.words)
        yield leader.consensus.add_voter("d", late.address)
        self.assertEqual(leader.consensus.stats()["num_peers"], "3")
