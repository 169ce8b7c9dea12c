"""The record of one destination: its rows, and the time for which they are complete."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.features.calls import destination
from txconsul.features.calls.destination import (
    KEEP_SECONDS,
    STORE_SECONDS,
    CallerKey,
    DestinationRecord,
    RecordEvent,
    RecordState,
    RowCount,
)
from txconsul.features.calls.instances import LOST_SECONDS, InstanceEvent, InstanceReports
from txconsul.records.mesh.calls import WatchedInstance

START = 1_700_000_000


def caller(name, is_allowed=True):
    return CallerKey(name, "", "dc1", is_allowed)


class _RecordCase(SynchronousTestCase):
    def setUp(self):
        self.all_rows = RowCount()
        self.record = DestinationRecord(self.all_rows)
        self.record.handle(RecordEvent.ALL_REPORT, START)
        self.record.to_store(is_whole=True)
        self.instance = self.record.instances["node", "db"] = InstanceReports(START, START)

    def add(self, name, is_allowed=True, at=START):
        self.record.add(caller(name, is_allowed), 1, at, at)


class RowTests(_RecordCase):
    def test_newCallerIsUrgent(self):
        """A new caller must be stored at once, and a known one when its stored time is six hours old."""
        urgent = []
        for seconds in (0, 60, STORE_SECONDS, STORE_SECONDS + 1):
            self.add("web", at=START + seconds)
            urgent.append(self.record.is_urgent)
            if self.record.is_urgent:
                self.record.to_store(is_whole=True)
        self.assertEqual(urgent, [True, False, False, True])

    def test_notAfter(self):
        """A loaded row may have had calls for six more hours, but none since the new leader began."""
        self.add("old", at=START - 10 * STORE_SECONDS)
        self.add("new")
        loaded = DestinationRecord(RowCount())
        loaded.load_rows(self.record.to_store(is_whole=True).rows, took_over=START + 5)
        times = {key.source: row.not_after - row.last for key, row in loaded.rows.items()}
        self.assertEqual(times, {"old": STORE_SECONDS, "new": 5})

    def test_deniedGetHalf(self):
        """Denied callers leave half of the rows to allowed ones, and losing one of them keeps the beginning."""
        self.patch(destination, "ROWS_MAX", 4)
        for name in "abc":
            self.add(name, is_allowed=False)
        self.add("web")
        self.assertEqual([key.source for key in self.record.rows], ["a", "b", "web"])
        self.assertEqual((self.record.since, self.record.full_until), (START, START + LOST_SECONDS))

    def test_full(self):
        """An allowed caller that finds no room ends the record, which cannot begin again at once."""
        self.patch(destination, "ROWS_MAX", 0)
        self.add("web")
        self.record.handle(RecordEvent.ALL_REPORT, START + 1)
        self.assertEqual((self.record.rows, self.record.since), ({}, 0))

    def test_longNames(self):
        """A row with long names counts several times."""
        self.add("x" * 1000)
        self.assertEqual(self.all_rows.all, 11)

    def test_forgotten(self):
        """A caller is forgotten after 100 days, and its room is free again."""
        self.add("old")
        self.add("new", at=START + 86400)
        self.record.forget_old(START + KEEP_SECONDS + 86400)
        self.assertEqual(([key.source for key in self.record.rows], self.all_rows.all), (["new"], 1))


class StateTests(_RecordCase):
    def after(self, *events):
        """Store the record, and return its state, its beginning, and whether it is urgent after some events."""
        self.record.to_store(is_whole=True)
        for event in events:
            self.record.handle(event, START + 5)
        return self.record.state, self.record.since, self.record.is_urgent

    def test_completeWithoutInstances(self):
        """A complete record stays so when its last instance leaves."""
        self.assertEqual(self.after(RecordEvent.HAS_NO_INSTANCE), (RecordState.COMPLETE, START, False))

    def test_end(self):
        """The loss of a call is stored at once. The end of an incomplete record can wait."""
        self.assertEqual(self.after(RecordEvent.CALL_MISSED), (RecordState.INCOMPLETE, 0, True))
        self.assertEqual(self.after(RecordEvent.HAS_NO_INSTANCE), (RecordState.ENDED, START + 5, False))

    def test_nextRun(self):
        """The next run of a job is stored at once if its end was."""
        self.after(RecordEvent.CALL_MISSED, RecordEvent.HAS_NO_INSTANCE)
        self.assertEqual(self.after(RecordEvent.HAS_INSTANCE), (RecordState.INCOMPLETE, 0, True))


class TimeTests(_RecordCase):
    def hear(self, at, seconds, **fields):
        self.record.hear(self.instance, WatchedInstance(seconds=seconds, **fields), START + at)

    def miss(self, at, event=InstanceEvent.HEALTHY):
        self.record.miss(self.instance, event, START + at)

    def assertRecord(self, since, unwatched):
        self.assertEqual((self.record.since, self.record.unwatched), (since, unwatched))

    def test_unbroken(self):
        """A late report costs nothing if the instance has watched all the time."""
        self.hear(3000, seconds=4000)
        self.assertRecord(START, 0)

    def test_restart(self):
        """The time between a report and a new beginning is unwatched."""
        self.hear(100, seconds=30)
        self.assertRecord(START, 70)

    def test_longSilence(self):
        """A healthy instance that is silent for over 15 minutes ends the record."""
        self.miss(LOST_SECONDS)
        self.assertRecord(START, LOST_SECONDS)
        self.miss(LOST_SECONDS + 60)
        self.assertRecord(0, 0)

    def test_mostlySilent(self):
        """A short report between two long silences does not keep the record."""
        self.hear(800, seconds=10)
        self.hear(1600, seconds=10)
        self.assertRecord(0, 0)

    def test_rareRestarts(self):
        """Silences with long watched times between them keep the record, however many they are."""
        for day in range(1, 10):
            self.hear(day * 86400, seconds=86400 - 600)
        self.assertRecord(START, 9 * 600)

    def test_unhealthy(self):
        """The time of an unhealthy instance does not count."""
        self.miss(86400, InstanceEvent.UNHEALTHY)
        self.hear(86400, seconds=0)
        self.assertRecord(START, 0)

    def test_failedAgent(self):
        """The time of a failed agent counts if it has restarted, and not if it was only cut off."""
        self.miss(5000, InstanceEvent.AGENT_FAILED)
        self.hear(5000, seconds=6000)
        self.assertRecord(START, 0)
        self.miss(7000, InstanceEvent.AGENT_FAILED)
        self.hear(7000, seconds=0)
        self.assertRecord(START, 2000)

    def test_lostCall(self):
        """A call that is known to be lost ends the record."""
        self.hear(10, seconds=0, problem="no room", lost=True)
        self.assertRecord(0, 0)

    def test_lastingProblem(self):
        """A problem with a known end lasts until then, although a restarted agent no longer reports it."""
        self.hear(10, seconds=0, problem="draining", problem_seconds=600)
        problems = []
        for at in 300, 610:
            self.hear(at, seconds=0)
            problems.append(self.instance.problem)
        self.assertEqual(problems, ["draining", ""])

    def test_shortLivedInstances(self):
        """The silences of instances that never report add up, also if each lives for only ten minutes."""
        for number in range(2):
            self.assertEqual(self.record.since, START)
            self.instance = self.record.instances["node", f"db{number}"] = InstanceReports(START, START + 600)
            self.miss(600)
            self.record.forget_old(START + 601 + LOST_SECONDS)
        self.assertRecord(0, 0)

    def test_awaited(self):
        """An instance that fails before it reports to a new leader has missed the time since the last one."""
        self.instance.await_report(START)
        self.miss(3600, InstanceEvent.AGENT_FAILED)
        self.assertRecord(0, 0)
