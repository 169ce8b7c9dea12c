"""Tests for L{txconsul.basics.backoff}."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.backoff import Backoff


class BackoffTests(SynchronousTestCase):
    """The pauses of a L{Backoff}."""

    def test_grows(self):
        """Each pause is longer by the factor, up to the longest, also after years of failures."""
        self.assertEqual([Backoff(1, 5).pause(count) for count in (-3, 0, 1, 2, 3, 4, 10**9)], [1, 1, 1, 2, 4, 5, 5])
        self.assertEqual([Backoff(4, 10, factor=1.5).pause(count) for count in (1, 2, 3, 4)], [4, 6, 9, 10])

    def test_firstAboveLongest(self):
        """The longest pause also limits the first one."""
        self.assertEqual(Backoff(1, 0.25).pause(1), 0.25)

    def test_jitter(self):
        """The jitter is added to each pause, also to the longest."""
        rng = Random(1)
        for failures, least in ((1, 2), (50, 8)):
            pauses = {Backoff(2, 8, jitter=0.5).pause(failures, rng) for _ in range(100)}
            self.assertEqual(len(pauses), 100)
            self.assertTrue(least <= min(pauses) < 1.05 * least < 1.45 * least < max(pauses) < 1.5 * least)
