"""Tests for L{txconsul.system.scheduling.time_slices}."""

from collections.abc import Generator, Iterator
from typing import Any

from twisted.internet.defer import CancelledError
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.steps import SLICE_SECONDS, finish
from txconsul.system.scheduling.time_slices import FairQueue, TimeSlicer


class SlicesTests(SynchronousTestCase):
    """Long work leaves room for others."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.steps: list[int] = []
        self.closed = False

    def work(self, count: int, cost: float) -> Iterator[None]:
        """Steps that take C{cost} seconds each."""
        try:
            for number in range(count):
                self.steps.append(number)
                self.clock.rightNow += cost
                yield
        finally:
            self.closed = True

    def test_slices(self) -> None:
        """A slice ends after its time, and the next begins in another turn."""
        done = TimeSlicer(self.clock, 0.01).run(self.work(10, 0.004))
        self.assertEqual(len(self.steps), 3)
        self.assertNoResult(done)
        self.clock.advance(0)
        self.assertGreater(len(self.steps), 3)
        self.clock.advance(0)
        self.assertEqual(len(self.steps), 10)
        self.successResultOf(done)

    def test_failure(self) -> None:
        """An exception in a step is the result."""

        def broken() -> Iterator[None]:
            yield
            raise ValueError("broken")

        self.failureResultOf(TimeSlicer(self.clock).run(broken()), ValueError)

    def test_cancelled(self) -> None:
        """Cancelled work takes no further step and is closed."""
        done = TimeSlicer(self.clock, 0.0).run(self.work(10, 0.0))
        self.assertEqual(self.steps, [0])
        done.cancel()
        self.failureResultOf(done, CancelledError)
        self.clock.advance(1)
        self.assertEqual((self.steps, self.closed, self.clock.getDelayedCalls()), ([0], True, []))

    def test_resultAtOnce(self) -> None:
        """C{result} returns a plain value, not a Deferred, if the work ends within its first slice."""

        def short() -> Generator[None, None, str]:
            yield
            return "done"

        self.assertEqual(TimeSlicer(self.clock).result(short()), "done")
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.assertEqual(finish(short()), "done")

    def test_inTurn(self) -> None:
        """
        Two long pieces of work share one delayed call and take their slices alternately, and each returns its own
        result.
        """
        order: list[str] = []

        def long(name: str) -> Generator[None, None, str]:
            for _ in range(3):
                order.append(name)
                yield
            return name

        slices = TimeSlicer(self.clock, 0.0)
        found = [slices.result(long(name)) for name in "ab"]
        self.assertEqual(order, ["a", "b"])
        self.assertEqual(len(self.clock.getDelayedCalls()), 1)
        for _ in range(6):
            self.clock.advance(0)
        self.assertEqual(order, ["a", "b"] * 3)
        self.assertEqual([self.successResultOf(one) for one in found], ["a", "b"])

    def test_stepCancels(self) -> None:
        """A step may cancel its own work."""
        mine: list[Any] = []

        def work() -> Generator[None]:
            try:
                yield
                mine[0].cancel()
                yield
                self.fail("it went on")
            finally:
                self.closed = True

        mine.append(TimeSlicer(self.clock, 0.0).result(work()))
        self.clock.advance(0)
        self.failureResultOf(mine[0], CancelledError)
        self.assertEqual((self.closed, self.clock.getDelayedCalls()), (True, []))

    def test_cancelledStepFails(self) -> None:
        """A step that cancels its own work may fail then: the work is cancelled all the same."""
        mine: list[Any] = []

        def work() -> Generator[None]:
            yield
            mine[0].cancel()
            raise ValueError("broken")

        mine.append(TimeSlicer(self.clock, 0.0).result(work()))
        self.clock.advance(0)
        self.failureResultOf(mine[0], CancelledError)
        self.assertEqual(self.clock.getDelayedCalls(), [])


class FairQueueTests(SynchronousTestCase):
    """L{FairQueue}, with time for three jobs in a turn."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.queue = FairQueue(self.clock)
        self.done: list[str] = []

    def job(self, name: str) -> None:
        """Take a little more than a third of a slice."""
        self.done.append(name)
        self.clock.rightNow += SLICE_SECONDS * 0.35

    def turn(self) -> list[str]:
        """Run the one delayed call. @return: the jobs that ran."""
        (call,) = self.clock.calls
        self.clock.calls.clear()
        self.done = []
        call.func()
        return self.done

    def test_turns(self) -> None:
        """Jobs run at once until the time is used up. Then groups alternate, each in order, until none waits."""
        for name in ["a1", "a2", "a3", "a4", "a5", "a6", "a7", "b1"]:
            self.queue.run(name[0], self.job, name)
        self.assertEqual((self.done, self.queue.has_waiting), (["a1", "a2", "a3"], True))
        self.assertEqual(self.turn(), ["a4", "b1", "a5"])
        self.assertEqual(self.turn(), ["a6", "a7"])
        self.queue.run("a", self.job, "a8")
        self.assertEqual((self.done[-1], self.clock.calls, self.queue.has_waiting), ("a8", [], False))

    def test_error(self) -> None:
        """The other jobs still run after one has failed."""
        self.queue.run_later("a", lambda _: 1 / 0, None)
        self.queue.run_later("a", self.job, "a2")
        self.assertRaises(ZeroDivisionError, self.turn)
        self.assertEqual(self.turn(), ["a2"])
