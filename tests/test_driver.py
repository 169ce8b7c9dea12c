"""Driver and Alarm: one drain a turn, one delayed call."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any

from twisted.internet.defer import CancelledError
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from txconsul.driver import HOLD, Alarm, Driver, FairQueue, TimeSlicer
from txconsul.steps import SLICE_SECONDS, finish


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
        """If the process was suspended, pending input is handled before a late alarm."""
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
        """Without a deadline nothing rings, and an earlier call passes by."""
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


class EchoCore:
    """A core whose outputs are its inputs."""

    def __init__(self) -> None:
        self.output: list[Any] = []
        self.deadline: float | None = None
        self.woken: list[float] = []

    def wake(self, now: float) -> None:
        """Note the time."""
        self.woken.append(now)
        self.deadline = None

    def next_deadline(self) -> float | None:
        """The deadline that the test has set."""
        return self.deadline

    def take_output(self) -> list[Any]:
        """Return the outputs that the test has set."""
        output, self.output = self.output, []
        return output


class DriverTests(SynchronousTestCase):
    """However much a core is fed in a turn, it is drained once at the turn's end."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.core = EchoCore()
        self.done: list[Any] = []
        self.drains = 0

        def drained() -> None:
            self.drains += 1

        self.driver = Driver(self.core, self.clock, {str: self.done.append, int: self.carry_int}, drained)

    def carry_int(self, number: int) -> None:
        """Feeds the core while it is being drained."""
        self.done.append(number)
        if number:
            self.core.output.append(number - 1)
            self.driver.schedule_drain()

    def test_oneDrainATurn(self) -> None:
        """Three feeds in one turn are one drain, in order, and nothing happens before the turn ends."""
        for word in "abc":
            self.core.output.append(word)
            self.driver.schedule_drain()
        self.assertEqual(self.done, [])
        self.assertEqual(len(self.clock.getDelayedCalls()), 1)
        self.clock.advance(0)
        self.assertEqual((self.done, self.drains), (["a", "b", "c"], 1))

    def test_fedWhileDraining(self) -> None:
        """Input that arrives while outputs are carried out is handled in the next turn."""
        self.core.output.append(1)
        self.driver.schedule_drain()
        self.driver.drain()
        self.assertEqual((self.done, self.drains), ([1], 1))
        self.clock.advance(0)
        self.assertEqual((self.done, self.drains), ([1, 0], 2))

    def test_drainAtOnceTakesTheTurnsPlace(self) -> None:
        """After an immediate drain, there is no second one at the end of the turn."""
        self.core.output.append("a")
        self.driver.schedule_drain()
        self.driver.drain()
        self.assertEqual(self.done, ["a"])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_deadlineWakes(self) -> None:
        """The core is woken at its deadline, with the clock's time."""
        self.core.deadline = 2.5
        self.driver.drain()
        self.clock.advance(2.5)
        self.assertEqual(self.core.woken, [2.5])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_stopped(self) -> None:
        """A stopped driver carries out nothing and holds no delayed call."""
        self.core.deadline = 1.0
        self.driver.drain()
        self.core.output.append("a")
        self.driver.schedule_drain()
        self.driver.stop()
        self.driver.schedule_drain()
        self.driver.drain()
        self.assertEqual((self.done, self.clock.getDelayedCalls()), ([], []))

    def test_held(self) -> None:
        """An output that cannot be carried out yet holds all that follows, in order, until it can."""
        may: list[bool] = []

        def carry(word: str) -> object:
            if word == "b" and not may:
                return HOLD
            self.done.append(word)
            return None

        driver = Driver(self.core, self.clock, {str: carry})
        self.core.output += ["a", "b", "c"]
        driver.drain()
        self.core.output.append("d")
        driver.schedule_drain()
        self.clock.advance(0)
        self.assertEqual(self.done, ["a"])
        driver.resume()
        self.assertEqual(self.done, ["a"])
        may.append(True)
        driver.resume()
        self.assertEqual(self.done, ["a", "b", "c", "d"])

    def test_failure(self) -> None:
        """An exception while an output is carried out stops the driver, and is passed to C{failed}."""
        failures: list[Failure] = []

        def carry(word: str) -> None:
            raise ValueError(word)

        driver = Driver(self.core, self.clock, {str: carry}, failed=failures.append)
        self.core.output += ["a", "b"]
        driver.schedule_drain()
        self.clock.advance(0)
        self.assertEqual([str(failure.value) for failure in failures], ["a"])
        driver.schedule_drain()
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_failureWithoutListener(self) -> None:
        """Without the C{failed} callback, exceptions are raised."""
        driver = Driver(self.core, self.clock, {})
        self.core.output.append("a")
        self.assertRaises(KeyError, driver.drain)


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
        """Work that ends within its first slice is no Deferred."""

        def short() -> Generator[None, None, str]:
            yield
            return "done"

        self.assertEqual(TimeSlicer(self.clock).result(short()), "done")
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.assertEqual(finish(short()), "done")

    def test_inTurn(self) -> None:
        """However much work there is, there is one slice a turn, and each work has one after the other."""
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

        def work() -> Generator[None, None, None]:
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

        def work() -> Generator[None, None, None]:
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
