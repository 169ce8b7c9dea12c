"""Tests for L{txconsul.agent.monitoring.long_turns}."""

import importlib
import itertools
import sys
import tempfile
from pathlib import Path
from queue import Queue
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from twisted.internet.task import Clock
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.monitoring import long_turns
from txconsul.agent.monitoring.long_turns import LongTurns, TurnTimer
from txconsul.metrics.metrics import Metrics
from txconsul.system import thread_timer


class TurnTimerTests(SynchronousTestCase):
    """Turns are measured between two waits. The test case is the reactor's poller, and the sampling thread's timer."""

    def setUp(self) -> None:
        self.now = 100.0
        self.cpu = 5.0
        self.timeouts: list[float] = []
        self.metrics = Metrics()
        self.reported, self.sample_at, self.wake_ups, self.starts = [], None, 0, 0
        self.timer = TurnTimer(self, self.metrics, self, self.reported.append, lambda: self.now, lambda: self.cpu)
        self.timer.poll(0, 10)

    def poll(self, timeout: float, count: int) -> list[tuple[int, int]]:
        """Wait until the timeout; the sampling thread runs meanwhile."""
        self.timeouts.append(timeout)
        self.pass_time(timeout)
        return [(3, 1)]

    def start(self) -> None:
        self.sample_at = self.now + long_turns.SAMPLE_SECONDS
        self.starts += 1

    def cancel(self) -> None:
        self.sample_at = None

    def pass_time(self, seconds: float) -> None:
        """Let time pass, and take a sample if the timer has expired."""
        self.now += seconds
        if self.sample_at is not None and self.now >= self.sample_at:
            self.sample_at = None
            self.wake_ups += 1
            self.timer.sample()

    def compute(self) -> None:
        """Use 0.1 s of CPU time, and be sampled."""
        self.cpu += 0.1
        self.pass_time(0.1)

    def wait_for_disk(self) -> None:
        """Block for 0.1 s, and be sampled."""
        self.pass_time(0.1)

    def end_turn(self, timeout: float = 0.0) -> list[str]:
        """The lines that are logged at the end of the turn."""
        with capturedLogs() as events:
            self.assertEqual(self.timer.poll(timeout, 10), [(3, 1)])
        return [formatEvent(event) for event in events]

    def counted(self) -> Any:
        """The value of the metric."""
        self.metrics.roll(0.0)
        return sum(row["Count"] for row in self.metrics.document()["Counters"] if row["Name"].endswith("long_turns"))

    def test_long(self) -> None:
        """A long turn is counted, and logged with its times and the stack that most samples had."""
        self.compute()
        self.wait_for_disk()
        self.wait_for_disk()
        self.compute()
        self.wait_for_disk()
        (line,) = self.end_turn()
        self.assertIn("duration=500ms cpu=200ms", line)
        self.assertIn(f"TurnTimerTests.wait_for_disk < {__name__}:TurnTimerTests.test_long", line)
        self.assertNotIn("twisted.", line)
        self.assertEqual(self.counted(), 1)

    def test_import(self) -> None:
        """An import is named with its caller, without the functions of importlib and those that the module calls."""
        directory = self.enterContext(tempfile.TemporaryDirectory())
        Path(directory, "slow_module.py").write_text("import slow_work\nslow_work.compute()")
        self.patch(sys, "path", [directory])
        with patch.dict(sys.modules, slow_work=self):
            importlib.import_module("slow_module")
        self.now += 1.0
        self.assertIn(f"running=import slow_module < {__name__}:TurnTimerTests.test_import", self.end_turn()[0])

    def test_short(self) -> None:
        """Three turns of 0.2 seconds, with waits of a minute between them, are neither logged nor counted as long."""
        for _ in range(3):
            self.compute()
            self.compute()
            self.assertEqual(self.end_turn(60.0), [])
        self.assertEqual((self.counted(), self.timeouts[-1]), (0, 60.0))

    def test_idle(self) -> None:
        """The sampling thread sleeps while the reactor has only a few short turns."""
        for seconds in (1.0, 0.001, 0.0, 0.5) * 5:
            self.end_turn(seconds)
        self.assertEqual(self.wake_ups, 0)

    def test_busy(self) -> None:
        """During 2,000 very short turns, the sampling timer never expires and is restarted fewer than 100 times."""
        for _ in range(2000):
            self.end_turn(0.0001)
        self.assertEqual(self.wake_ups, 0)
        self.assertLess(self.starts, 100)

    def test_sampledAfterAnyWaits(self) -> None:
        """
        The log line for a long turn names the blocking function, however short or long the reactor's waits were before
        it.
        """
        for waits in itertools.product((0.0, 0.001, 0.01, 0.05, 1.0), repeat=3):
            for seconds in waits:
                self.end_turn(seconds)
            for _ in range(3):
                self.wait_for_disk()
            self.assertIn("wait_for_disk", self.end_turn()[0], waits)

    def test_work(self) -> None:
        """The timer passes the current CPU time to its callback at each poll of the reactor."""
        self.compute()
        self.end_turn()
        self.assertEqual(self.reported, [5.0, 5.1])

    def test_suspended(self) -> None:
        """
        A long turn in which no stack was sampled is logged with C{running=unknown}, and not with the stack of an
        earlier turn.
        """
        self.compute()
        self.end_turn()
        self.now += 3.0
        (line,) = self.end_turn()
        self.assertIn("duration=3000ms cpu=0ms running=unknown", line)

    def test_noWaitAfterLog(self) -> None:
        """After a report the reactor does not wait, so that the line is sent to those who follow the log."""
        self.now += 1.0
        self.end_turn(60.0)
        self.assertEqual(self.timeouts[-1], 0)


class ServiceTests(SynchronousTestCase):
    """The service replaces the reactor's poller while it runs."""

    def test_startAndStop(self) -> None:
        """
        While L{LongTurns} runs, the reactor's poller is a L{TurnTimer} that forwards calls to the original poller.
        Stopping the service puts the original back.
        """
        poller = SimpleNamespace(register=lambda number: number)
        reactor = SimpleNamespace(_poller=poller)
        service = LongTurns(reactor, Metrics(), print)
        service.startService()
        timer = reactor._poller
        service.stopService()
        self.assertIsInstance(timer, TurnTimer)
        self.assertEqual(timer.register(7), 7)
        self.assertIs(reactor._poller, poller)

    def test_otherReactor(self) -> None:
        """
        With a reactor that has no C{_poller}, L{LongTurns} reports the CPU time every C{REPORT_SECONDS} until it is
        stopped.
        """
        reactor, reported = Clock(), []
        service = LongTurns(reactor, Metrics(), reported.append)
        service.startService()
        reactor.pump([long_turns.REPORT_SECONDS] * 2)
        service.stopService()
        self.assertEqual((len(reported), reactor.getDelayedCalls()), (2, []))

    def test_thread(self) -> None:
        """The thread samples a turn again and again, with Linux's timer and without."""
        self.patch(long_turns, "is_tested", lambda library: True)
        self.patch(long_turns, "SAMPLE_SECONDS", 0.001)
        for is_linux in {thread_timer.IS_LINUX, False}:
            self.patch(thread_timer, "IS_LINUX", is_linux)
            self.patch(long_turns, "_format_stack", (frames := Queue()).put)
            reactor = SimpleNamespace(_poller=SimpleNamespace(poll=list))
            service = LongTurns(reactor, Metrics(), float)
            service.startService()
            self.addCleanup(service.stopService)
            reactor._poller.poll()
            self.assertNotIn(None, [frames.get(timeout=120) for _ in range(3)])
            service.stopService()
