"""Tests for L{txconsul.raft.runner.linearizable_reads}."""

from types import SimpleNamespace
from typing import Any

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.runner.linearizable_reads import ReadBarriers


class ReadBarriersTests(SynchronousTestCase):
    """Reads that take 3 ms each."""

    def test_manyReads(self) -> None:
        """Reads that become ready together are served in order, and not all in that turn."""
        clock, served = Clock(), list[int]()
        applier: Any = SimpleNamespace(applied=0, keeps_state=False)
        barriers = ReadBarriers(applier, clock)

        def read(_: None, number: int) -> None:
            served.append(number)
            clock.rightNow += 0.003

        for number in range(10):
            barriers.when_applied(1).addCallback(read, number)
        applier.applied = 1
        barriers.applied()
        self.assertEqual(served, [0, 1])
        clock.advance(0)
        self.assertEqual(served, [*range(10)])
