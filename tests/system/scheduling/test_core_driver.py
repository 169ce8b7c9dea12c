"""Tests for L{txconsul.system.scheduling.core_driver}."""

from typing import Any

from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.scheduling.core_driver import HOLD, Driver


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
        """
        Three calls of C{schedule_drain} in one turn cause a single drain in the next turn, which carries out the
        outputs in order.
        """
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
        """
        If a handler returns C{HOLD}, its output and all later ones wait. They are carried out in order when C{resume}
        is called and the handler accepts the output.
        """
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
