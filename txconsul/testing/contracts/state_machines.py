"""Tests that every provider of IStateMachine must pass."""

from __future__ import annotations

from collections.abc import Sequence
from io import BytesIO
from typing import TYPE_CHECKING

from zope.interface.verify import verifyObject

from txconsul.errors import Corrupt
from txconsul.interfaces import IStateMachine

if TYPE_CHECKING:
    from twisted.trial.unittest import SynchronousTestCase as _TestCase
else:
    _TestCase = object


def _snapshot(machine: IStateMachine) -> bytes:
    return b"".join(machine.freeze())


class StateMachineContract(_TestCase):
    """
    Tests of an L{IStateMachine<txconsul.interfaces.IStateMachine>}. They compare states by their snapshots.

    @ivar commands: the data of at least two entries. Each changes the state.
    """

    commands: Sequence[bytes] = ()

    def make_machine(self) -> IStateMachine:
        """A new state machine."""
        raise NotImplementedError

    def _apply(self, machine: IStateMachine, start: int = 0, end: int | None = None) -> IStateMachine:
        for index, data in list(enumerate(self.commands, 1))[start:end]:
            self.assertNotIsInstance(machine.apply(index, data, None), Exception)
            machine.applied(index)
        return machine

    def test_deterministic(self) -> None:
        """The same entries give the same state, and fewer entries another one."""
        first, second, behind = (self._apply(self.make_machine(), 0, end) for end in (None, None, 1))
        verifyObject(IStateMachine, first)
        self.assertEqual(_snapshot(first), _snapshot(second))
        self.assertNotEqual(_snapshot(first), _snapshot(behind))

    def test_freeze(self) -> None:
        """A view has the state at the time of C{freeze}, also if it is read after further entries."""
        machine = self._apply(self.make_machine(), 0, 1)
        expected, view = _snapshot(machine), machine.freeze()
        self._apply(machine, 1)
        self.assertEqual(b"".join(view), expected)

    def test_restore(self) -> None:
        """A snapshot replaces the whole state, in the step after 1.0. Later entries continue from it."""
        older = _snapshot(self._apply(self.make_machine(), 0, 1))
        machine = self._apply(self.make_machine())
        newer, steps = _snapshot(machine), machine.restore(BytesIO(older))
        self.assertIn(1.0, steps)
        self.assertEqual(_snapshot(machine), newer)
        list(steps)
        self.assertEqual(_snapshot(machine), older)
        self.assertEqual(_snapshot(self._apply(machine, 1)), newer)

    def test_damagedSnapshot(self) -> None:
        """A snapshot without its last byte is refused, and the state remains."""
        machine = self._apply(self.make_machine(), 0, 1)
        before, damaged = _snapshot(machine), _snapshot(self._apply(self.make_machine()))[:-1]
        self.assertRaises(Corrupt, lambda: list(machine.restore(BytesIO(damaged))))
        self.assertEqual(_snapshot(machine), before)
