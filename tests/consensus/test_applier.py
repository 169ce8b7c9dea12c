"""The applier keeps to its time budget, however long one entry takes."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.consensus.applier import Applier
from txconsul.records.raft.log import Entry, EntryType
from txconsul.storage.memory import MemoryDisk, MemoryLogStore

ENTRIES = 40


class SlowMachine:
    """A state machine that takes time. @ivar batches: the number of entries in each batch."""

    def __init__(self, clock: Clock, entry_seconds: float, waking_seconds: float) -> None:
        self._clock = clock
        self._entry_seconds = entry_seconds
        self._waking_seconds = waking_seconds
        self.batches: list[int] = []

    def apply(self, index: int, data: bytes, record: object) -> None:
        """See L{txconsul.interfaces.IStateMachine}."""
        self._clock.rightNow += self._entry_seconds

    def applied(self, index: int) -> None:
        """See L{txconsul.interfaces.IStateMachine}."""
        self.batches.append(index - sum(self.batches))
        self._clock.rightNow += self._waking_seconds * self.batches[-1]


class BudgetTests(SynchronousTestCase):
    """See L{Applier}."""

    def batches(self, entry_seconds: float, waking_seconds: float = 0.0, *, proposed: bool = False) -> list[int]:
        """Apply some entries. @return: how many were applied in each turn."""
        clock, log = Clock(), MemoryLogStore(MemoryDisk())
        log.append([Entry(index=index, term=1, type=EntryType.COMMAND, data=b"x") for index in range(1, ENTRIES + 1)])
        machine: Any = SlowMachine(clock, entry_seconds, waking_seconds)
        applier = Applier(log, machine, clock, list, lambda _, reason: reason.raiseException(), list, float, list)
        for index in range(1, ENTRIES + 1) if proposed else ():
            applier.add_proposals(index, EntryType.COMMAND, [b"x"], [object()], [Deferred()])
        applier.commit(ENTRIES)
        clock.advance(0)
        self.assertEqual(applier.applied, ENTRIES)
        batches: list[int] = machine.batches
        return batches

    def test_slowEntries(self) -> None:
        """A turn ends after the entry that exceeds the budget, at the leader and at a follower."""
        for proposed in (True, False):
            self.assertEqual(self.batches(0.003, proposed=proposed), [2] * 20)

    def test_fastEntries(self) -> None:
        """Entries that fit into the budget are one batch."""
        self.assertEqual(self.batches(0.0001), [ENTRIES])

    def test_slowWaking(self) -> None:
        """The work at the end of a batch counts, as soon as it is known."""
        self.assertEqual(self.batches(0.00055, 0.00055), [8, *[4] * 8])
