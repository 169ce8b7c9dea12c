"""The times for requesting certificates."""

from collections.abc import Callable
from itertools import product
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect.ca.leaf_renewal import Leaf, RequestLeaf

OLD_KEY, NEW_KEY = "a", "b"
#: For a certificate that is valid from 100 to 1100: after 60 % of its lifetime.
EARLIEST_USUAL_RENEWAL = 700


class LeafTests(SynchronousTestCase):
    """L{Leaf}."""

    def setUp(self) -> None:
        """Create a certificate that was issued at 0 and is valid until 100, by the current key."""
        self.leaf = self.valid(1)

    def valid(self, seed: int) -> Leaf:
        """See L{setUp}."""
        leaf = Leaf(Random(seed))
        leaf.root("a", 0)
        leaf.want(0)
        self.assertEqual(leaf.take_output(), [RequestLeaf()])
        leaf.signed("a", 0, 100, 0)
        return leaf

    def asked(self, now: float) -> bool:
        """Return whether it is requested now."""
        self.leaf.wake(now)
        return self.leaf.take_output() == [RequestLeaf()]

    def test_renewed(self) -> None:
        """
        The next certificate is requested once, at a random time between three fifths and nine tenths of the lifetime.
        """
        due = [self.valid(seed).next_deadline() or 0 for seed in range(1000)]
        self.assertTrue(all(60 <= one <= 90 for one in due))
        self.assertGreater(max(due) - min(due), 29)
        at = self.leaf.next_deadline() or 0
        self.assertEqual([self.asked(one) for one in (at - 1, at, at + 1)], [False, True, False])
        self.leaf.signed("a", at, at + 100, at)
        self.assertGreaterEqual(self.leaf.next_deadline() or 0, at + 60)

    def test_early(self) -> None:
        """A certificate that is not valid yet is replaced after a minute, unless it is valid by then."""
        self.leaf.signed("a", 3600, 9000, 0)
        self.assertEqual(self.leaf.next_deadline(), 60)
        self.leaf.signed("a", 50, 9000, 0)
        self.assertGreater(self.leaf.next_deadline() or 0, 5000)

    def test_clockSetBack(self) -> None:
        """A certificate is replaced soon if the clock is set to a time before its start."""
        self.leaf.moved(5, 10)
        self.assertGreaterEqual(self.leaf.next_deadline() or 0, 65)
        self.leaf.moved(3600, 10)
        self.assertLessEqual(self.leaf.next_deadline() or 99, 40)

    def test_late(self) -> None:
        """A stored certificate that is old is renewed immediately."""
        self.leaf.signed("a", 0, 100, 95)
        self.assertTrue(self.asked(95))

    def test_clockAhead(self) -> None:
        """A new certificate that seems old is renewed after a minute, or after half of its remaining time."""
        for now, due in ((9990, 9995), (19500, 19560)):
            self.leaf.want(now)
            self.leaf.signed("a", 0, round(now, -4), now)
            self.assertEqual(self.leaf.next_deadline(), due)

    def test_clockCorrected(self) -> None:
        """The renewal of a certificate that seemed expired does not move beyond its real expiry."""
        self.leaf.want(5000)
        self.leaf.signed("a", 0, 1000, 5000)
        self.leaf.moved(5000, 5001)
        self.assertEqual(self.leaf.next_deadline(), 5060)

    def test_wanted(self) -> None:
        """A client's query requests a certificate only if there is no valid one, and no pending request."""
        self.leaf.want(99)
        self.assertEqual(self.leaf.take_output(), [])
        self.leaf.want(100)
        self.leaf.want(100)
        self.assertEqual(self.leaf.take_output(), [RequestLeaf()])

    def test_otherRoot(self) -> None:
        """
        After the CA's key changes, the certificate stays valid but is due for renewal within 30 s. A client's query
        requests the new one at once.
        """
        self.leaf.root("b", 10)
        self.assertFalse(self.leaf.good(10))
        self.assertTrue(self.leaf.valid(10))
        self.assertTrue(10 <= (self.leaf.next_deadline() or 0) <= 40)
        self.leaf.want(11)
        self.assertEqual(self.leaf.take_output(), [RequestLeaf()])
        self.leaf.signed("b", 11, 111, 11)
        self.assertTrue(self.leaf.good(11))

    def sign_during_change(self, signer: str) -> float:
        """Report the new key during a request at 100. Return when the new certificate is renewed."""
        self.leaf.want(100)
        self.leaf.root(NEW_KEY, 100)
        self.leaf.signed(signer, 100, 1100, 100)
        return self.leaf.next_deadline() or 0

    def test_oldKeyDuringChange(self) -> None:
        """A certificate that the old key has signed during a change is renewed within half a minute."""
        self.assertTrue(100 <= self.sign_during_change(OLD_KEY) <= 130)

    def test_newKeyDuringChange(self) -> None:
        """A certificate that the new key has signed during a change is renewed at the usual time."""
        self.assertGreaterEqual(self.sign_during_change(NEW_KEY), EARLIEST_USUAL_RENEWAL)

    def test_failures(self) -> None:
        """
        Failures are retried with pauses that grow to a minute or two; after a rate limit, the pause is half a minute.
        """
        now, pauses = 70.0, []
        for _ in range(12):
            self.leaf.failed(now)
            due = self.leaf.next_deadline() or 0
            pauses.append(due - now)
            now = due
        self.assertTrue(1 <= pauses[0] <= 1.5)
        self.assertTrue(60 <= pauses[-1] <= 90)
        self.leaf.failed(now, busy=True)
        self.assertLessEqual((self.leaf.next_deadline() or 0) - now, 30)

    def test_neverHad(self) -> None:
        """If there never was a certificate, only a client's query requests it again."""
        leaf = Leaf(Random(1))
        leaf.want(0)
        leaf.failed(0)
        self.assertIsNone(leaf.next_deadline())
        leaf.take_output()
        leaf.want(1)
        self.assertEqual(leaf.take_output(), [RequestLeaf()])

    def test_everyOrder(self) -> None:
        """
        In any order of queries, root changes and responses, at most one signing request is pending, and a valid
        certificate without a pending request has a renewal time.
        """
        happens: list[Callable[[Leaf, float], object]] = [
            lambda leaf, now: leaf.want(now),
            lambda leaf, now: leaf.root("a", now),
            lambda leaf, now: leaf.root("b", now),
            lambda leaf, now: leaf.wake(now),
        ]
        answers: list[Callable[[Leaf, float], object]] = [
            lambda leaf, now: leaf.signed("a", now, now + 100, now),
            lambda leaf, now: leaf.signed("b", now, now + 100, now),
            lambda leaf, now: leaf.failed(now),
        ]
        for order in product(range(len(happens)), range(len(answers)), repeat=3):
            leaf, now, is_open = Leaf(Random(1)), 0.0, False
            for number, one in enumerate(order):
                now += 25
                if number % 2 == 0:
                    happens[one](leaf, now)
                elif is_open:
                    answers[one](leaf, now)
                    is_open = False
                asked = leaf.take_output()
                self.assertLessEqual(len(asked) + is_open, 1)
                is_open = is_open or bool(asked)
                if leaf.valid(now) and not is_open:
                    self.assertIsNotNone(leaf.next_deadline())
