"""What an agent reports to the leader, and when."""

from random import Random
from unittest.mock import AsyncMock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import NoLeader, PermissionDenied
from txconsul.features.calls import sender, waiting_calls
from txconsul.features.calls.sender import LOSS_SECONDS, UNKNOWN_SECONDS, CallSender
from txconsul.records.mesh.call_constants import CALLS_MAX, URI_CHARACTERS_MAX
from txconsul.records.mesh.calls import CallReceipt, WatchedInstance


class SenderTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.reports, self.reply = Clock(), [], CallReceipt()
        self.sender = CallSender(self.clock, Random(1), self.deliver, denies=True)
        self.sender.startService()
        self.watch = self.sender.watch("db1")
        self.sender.change(self.watch, ("db",))
        self.wait(1)

    async def deliver(self, report):
        if isinstance(self.reply, Exception):
            raise self.reply
        self.reports.append(report)
        return self.reply

    def wait(self, seconds):
        """Let time pass, and return the reports of that time."""
        self.reports = []
        self.clock.pump([1] * int(seconds))
        return self.reports

    def add(self, caller="web", count=1):
        self.sender.add("db1", "token", "db", caller, True, count)

    def flood(self, instance, rows, token="other"):
        """Add some rows of another instance."""
        for number in range(rows):
            self.sender.add(instance, token, "noisy", f"web{number}", True, 1)

    def shrink(self):
        """Give the agent room for 20 rows."""
        self.patch(waiting_calls, "ALL_WAITING_MAX", 20)
        self.patch(waiting_calls, "DROPPED_ROWS", 2)

    def losers(self, seconds=1):
        """Return the instances that the reports of some time name as having lost a call."""
        return {one.instance for report in self.wait(seconds) for one in report.watched if one.lost}

    def test_idle(self):
        """An agent without instances that report has no timer."""
        self.sender.unwatch(self.watch)
        self.assertEqual([report.watched for report in self.wait(200)], [()])
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_steadyCaller(self):
        """A new caller is reported after a second. Later there is one report a minute, and no call counts twice."""
        self.add()
        self.assertEqual(len(self.wait(1)), 1)
        reports = []
        for _ in range(60):
            self.add(count=2)
            reports.append(self.wait(10))
        reports.append(self.wait(60))
        self.assertEqual(sum(call.count for some in reports for report in some for call in report.calls), 120)
        self.assertEqual(sum(map(len, reports[30:60])), 5)

    def test_outage(self):
        """Calls wait for a leader, with their age, and the instance has missed nothing."""
        self.reply = NoLeader()
        self.add()
        self.wait(1000)
        self.reply = CallReceipt()
        report = self.wait(15)[0]
        self.assertGreater(report.calls[0].age, 1000)
        self.assertGreater(report.watched[0].seconds, 1000)

    def test_olderLeader(self):
        """The time of a leader that takes no reports counts as missed, but its calls are kept."""
        self.reply = None
        self.add()
        self.wait(100)
        self.reply = CallReceipt()
        report = self.wait(15)[0]
        self.assertEqual((len(report.calls), report.watched[0].seconds), (1, 15))

    def test_backlog(self):
        """An instance is a gap until all its waiting calls are sent."""
        for number in range(CALLS_MAX + 1):
            self.add(f"web{number}")
        reports = [(len(report.calls), bool(report.watched[0].problem)) for report in self.wait(3)]
        self.assertEqual(reports, [(CALLS_MAX, True), (1, False)])

    def test_noRoom(self):
        """A caller that finds no room is reported as lost, once, and the instance is a gap for ten minutes."""
        self.patch(sender, "WAITING_MAX", 1)
        self.add("web"), self.add("api")
        watched = [report.watched[0] for report in self.wait(LOSS_SECONDS + 60)]
        states = [(one.lost, "no room" in one.problem) for one in (watched[0], watched[-2], watched[-1])]
        self.assertEqual(states, [(True, True), (False, True), (False, False)])

    def test_heaviestLoses(self):
        """In a full agent, the instance with the most rows loses them, although it has ended, and a new caller fits."""
        self.shrink()
        self.flood("small", 5, token="token")
        self.flood("large", 15, token="token")
        self.add()
        self.assertEqual(self.losers(), {"large"})
        self.assertEqual({call.instance for call in self.reports[0].calls}, {"small", "db1"})

    def test_spreadRows(self):
        """A token that spreads its rows over many small instances loses before another token's larger instance."""
        self.shrink()
        for number in range(5):
            self.add(f"web{number}")
        for number in range(30):
            self.flood(f"noisy{number}", 1)
        self.assertNotIn("db1", self.losers())
        self.assertEqual(sum(call.instance == "db1" for call in self.reports[0].calls), 5)

    def test_droppedWhileSending(self):
        """Rows that are dropped while their report is under way leave the others as they are."""
        self.shrink()
        self.patch(self.sender, "_deliver", lambda report: reply)
        reply = Deferred()
        self.flood("large", 20)
        self.wait(1)
        self.add()
        self.sender._deliver = self.deliver
        reply.callback(CallReceipt())
        self.assertEqual([call.instance for report in self.wait(100) for call in report.calls], ["db1"])

    def test_equalShares(self):
        """The backlog of other instances neither delays an instance's call, nor makes it a gap."""
        self.patch(waiting_calls, "CALLS_MAX", 6)
        self.flood("own", 20, token="token")
        for number in range(10):
            self.flood(f"noisy{number}", 1)
        self.add()
        (report,) = self.wait(1)
        self.assertEqual(([call.instance for call in report.calls].count("db1"), len(report.calls)), (1, 6))
        self.assertEqual(report.watched[0].problem, "")

    def test_lossOutlastsInstance(self):
        """The loss of an instance that ends before the next report is still reported, and then nothing is."""
        self.sender.lose("db1", "no room")
        self.sender.unwatch(self.watch)
        self.assertEqual(self.losers(200), {"db1"})
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_lengthOfInterruption(self):
        """A report says for how much longer an instance is interrupted."""
        self.sender.interrupt(self.watch, "draining", 600)
        self.assertEqual(self.wait(1)[0].watched[0].problem_seconds, 599)

    def test_lossOutlastsOutage(self):
        """A loss is reported however long there is no leader."""
        self.reply = NoLeader()
        self.add("x" * (URI_CHARACTERS_MAX + 1))
        self.wait(2 * LOSS_SECONDS)
        self.reply = CallReceipt()
        self.assertTrue(self.wait(15)[0].watched[0].lost)

    def test_unknownInstance(self):
        """The calls of an instance that the catalog lacks are sent again, for ten minutes."""
        self.reply = CallReceipt(unknown=(WatchedInstance(instance="db1", destination="db"),))
        self.add()
        self.assertEqual({len(report.calls) for report in self.wait(UNKNOWN_SECONDS)}, {1})
        self.assertEqual(self.wait(200)[-1].calls, ())

    def test_hotRestart(self):
        """Of two Envoys of one instance, the one that works counts."""
        self.sender.change(self.sender.watch("db1"), ("db",), "no entry yet")
        self.assertEqual([one.problem for one in self.wait(1)[0].watched], [""])

    def test_refusedToken(self):
        """A report that is refused for its token is repeated less often than one that has found no leader."""
        attempts = []
        for error in (NoLeader(), PermissionDenied()):
            self.patch(self.sender, "_deliver", deliver := AsyncMock(side_effect=error))
            self.wait(600)
            attempts.append(deliver.call_count)
        self.assertGreater(attempts[0], 2 * attempts[1])
