"""What the record of calls writes to the log, and what the next leader makes of it."""

import json
from unittest.mock import Mock

import msgspec
from twisted.internet.defer import Deferred, ensureDeferred, gatherResults, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.features.calls.leading import CallLeader
from tests.features.calls.observing import uri
from txconsul.errors import NoLeader
from txconsul.features.calls import storage
from txconsul.records.command import Command
from txconsul.records.mesh.calls import CallReport, SeenCall
from txconsul.records.operator.autopilot import metadata_request
from txconsul.records.operator.metadata_keys import CALLS_KEYS, NEW_CALLERS_KEYS

CALLERS = ["a", "b", "c", "d"]


class EntryOfRelease17(msgspec.Struct):
    """A destination's entry as 0.17 reads and writes it."""

    since: int = 0
    unwatched: int = 0
    rows: list[tuple[str, str, str, bool, int, int]] = []
    empty_since: int = 0


class LargeRecordTests(SynchronousTestCase):
    """The record of C{db} is complete, and counts as large."""

    def setUp(self):
        self.patch(storage, "NEW_CALLERS_MAX", 2)
        self.leader = CallLeader()
        self.leader.serve("db")
        self.leader.wait(60)
        self.leader.call("db", *CALLERS)
        self.since = self.found()[0]

    def found(self):
        page = self.leader.page(destination="db")
        return page["Destinations"][0].get("Since"), [one["Source"] for one in page["Calls"]]

    def old_view(self):
        return msgspec.json.decode(
            self.leader.store.tables.metadata.rows[CALLS_KEYS + "db"].value, type=EntryOfRelease17
        )

    def write_as_old_leader(self, entry):
        request = metadata_request("upsert", CALLS_KEYS + "db", msgspec.json.encode(entry).decode())
        self.leader.served.term().propose(Command.SYSTEM_METADATA, request)

    def test_newCaller(self):
        """A new caller writes no row of the others."""
        before = len(self.leader.writes())
        self.leader.call("db", "new")
        written = [[row[0] for row in json.loads(one.value)["rows"]] for one in self.leader.writes()[before:]]
        self.assertEqual(written, [["new"]])

    def test_nextLeader(self):
        """Later leaders have the beginning and all callers, also those that each of them has added."""
        for caller in "xyz":
            self.leader.call("db", caller)
            self.leader.elect()
        self.assertEqual(self.found(), (self.since, [*CALLERS, *"xyz"]))

    def test_manyNewCallers(self):
        """Too many new callers go to the first entry, and the second one is deleted."""
        for caller in "xyz":
            self.leader.call("db", caller)
        self.assertNotIn(NEW_CALLERS_KEYS + "db", self.leader.store.tables.metadata.rows)
        self.assertEqual(len(self.old_view().rows), 7)

    def test_failedWrite(self):
        """A caller whose write has failed is stored before the next report is confirmed."""
        self.leader.served.consensus.refused = NoLeader()
        self.assertRaises(NoLeader, self.leader.call, "db", "new")
        self.leader.served.consensus.refused = None
        self.leader.call("db")
        self.leader.elect()
        self.assertIn("new", self.found()[1])

    def test_incompleteForOldLeader(self):
        """A leader of 0.17, which would miss a new caller, finds a record without a beginning."""
        self.leader.call("db", "new")
        self.assertEqual((self.old_view().since, len(self.old_view().rows)), (0, 4))

    def test_olderServer(self):
        """While an older server may become the leader, one entry has all callers and the beginning."""
        self.leader.call("db", "x")
        self.leader.older_servers = ["old.dc1"]
        self.leader.wait(60)
        self.assertEqual((bool(self.old_view().since), len(self.old_view().rows)), (True, 5))
        self.leader.call("db", "y")
        self.assertEqual((bool(self.old_view().since), len(self.old_view().rows)), (True, 6))

    def test_afterOldLeader(self):
        """An entry of 0.17 has the later state. The callers of an earlier second entry still count."""
        self.leader.call("db", "new")
        self.leader.wait(60)
        entry = self.old_view()
        entry.since = self.leader.served.leader.wall() // 10**9
        self.leader.elect(lambda: self.write_as_old_leader(entry))
        self.leader.wait(60)
        since, callers = self.found()
        self.assertEqual((since > self.since, callers), (True, [*CALLERS, "new"]))


class JobTests(SynchronousTestCase):
    def writes_for(self, leader, names):
        """Return the number of the log entries for the records of silent jobs."""
        for name in names:
            leader.register(name)
            leader.wait(2)
            leader.end(name)
            leader.wait(2)
        leader.wait(60)
        return sum(one.key.startswith(CALLS_KEYS + "job") for one in leader.writes())

    def test_nothingReports(self):
        """Where nothing has ever reported, nothing is written, also after a rehearsal."""
        leader = CallLeader()
        leader.page({"DefaultPolicy": "deny"})
        self.writes_for(leader, ["job1", "job2"])
        self.assertEqual(leader.writes(), [])

    def test_otherDatacenters(self):
        """A datacenter in which nothing reports keeps its period once it is asked, since the others need it."""
        leader = CallLeader(datacenters=["dc2"])
        leader.wait(120)
        leader.page(period=100)
        leader.elect()
        self.assertEqual(leader.page(period=100)["Destinations"][0]["Gaps"], [])

    def test_repeatedJob(self):
        """A job that runs again and again is written when it first starts, and when it has stayed away."""
        leader = CallLeader()
        leader.serve("db")
        self.assertEqual(self.writes_for(leader, ["job"] * 10), 2)


@slow
class SlowDiskTests(SynchronousTestCase):
    def test_manyWaiting(self):
        """Hundreds of reports wait for a write that is under way, and share the next one."""
        leader = CallLeader()
        leader.serve("db")
        leader.wait(60)
        disk = Deferred()
        writes = Mock(side_effect=[disk, succeed(True)])
        self.patch(storage, "_write", writes)
        seen = [SeenCall(instance="db", destination="db", caller_uri=uri(f"c{n}"), allowed=True) for n in range(500)]
        reports = [ensureDeferred(leader.record.take(CallReport(node="db", calls=(call,)))) for call in seen]
        self.assertNoResult(reports[-1])
        disk.callback(True)
        leader.served.clock.advance(0)
        self.successResultOf(gatherResults(reports))
        self.assertEqual(writes.call_count, 2)
