"""What an agent reports to the leader, and when."""

from random import Random
from unittest.mock import AsyncMock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import NoLeader, PermissionDenied
from txconsul.features.calls import sender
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
        self.sender.add("db1", "db", caller, True, count)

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
