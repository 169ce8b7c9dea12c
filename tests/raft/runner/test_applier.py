"""The applier keeps to its time budget, and names the entry that has failed."""

from typing import Any
from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import Corrupt, DiskFailed
from txconsul.raft.runner.applier import Applier
from txconsul.records.command import IGNORABLE, Command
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
        """Entries that take 3 ms each are applied two per reactor turn, at the leader and at a follower."""
        for proposed in (True, False):
            self.assertEqual(self.batches(0.003, proposed=proposed), [2] * 20)

    def test_fastEntries(self) -> None:
        """Entries that fit into the budget are one batch."""
        self.assertEqual(self.batches(0.0001), [ENTRIES])

    def test_slowWaking(self) -> None:
        """
        If the work after a batch takes as long as its entries, the batches after the first shrink from eight entries to
        four.
        """
        self.assertEqual(self.batches(0.00055, 0.00055), [8, *[4] * 8])


class FailureTests(SynchronousTestCase):
    """The applier reports an error with the entries that may have caused it, and without their content."""

    def setUp(self) -> None:
        self.log, self.machine, self.failed = MemoryLogStore(MemoryDisk()), Mock(), Mock()
        for command in (Command.KVS, Command.SESSION | IGNORABLE, Command.TXN):
            self.append(bytes([command]) + b"secret")
        self.applier = Applier(self.log, self.machine, Clock(), list, self.failed, list, float, list)

    def append(self, data: bytes, extensions: bytes | None = None) -> None:
        self.log.append([Entry(index=self.log.last + 1, term=1, data=data, extensions=extensions)])

    def error(self, committed: int) -> str:
        """Commit entries, and return the text of the only reported error."""
        self.applier.commit(committed)
        self.failed.assert_called_once()
        return str(self.failed.call_args.args[1].value)

    def test_entry(self) -> None:
        """
        If applying an entry fails, the error names its index, its command and the exception's type, but not its
        content.
        """
        self.machine.apply.side_effect = [None, KeyError("secret")]
        self.assertEqual(self.error(3), "applying entry 2 (SESSION) failed with KeyError")

    def test_proposal(self) -> None:
        """A failure to apply an entry that this server has proposed is reported with its index and command too."""
        self.applier.add_proposals(2, EntryType.COMMAND, [self.log.entry(2).data], [object()], [Deferred()])
        self.test_entry()

    def test_endOfBatch(self) -> None:
        """If the work after a batch of one entry fails, the error names that entry and not the next."""
        self.machine.applied.side_effect = KeyError
        self.assertEqual(self.error(1), "applying entry 1 (KVS) failed with KeyError")

    def test_endOfLongerBatch(self) -> None:
        """If the work after a batch of several entries fails, the error names their range and commands."""
        self.applier.commit(1)
        self.machine.applied.side_effect = KeyError
        self.assertEqual(self.error(3), "applying entries 2 to 3 (SESSION, TXN) failed with KeyError")

    def test_pieces(self) -> None:
        """
        If the last piece of a split command fails, the error names the command from its first piece, even if a piece of
        another command lies between.
        """
        for byte, number, place in ((Command.TXN, 1, 0), (Command.KVS, 2, 0), (Command.SESSION, 1, 1)):
            self.append(bytes([byte]), bytes([8, number, 16, place, 24, 2]))
        self.machine.apply_piece.side_effect = [None, None, KeyError()]
        self.assertEqual(self.error(6), "applying entry 6 (TXN) failed with KeyError")

    def test_firstPieceIsGone(self) -> None:
        """
        If a later piece of a split command fails and the log lacks its first piece, the error says "unknown command".
        """
        self.append(bytes([Command.KVS]), bytes([8, 1, 16, 1, 24, 2]))
        self.machine.apply_piece.side_effect = KeyError
        self.assertEqual(self.error(4), "applying entry 4 (unknown command) failed with KeyError")

    def test_damagedLog(self) -> None:
        """No entry is blamed if the log cannot be read."""
        self.patch(self.log, "entries", Mock(side_effect=Corrupt("wrong checksum")))
        self.assertEqual(self.error(3), "wrong checksum")

    def test_failedDisk(self) -> None:
        """No entry is blamed if the disk fails while the state machine uses it."""
        self.machine.applied.side_effect = DiskFailed("I/O error")
        self.assertEqual(self.error(3), "I/O error")
