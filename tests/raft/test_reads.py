"""Rounds, and the reads that wait for them."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.reads import ROUND_SECONDS, Reads, Rounds
from txconsul.raft.timing import Timing


class RoundsTests(SynchronousTestCase):
    """Numbers and times of sent messages."""

    def test_numbersGrow(self) -> None:
        """L{Rounds} numbers the messages consecutively from 1, even if they are sent at the same time."""
        rounds = Rounds()
        self.assertEqual([rounds.start(1.0, 9.0) for _ in range(3)], [1, 2, 3])

    def test_neverLaterThanItWas(self) -> None:
        """
        C{sent_at} returns the time at which a message was sent, up to C{ROUND_SECONDS} too early but never too late.
        """
        rounds = Rounds()
        sent = [(rounds.start(step / 700, 99.0), step / 700) for step in range(1, 5000)]
        for number, at in sent:
            found = rounds.sent_at(number)
            assert found is not None
            self.assertTrue(at - ROUND_SECONDS - 1e-9 <= found <= at)

    def test_unknown(self) -> None:
        """A message that was never sent has no time."""
        rounds = Rounds()
        self.assertIsNone(rounds.sent_at(1))
        rounds.start(1.0, 9.0)
        self.assertIsNone(rounds.sent_at(0))
        self.assertIsNone(rounds.sent_at(2))

    def test_oldTimesGo(self) -> None:
        """
        L{Rounds} forgets the sending times of old messages and keeps the recent ones, so that fewer than 600 of 10,000
        remain.
        """
        rounds = Rounds()
        for step in range(10000):
            rounds.start(step / 10, 2.5)
        self.assertLess(len(rounds._times), 600)
        self.assertEqual(rounds.sent_at(9980), 997.9)
        self.assertIsNone(rounds.sent_at(5))


class ReadsTests(SynchronousTestCase):
    """One round confirms all earlier reads."""

    def test_batched(self) -> None:
        """Reads that arrive during a round wait for the next one together."""
        reads = Reads()
        for ticket in (1, 2):
            reads.add(ticket, 5)
        self.assertTrue(reads.wants_round())
        reads.start_round(10)
        for ticket in (3, 4):
            reads.add(ticket, 5)
        self.assertFalse(reads.wants_round())
        self.assertEqual(reads.confirmed(9, 5), [])
        self.assertEqual(reads.confirmed(10, 5), [(1, 5), (2, 5)])
        self.assertTrue(reads.wants_round())
        reads.start_round(11)
        self.assertEqual(reads.confirmed(99, 5), [(3, 5), (4, 5)])

    def test_anyRoundWillDo(self) -> None:
        """The confirmation of a later round of heartbeats also releases the reads that waited for an earlier round."""
        reads = Reads()
        reads.add(1, 5)
        reads.start_round(10)
        reads.add(2, 5)
        reads.start_round(12)
        self.assertEqual(reads.confirmed(12, 5), [(1, 5), (2, 5)])

    def test_waitsForTheCommit(self) -> None:
        """A read whose round is confirmed is released only when the commit index has reached the read's index."""
        reads = Reads()
        reads.add(1, 5)
        reads.start_round(10)
        self.assertEqual(reads.confirmed(10, 4), [])
        self.assertEqual(reads.confirmed(10, 5), [(1, 5)])

    def test_takeAll(self) -> None:
        """C{take_all} removes and returns the tickets of all waiting reads, whether their round has started or not."""
        reads = Reads()
        reads.add(1, 5)
        reads.start_round(10)
        reads.add(2, 5)
        self.assertEqual((reads.take_all(), reads.take_all()), ([1, 2], []))


class TimingTests(SynchronousTestCase):
    """Consul's raft_multiplier."""

    def test_multiplied(self) -> None:
        """
        L{Timing.for_multiplier} scales the heartbeat, election and lease times, but not the commit timeout. Without an
        argument it gives the default timing.
        """
        fast, slow = Timing.for_multiplier(1), Timing.for_multiplier(10)
        self.assertEqual((fast.heartbeat, fast.election, fast.lease, fast.commit), (1.0, 1.0, 0.5, 0.05))
        self.assertEqual((slow.heartbeat, slow.election, slow.lease, slow.commit), (10.0, 10.0, 5.0, 0.05))
        self.assertEqual(Timing.for_multiplier(), Timing())
