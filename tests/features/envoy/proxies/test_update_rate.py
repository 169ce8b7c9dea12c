"""Whose turn it is."""

from functools import partial

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.features.envoy.proxies.update_rate import GATHER_SECONDS, UpdateRate


class UpdateRateTests(SynchronousTestCase):
    """Thirty proxies wait, and ten updates are allowed in each second."""

    def setUp(self) -> None:
        """Request the updates."""
        self.clock = Clock()
        self.rate = UpdateRate(10, self.clock)
        self.started: list[int] = []
        self.updates = [partial(self.started.append, number) for number in range(30)]
        for update in self.updates:
            self.rate.request(update)

    def test_rate(self) -> None:
        """
        With a limit of ten per second, the first ten updates start together after C{GATHER_SECONDS}, and the next ten
        in order during the following second.
        """
        self.assertEqual(self.started, [])
        self.clock.advance(GATHER_SECONDS)
        self.assertEqual(self.started, [*range(10)])
        self.clock.pump([0.01] * 105)
        self.assertEqual(self.started, [*range(20)])

    def test_refund(self) -> None:
        """After the first ten updates have used up the rate, a C{refund} lets exactly one more start at once."""
        self.clock.advance(GATHER_SECONDS)
        self.rate.refund()
        self.clock.advance(0)
        self.assertEqual(len(self.started), 11)

    def test_noLimit(self) -> None:
        """With a rate of 0, which means no limit, all 30 updates start together."""
        self.rate.per_second = 0
        self.clock.advance(GATHER_SECONDS)
        self.assertEqual(len(self.started), 30)

    def test_withdraw(self) -> None:
        """Withdrawing all requested updates leaves no delayed call."""
        for update in self.updates:
            self.rate.withdraw(update)
        self.assertEqual(self.clock.getDelayedCalls(), [])
