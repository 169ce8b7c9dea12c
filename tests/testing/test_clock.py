"""Virtual time."""

from twisted.internet.error import AlreadyCalled, AlreadyCancelled
from twisted.internet.interfaces import IReactorTime
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from txconsul.testing.clock import SimulatedClock


class ClockTests(SynchronousTestCase):
    """Time only advances when the test says so, and calls run in the order of their times."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.seen: list[str] = []

    def test_provides(self) -> None:
        """The test clock provides L{IReactorTime}."""
        verifyObject(IReactorTime, self.clock)

    def test_order(self) -> None:
        """Calls run by time, and those with the same time in the order of their creation."""
        self.clock.callLater(2, self.seen.append, "c")
        self.clock.callLater(1, self.seen.append, "a")
        self.clock.callLater(1, self.seen.append, "b")
        self.clock.advance(2)
        self.assertEqual(self.seen, ["a", "b", "c"])

    def test_callsOfACall(self) -> None:
        """A call that another one schedules within the same interval runs in it, at its own time."""
        times: list[float] = []
        self.clock.callLater(1, lambda: self.clock.callLater(1, lambda: times.append(self.clock.seconds())))
        self.clock.advance(5)
        self.assertEqual((times, self.clock.seconds()), ([2.0], 5.0))

    def test_moved(self) -> None:
        """A call that was reset or delayed only runs at its new time."""
        call = self.clock.callLater(1, self.seen.append, "x")
        call.reset(3)
        call.delay(1)
        self.clock.advance(3.5)
        self.assertEqual(self.seen, [])
        self.clock.advance(0.5)
        self.assertEqual(self.seen, ["x"])
        self.assertRaises(AlreadyCalled, call.cancel)

    def test_cancelled(self) -> None:
        """A cancelled call never runs, and is not in the list of delayed calls."""
        call = self.clock.callLater(1, self.seen.append, "x")
        call.cancel()
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.assertIsNone(self.clock.next_time())
        self.clock.advance(2)
        self.assertEqual(self.seen, [])
        self.assertRaises(AlreadyCancelled, call.reset, 1)
