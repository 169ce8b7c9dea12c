"""Whose turn it is."""

from __future__ import annotations

from functools import partial

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.mesh.update_rate import GATHER_SECONDS, UpdateRate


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
        """The updates of one second start together, and the others in order, at the rate."""
        self.assertEqual(self.started, [])
        self.clock.advance(GATHER_SECONDS)
        self.assertEqual(self.started, [*range(10)])
        self.clock.pump([0.01] * 105)
        self.assertEqual(self.started, [*range(20)])

    def test_refund(self) -> None:
        """An update that has sent nothing makes room for the next one."""
        self.clock.advance(GATHER_SECONDS)
        self.rate.refund()
        self.clock.advance(0)
        self.assertEqual(len(self.started), 11)

    def test_noLimit(self) -> None:
        """All start together."""
        self.rate.per_second = 0
        self.clock.advance(GATHER_SECONDS)
        self.assertEqual(len(self.started), 30)

    def test_withdraw(self) -> None:
        """No timer is left without requests."""
        for update in self.updates:
            self.rate.withdraw(update)
        self.assertEqual(self.clock.getDelayedCalls(), [])
