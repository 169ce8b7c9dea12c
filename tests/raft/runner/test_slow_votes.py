"""Servers whose disk hangs while they write term and vote."""

from random import Random
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests.raft.runner.host import Host
from tests.storage.held_worker import HeldWorker
from txconsul.errors import DiskFailed
from txconsul.raft.messages import AppendEntries, RequestVote, VoteReply
from txconsul.testing.clock import SimulatedClock


class SlowVoteTests(SynchronousTestCase):
    """One server, whose worker for term and vote waits for the test."""

    def start(self, *servers: str) -> None:
        """Start the server C{b}."""
        self.clock = SimulatedClock()
        network = Network(self.clock, Random(1), lambda line: None)
        self.sent: list[Any] = []
        network.sent = lambda sender, to, message: self.sent.append(message)
        self.host = Host(self.clock, network, "b")
        self.host.vote_worker = self.worker = HeldWorker()
        self.host.start(*servers)
        self.clock.advance(0.01)
        self.consensus = self.host.consensus

    def request_vote(self) -> None:
        """Start in a group, and let the server C{a} request a vote in term 5."""
        self.start("a", "b", "c")
        self.consensus.receive("a", RequestVote(5, "a:8300", 9, 4, leadership_transfer=True))
        self.clock.advance(10)

    def test_vote(self) -> None:
        """Nothing is sent until the vote is durable."""
        self.request_vote()
        self.assertEqual((self.sent, len(self.worker.tasks)), ([], 1))
        self.worker.release_one()
        self.assertEqual(self.host.disk.stable, (5, "a"))
        self.assertEqual(self.sent[0], VoteReply(5, True))

    def test_failure(self) -> None:
        """A failed write stops the server, and the vote is never sent."""
        self.request_vote()
        self.host.disk.failing = True
        self.worker.release()
        self.flushLoggedErrors(DiskFailed)
        self.assertEqual([failure.type for failure in self.host.watcher.failures], [DiskFailed])
        self.assertEqual(self.sent, [])

    def test_stopped(self) -> None:
        """A server that was stopped during the write sends nothing."""
        self.request_vote()
        self.consensus.stop()
        self.worker.release()
        self.assertEqual(self.sent, [])

    def test_lastContact(self) -> None:
        """
        While a follower cannot store the new term, heartbeats do not reset its time since the last contact with the
        leader.
        """
        self.start("a", "b", "c")
        for _ in range(10):
            self.consensus.receive("a", AppendEntries(5, "a:8300", 1, 1, 0, ()))
            self.clock.advance(0.5)
        self.assertAlmostEqual(self.consensus.last_contact(), 5.0, places=1)

    def test_deposed(self) -> None:
        """A leader that sees a newer term stops leading before that term is stored."""
        self.start("b")
        self.worker.release()
        self.clock.advance(0.1)
        self.assertTrue(self.consensus.is_leader)
        self.consensus.add_voter("a", "a:8300").addErrback(lambda _: None)
        self.clock.advance(0.01)
        self.consensus.receive("a", AppendEntries(5, "a:8300", 1, 1, 0, ()))
        self.clock.advance(0.001)
        self.assertEqual((self.consensus.is_leader, self.host.disk.stable), (False, (2, "b")))
