"""Tests for L{txconsul.system.scheduling.alarm}."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.scheduling.alarm import Alarm


class AlarmTests(SynchronousTestCase):
    """An alarm rings once for each deadline, at or after it."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.rung: list[float] = []
        self.alarm = Alarm(self.clock, lambda: self.rung.append(self.clock.seconds()))

    def test_lateAlarmRingsOnce(self) -> None:
        """Two deadlines passed in one leap of the clock ring one alarm, not two."""
        self.alarm.set(9.0)
        self.alarm.set(2.0)
        self.clock.advance(9.0)
        self.assertEqual(self.rung, [9.0])

    def test_lateAlarmWaits(self) -> None:
        """
        If the clock jumps past an alarm's deadline, other due calls run first. When one of them moves the deadline, the
        alarm rings only at the new time.
        """
        self.alarm.set(2.0)
        self.clock.callLater(9.0, self.alarm.set, 12.0)
        self.clock.advance(9.0)
        self.assertEqual(self.rung, [])
        self.clock.advance(3.0)
        self.assertEqual(self.rung, [12.0])

    def test_laterDeadlineKeepsTheCall(self) -> None:
        """A deadline that moves away does not touch the delayed call, and rings at the new time."""
        self.alarm.set(1.0)
        (call,) = self.clock.getDelayedCalls()
        self.alarm.set(3.0)
        self.assertEqual(self.clock.getDelayedCalls(), [call])
        self.clock.advance(1.0)
        self.assertEqual(self.rung, [])
        self.clock.advance(2.0)
        self.assertEqual(self.rung, [3.0])

    def test_noneSilences(self) -> None:
        """
        An alarm whose deadline is set to C{None} does not ring, and leaves no delayed call once its earlier deadline
        has passed.
        """
        self.alarm.set(1.0)
        self.alarm.set(None)
        self.clock.advance(5.0)
        self.assertEqual(self.rung, [])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_cancelLeavesNothing(self) -> None:
        """A cancelled alarm holds no delayed call."""
        self.alarm.set(1.0)
        self.alarm.cancel()
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_pastDeadlineRingsInTheNextTurn(self) -> None:
        """A deadline that has passed already rings in the next turn, never within set."""
        self.clock.advance(5.0)
        self.alarm.set(1.0)
        self.assertEqual(self.rung, [])
        self.clock.advance(0)
        self.assertEqual(self.rung, [5.0])
