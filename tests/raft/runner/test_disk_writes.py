"""Servers whose disk becomes full at a critical moment."""

from random import Random
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests.raft.runner.host import Host
from txconsul.raft.messages import AppendEntries, AppendEntriesReply
from txconsul.records.raft.log import Entry
from txconsul.testing.clock import SimulatedClock


def entries(term: int, *indexes: int) -> tuple[Entry, ...]:
    """Return entries of a term."""
    return tuple([Entry(index=index, term=term, data=b"%d/%d" % (term, index)) for index in indexes])


class HeldOutputTests(SynchronousTestCase):
    """
    Term and vote cannot be written, and later outputs wait for them; then the pending entries cannot be written either.
    """

    def setUp(self) -> None:
        """
        A follower has entries 2 and 3 of term 2 on its disk, entries 4 and 5 are being written, and the disk is full.
        """
        self.clock = SimulatedClock()
        network = Network(self.clock, Random(1), lambda line: None)
        self.said: list[Any] = []
        network.sent = lambda sender, to, message: self.said.append(message)
        self.host = Host(self.clock, network, "b")
        self.host.start("a", "b", "c")
        self.clock.advance(0.01)
        self.append("a", 2, 1, 1, entries(2, 2, 3))
        self.clock.advance(0.05)
        self.append("a", 2, 3, 2, entries(2, 4, 5))
        self.clock.advance(0.0005)
        self.host.disk.full = self.host.disk.full_for_votes = True

    def append(self, leader: str, term: int, previous: int, previous_term: int, new: tuple[Entry, ...]) -> None:
        """Receive entries from a leader."""
        message = AppendEntries(term, f"{leader}:8300", previous, previous_term, 0, new)
        self.host.consensus.receive(leader, message)

    def confirmed(self) -> list[int]:
        """Return the indexes that the server has confirmed to the leader of term 3."""
        replies = [one for one in self.said if isinstance(one, AppendEntriesReply) and one.term == 3 and one.success]
        return [one.match_index for one in replies if one.match_index]

    def room(self) -> None:
        """The disk has space again after the first sync has failed."""
        self.clock.advance(0.1)
        self.host.disk.full = self.host.disk.full_for_votes = False
        self.clock.advance(2.0)

    def test_entriesAfterTheLost(self) -> None:
        """
        If entries are lost to a full disk, the follower confirms none that follow them, and accepts entries again once
        there is space.
        """
        self.append("c", 3, 5, 2, entries(3, 6))
        self.room()
        self.assertEqual(self.host.watcher.failures, [])
        self.assertEqual((self.confirmed(), self.host.log.last), ([], 3))
        self.append("c", 3, 3, 2, entries(3, 4, 5))
        self.clock.advance(0.1)
        self.assertEqual((self.confirmed(), self.host.log.last), ([5], 5))

    def test_entriesInsteadOfTheLost(self) -> None:
        """
        If a new leader replaces entries while the disk is full, the follower confirms none of them, and accepts them
        once there is space and they are sent again.
        """
        self.append("c", 3, 2, 2, entries(3, 3, 4, 5, 6))
        self.room()
        self.assertEqual(self.host.watcher.failures, [])
        self.assertEqual((self.confirmed(), self.host.log.last), ([], 2))
        self.assertEqual(self.host.consensus.core.log.last, 2)
        self.append("c", 3, 2, 2, entries(3, 3, 4))
        self.clock.advance(0.1)
        self.assertEqual((self.confirmed(), self.host.log.last), ([4], 4))
        self.assertEqual([entry.term for entry in self.host.disk.log.entries], [1, 2, 3, 3])


class FullDiskTests(SynchronousTestCase):
    """A follower with a full disk."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        network = Network(self.clock, Random(1), lambda line: None)
        self.said: list[Any] = []
        network.sent = lambda sender, to, message: self.said.append(message)
        self.host = Host(self.clock, network, "b")
        self.host.start("a", "b", "c")
        self.clock.advance(0.05)
        self.number = 0

    def append(self, previous: int, *indexes: int) -> None:
        """Receive entries from the leader."""
        self.number += 1
        terms = 1 if previous == 1 else 2
        new = entries(2, *indexes)
        self.host.consensus.receive("a", AppendEntries(2, "a:8300", previous, terms, 0, new, self.number))

    def answers(self) -> list[tuple[int, bool, bool, int]]:
        """Return for each append: its round, whether it succeeded, whether to retry immediately, and the last index."""
        replies = [one for one in self.said if isinstance(one, AppendEntriesReply)]
        return [(one.round, one.success, one.no_retry_backoff, one.last_log) for one in replies]

    def test_everyAppendIsAnswered(self) -> None:
        """
        Entries without space are refused, immediately or when their sync fails, so the leader always gets a response.
        """
        self.append(1, 2)
        self.clock.advance(0)
        self.host.disk.full = True
        self.append(2, 3)
        self.clock.advance(0.1)
        self.append(1, 2, 3)
        self.clock.advance(0.1)
        self.assertEqual([one[:3] for one in sorted(self.answers())], [(n, False, False) for n in (1, 2, 3)])
        self.host.disk.full = False
        self.append(1, 2, 3)
        self.clock.advance(0.1)
        self.assertEqual(self.answers()[-1], (4, True, False, 3))


class OldTermTests(SynchronousTestCase):
    """Entries of a leader are still being synced when those of another leader replace them."""

    def test_entriesCutWhileTheyAreSynced(self) -> None:
        """The old leader gets no confirmation, since its entries were replaced; the new one gets its own."""
        clock = SimulatedClock()
        network = Network(clock, Random(1), lambda line: None)
        said: list[Any] = []
        network.sent = lambda sender, to, message: said.append(message)
        host = Host(clock, network, "b")
        host.start("a", "b", "c")
        clock.advance(0.05)
        receive = host.consensus.receive
        receive("a", AppendEntries(2, "a:8300", 1, 1, 0, entries(2, 2, 3)))
        clock.advance(0)
        receive("c", AppendEntries(3, "c:8300", 1, 1, 0, entries(3, 2)))
        clock.advance(0.1)
        claims = [(one.term, one.match_index) for one in said if isinstance(one, AppendEntriesReply) and one.success]
        self.assertEqual(claims, [(3, 2)])
        refusals = [
            (one.term, one.match_index) for one in said if isinstance(one, AppendEntriesReply) and not one.success
        ]
        self.assertEqual(refusals, [(3, 3)])
        self.assertEqual([entry.term for entry in host.disk.log.entries], [1, 3])
