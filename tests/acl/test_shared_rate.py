"""A rate that is shared among tokens."""

import math
from collections import Counter
from random import Random

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.acl.shared_rate import MAINTENANCE, ORDINARY, RENEWAL, SHARES_MAX, SharedRate, TokenBucket, reserve_of


def shared(rate, each=math.inf):
    """A rate as in C{request_limits}."""
    return SharedRate(rate, 10 * rate, reserve_of(10 * rate), 0.0, each)


def served(limit, demands, seconds=60, after=20):
    """
    Send requests evenly, with some jitter. Return the rate that each sender got after the first seconds.

    @param demands: requests a second, by share and importance.
    """
    rng = Random(1)
    requests = sorted(
        ((number + rng.random()) / rate, sender)
        for sender, rate in demands.items()
        for number in range(int(rate * seconds))
    )
    counts = Counter(sender for at, sender in requests if not limit.refusal(*sender, at) and at >= after)
    return [counts[sender] / (seconds - after) for sender in demands]


class TokenBucketTests(SynchronousTestCase):
    """A token bucket has a rate and a burst."""

    @given(
        st.floats(0.1, 50),
        st.integers(1, 20),
        st.lists(st.floats(0, 3), max_size=60),
    )
    def test_neverMore(self, rate: float, burst: int, pauses: list[float]) -> None:
        """A bucket never gives more than its burst and the refill since. After a long enough wait, it gives one."""
        bucket, now, taken = TokenBucket(rate, burst, 0.0), 0.0, 0
        for pause in pauses:
            now += pause
            taken += bucket.take(now)
            self.assertLessEqual(taken, burst + rate * now + 1e-6)
        self.assertTrue(bucket.take(now + 1.001 / rate))

    def test_unlimited(self) -> None:
        """An infinite rate allows everything."""
        bucket = TokenBucket(math.inf, 0, 0.0)
        self.assertTrue(all(bucket.take(0.0) for _ in range(1000)))


class SharedRateTests(SynchronousTestCase):
    """Who gets how much."""

    def assertRates(self, rates, expected):
        """The rates differ by 3 % at most."""
        for rate, wanted in zip(rates, expected, strict=True):
            self.assertLessEqual(abs(rate - wanted), wanted * 0.03, rates)

    def test_alone(self):
        """
        A single sender gets the whole rate, whatever the importance of its requests, and even if the rate is only 0.1 a
        second.
        """
        for importance in (ORDINARY, MAINTENANCE, RENEWAL):
            self.assertRates(served(shared(20), {("a", importance): 100}), [20])
        self.assertRates(served(shared(0.1), {("a", ORDINARY): 5}, 1020), [0.1])

    def test_equalParts(self):
        """
        Senders that ask for little get all of it. Two senders that ask for too much split the rest equally, although
        one asks much faster.
        """
        quiet = {(f"quiet{number}", ORDINARY): 0.5 for number in range(20)}
        demands = {("a", ORDINARY): 500, ("b", ORDINARY): 30, ("c", ORDINARY): 10, **quiet}
        self.assertRates(served(shared(60), demands), [20, 20, 10] + [0.5] * 20)

    def test_importantFlood(self):
        """
        A sender that floods with renewals, the most important requests, gets only half of the rate beside a sender of
        ordinary requests.
        """
        self.assertRates(served(shared(20), {("a", RENEWAL): 200, ("b", ORDINARY): 30}), [10, 10])

    def test_neverRefused(self):
        """
        While one sender floods, none of its own renewals and none of a quiet sender's requests are refused, even in the
        first seconds.
        """
        for rate in (3, 20):
            for flood in (ORDINARY, MAINTENANCE):
                demands = {("a", flood): 100, ("a", RENEWAL): 0.5, ("b", ORDINARY): 0.5}
                self.assertEqual(served(shared(rate), demands, after=0)[1:], [0.5, 0.5])

    def test_order(self):
        """
        A sender's renewals and maintenance requests are all served, and its ordinary requests get the rest of the rate.
        The same holds when the limit is per sender instead of global.
        """
        demands = {("a", ORDINARY): 100, ("a", MAINTENANCE): 5, ("a", RENEWAL): 5}
        for limit in (shared(20), shared(math.inf, each=20)):
            self.assertRates(served(limit, demands, 220), [10, 5, 5])

    def test_each(self):
        """
        No sender gets more than the limit per sender, even if the global rate has room. A refusal names the limit that
        was reached: C{token} or C{global}.
        """
        self.assertRates(served(shared(30, each=10), {("a", ORDINARY): 100, ("b", ORDINARY): 100}), [10, 10])
        self.assertEqual(shared(30, each=0).refusal("a", RENEWAL, 0.0), "token")
        self.assertEqual(shared(0, each=30).refusal("a", RENEWAL, 0.0), "global")

    def test_total(self):
        """Many senders together never get more than the burst of 50 requests plus the rate of 5 a second."""
        rng, limit, now, count = Random(1), shared(5), 0.0, 0
        for _ in range(20_000):
            now += rng.expovariate(200)
            count += not limit.refusal(str(rng.randrange(300)), rng.choice((ORDINARY, MAINTENANCE, RENEWAL)), now)
            self.assertLessEqual(count, 50 + 5 * now + 1e-6)

    def test_memory(self):
        """The limiter remembers at most C{SHARES_MAX} senders."""
        limit = shared(1000)
        for number in range(SHARES_MAX + 10):
            limit.refusal(str(number), ORDINARY, number / 100)
        self.assertEqual(len(limit), SHARES_MAX)
