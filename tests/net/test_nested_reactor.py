"""The timers of a nested reactor follow the monotonic clock, whatever the outer reactor's clock does."""

from queue import SimpleQueue
from typing import Any

from twisted.internet.base import ReactorBase
from twisted.internet.defer import Deferred
from twisted.internet.testing import MemoryReactorClock
from twisted.trial.unittest import SynchronousTestCase

from tests.waiting import DEADLINE_SECONDS
from txconsul.net.nested_reactor import NestedReactor


class TimerTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.now = 0.0
        self.from_threads: SimpleQueue[Any] = SimpleQueue()
        self.outer: Any = MemoryReactorClock()
        self.outer.callFromThread = self.from_threads.put
        self.outer.nameResolver = None
        self.nested = NestedReactor(self.outer, lambda: self.now)
        self.addCleanup(self.close)
        self.called: list[str] = []

    def close(self) -> None:
        if self.nested.running:
            closed = Deferred.fromCoroutine(self.nested.close())
            self.advance(0)
            self.successResultOf(closed)

    def advance(self, seconds: float) -> None:
        self.now += seconds
        self.outer.advance(seconds)

    def test_setForward(self) -> None:
        """No timer is early when the wall clock is set forward."""
        self.nested.callLater(10, self.called.append, "a")
        self.outer.advance(3600)
        self.assertEqual(self.called, [])
        self.advance(10)
        self.assertEqual(self.called, ["a"])

    def test_setBack(self) -> None:
        """A timer runs when the monotonic clock reaches its time, even if the outer reactor's clock has not moved."""
        self.nested.callLater(10, self.called.append, "a")
        self.now += 11
        self.from_threads.get(timeout=DEADLINE_SECONDS)()
        self.assertEqual(self.called, ["a"])

    def test_reset(self) -> None:
        """Timers can be moved in both directions."""
        sooner, later = (self.nested.callLater(10, self.called.append, name) for name in "ab")
        sooner.reset(1)
        later.reset(20)
        for seconds, expected in ((1, ["a"]), (10, ["a"]), (9, ["a", "b"])):
            self.advance(seconds)
            self.assertEqual(self.called, expected)

    def test_privateOverrides(self) -> None:
        """Twisted still has the one private method that is overridden. Without it, a reset timer would be late."""
        overridden = [name for name in vars(NestedReactor) if name[0] == "_" != name[1] and hasattr(ReactorBase, name)]
        self.assertEqual(overridden, ["_moveCallLaterSooner"])

    def test_close(self) -> None:
        """Closing the nested reactor removes its timers from the outer reactor, and a later C{callLater} adds none."""
        self.nested.callLater(10, self.called.append, "a")
        self.close()
        self.nested.callLater(0, self.called.append, "b")
        self.assertEqual(self.outer.getDelayedCalls(), [])
