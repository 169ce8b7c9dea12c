"""Tests for L{txconsul.system.scheduling.load_meter}."""

from twisted.internet.defer import Deferred, fail, succeed
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import CallLost
from txconsul.metrics.metrics import Metrics
from txconsul.system.scheduling.load_meter import (
    ASK_SECONDS,
    DATACENTERS_MAX,
    HOLD_SECONDS,
    INTEREST_SECONDS,
    REPLY_SECONDS_MAX,
    Load,
)
from txconsul.testing.clock import ProcessClock, SimulatedClock


class Reactor(ProcessClock):
    """@ivar turn: the seconds of each turn. @ivar lateness: the seconds by which timers are late."""

    turn = lateness = 0.0

    def callLater(self, delay, *rest, **more):
        return super().callLater(delay + self.lateness if delay else self.turn, *rest, **more)


class LoadTests(SynchronousTestCase):
    def setUp(self):
        self.clock = SimulatedClock(1000.0)
        self.reactor, self.metrics = Reactor(self.clock), Metrics(seconds=self.clock.seconds)
        self.load = Load(self.reactor, self.metrics)

    def is_busy_after(self, seconds, datacenter=""):
        """Keep asking, as steady traffic does, and return the last result."""
        for _ in range(round(seconds / 0.05)):
            self.load.is_busy(datacenter)
            self.clock.advance(0.05)
        return self.load.is_busy(datacenter)

    def test_queue(self):
        """An agent is busy soon after its work begins to wait, and no longer some seconds after that has ended."""
        self.assertFalse(self.is_busy_after(3))
        self.reactor.turn = 0.005
        self.assertTrue(self.is_busy_after(0.6))
        self.reactor.turn = 0.0
        self.assertTrue(self.is_busy_after(HOLD_SECONDS - 0.5))
        self.assertFalse(self.is_busy_after(2))

    def test_shortage(self):
        """
        A CPU shortage is reported only if work keeps waiting for seconds while the process gets little CPU time, and it
        has the percentage of CPU time received.
        """
        for turn, lateness, share, seconds, percent in (
            (0.01, 0.05, 0.1, 3, 10),
            (0.01, 0.05, 0.1, 1, None),  # a burst
            (0.0, 0.05, 0.0, 3, None),  # an idle agent on a busy machine
            (0.01, 0.005, 0.1, 3, None),  # short waits for the scheduler
            (0.1, 0.1, 0.6, 3, None),  # much work, and most of a core
        ):
            self.setUp()
            self.reactor.turn, self.reactor.lateness = turn, lateness
            self.load.cpu_seconds = lambda share=share: share * self.clock.seconds()
            self.is_busy_after(seconds)
            self.assertEqual(self.load.shortage and self.load.shortage.percent, percent, (turn, lateness, share))

    def test_singlePause(self):
        """One pause of a busy agent is no lack of CPU time."""
        self.reactor.turn = 0.005
        self.is_busy_after(0.5)
        self.reactor.pause(3)
        self.assertEqual((self.is_busy_after(3.1), self.load.shortage), (True, None))

    def test_harmless(self):
        """Short turns, late timers, a short burst and a suspended process are no load."""
        self.reactor.turn, self.reactor.lateness = 0.002, 0.02
        self.assertFalse(self.is_busy_after(2))
        self.reactor.turn = 0.02
        self.assertFalse(self.is_busy_after(0.15))
        self.reactor.turn = 0.002
        self.reactor.pause(2)
        self.assertFalse(any(self.is_busy_after(0.1) for _ in range(40)))

    def test_onDemand(self):
        """
        The load meter has no timer before it is first asked, some time after it was last asked, or after it is stopped.
        Measurements give false once it is stopped.
        """
        self.assertEqual(self.clock.getDelayedCalls(), [])
        for self.reactor.turn, seconds in ((0.0, 1.1), (0.005, INTEREST_SECONDS + 1)):
            self.is_busy_after(1)
            self.clock.advance(seconds)
            self.assertEqual(self.clock.getDelayedCalls(), [])
        self.load.ask_servers = lambda datacenter: [Deferred()]
        waiting = self.load.measure("")
        self.load.stop()
        self.assertEqual([self.successResultOf(waiting), self.successResultOf(self.load.measure(""))], [False, False])
        self.assertFalse(self.load.is_busy())
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_servers(self):
        """
        A datacenter is busy if one of its servers says so, even if others fail or are silent. Its servers are asked
        once per C{ASK_SECONDS}, and the local datacenter is not affected.
        """
        asked = []

        def ask(datacenter):
            asked.append(datacenter)
            return [Deferred(), fail(CallLost()), succeed(datacenter == "dc2")]

        self.load.ask_servers = ask
        self.assertTrue(self.is_busy_after(2.5 * ASK_SECONDS, "dc2"))
        self.assertEqual(asked, ["dc2"] * 3)
        self.assertFalse(self.is_busy_after(5))

    def test_silentServer(self):
        """A server that has reported being busy stops counting as busy once it no longer responds."""
        replies = iter([succeed(True)])
        self.load.ask_servers = lambda datacenter: [next(replies, Deferred())]
        self.assertTrue(self.load.is_busy())
        self.assertFalse(self.is_busy_after(ASK_SECONDS + REPLY_SECONDS_MAX + 0.1))

    def test_sharedMeasurement(self):
        """Callers share a measurement, which goes on if one cancels. A silent server does not delay the report."""
        self.reactor.turn, self.load.ask_servers = 0.005, lambda datacenter: [Deferred()]
        cancelled, waiting = self.load.measure(""), self.load.measure("")
        cancelled.addErrback(lambda _: None).cancel()
        self.clock.advance(0.3)
        self.assertIs(self.successResultOf(waiting), True)

    def test_manyDatacenters(self):
        """Invented names of datacenters use a bounded amount of memory and timers."""
        self.load.ask_servers = lambda datacenter: [Deferred()]
        for number in range(3 * DATACENTERS_MAX):
            self.load.is_busy(f"{number}" * 1000)
        self.assertEqual(len(self.clock.getDelayedCalls()), DATACENTERS_MAX + 1)
        self.assertEqual({*map(len, self.load._servers)}, {128})

    def test_report(self):
        """A refusal counts as overload, and names its caller, only while the agent is busy. Each is logged once."""
        for self.reactor.turn, counted, text in ((0.0, 0, "Too many requests wait"), (0.005, 3, "from=10.0.0.1")):
            self.is_busy_after(1.5)
            with capturedLogs() as events:
                for _ in range(3):
                    self.load.report("dns", "pending_queries", "10.0.0.1")
            (line,) = map(formatEvent, events)
            self.assertIn(text, line)
            self.assertEqual(self.metrics.count_of("requests.overload"), counted)
