"""The shared memory limit."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.net.fair_quota import FairQuota


class SharesTests(SynchronousTestCase):
    """Which owners can take more."""

    def test_oneTakesAll(self) -> None:
        """
        A single owner may take the whole quota. A second owner still gets its equal share, and more once the first has
        given its amount back.
        """
        shares = FairQuota(10)
        self.assertTrue(shares.take("a", 10))
        self.assertFalse(shares.take("a", 1))
        self.assertTrue(shares.take("b", 5))
        self.assertFalse(shares.take("b", 1))
        shares.give("a", 11)
        self.assertTrue(shares.take("b", 4))

    @given(st.lists(st.tuples(st.sampled_from("abcd"), st.integers(1, 9), st.booleans()), max_size=60))
    def test_bounded(self, steps: list[tuple[str, int, bool]]) -> None:
        """For any takes and returns by four owners, the quota's total is right and never exceeds twice its limit."""
        shares, own = FairQuota(20), Counter[str]()
        for owner, size, gives in steps:
            if gives and own[owner]:
                shares.give(owner, own.pop(owner))
            elif shares.take(owner, size):
                own[owner] += size
            else:
                shares.give(owner, size)
            self.assertEqual(shares.taken, own.total())
            self.assertLessEqual(shares.taken, 2 * 20)
