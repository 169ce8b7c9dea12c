"""Consensus: a group with one server, in virtual time and with an in-memory disk."""

import re
from io import BytesIO
from random import Random
from typing import Any

from twisted.internet.defer import succeed
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests import slow
from tests.raft.runner.host import Host, WordMachine
from txconsul.errors import Conflict, Corrupt, DiskFailed, DiskFull, LeadershipLost, NoLeader, Unavailable
from txconsul.raft.messages import Role
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.memory import MemoryStableStore
from txconsul.testing.clock import SimulatedClock


class LoneServerTests(SynchronousTestCase):
    """A group with one server."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.host = Host(self.clock, Network(self.clock, Random(1), lambda line: None), "a")
        self.host.start("a")
        self.clock.advance(0.1)
        self.consensus = self.host.consensus

    def propose(self, *words: bytes) -> list[object]:
        """Return the results of some proposals."""
        results: list[object] = []
        for word in words:
            self.consensus.propose(word).addErrback(lambda failure: failure.value).addCallback(results.append)
        self.clock.advance(0.1)
        return results

    def test_electsItself(self) -> None:
        """The server becomes the leader immediately, and its observers are notified."""
        self.assertTrue(self.consensus.is_leader)
        self.assertEqual(self.host.watcher.roles, [Role.LEADER])
        self.assertEqual(self.host.watcher.leaders, ["a"])
        self.assertEqual((self.consensus.leader_id, self.consensus.leader_address), ("a", "a:8300"))
        self.assertEqual(self.consensus.last_contact(), 0.0)

    def test_answers(self) -> None:
        """The result of each proposal is that of the state machine; an exception is a failure."""
        results = self.propose(b"x", b"no", b"y")
        self.assertEqual([results[0], results[2]], [1, 2])
        self.assertIsInstance(results[1], Conflict)

    def test_oneSyncATurn(self) -> None:
        """All proposals of one turn share one append, one sync and one batch for the state machine."""
        log, batches = self.host.log, len(self.host.machine.batches)
        log.appends.clear()
        syncs = log.syncs
        self.propose(*[b"w"] * 50)
        self.assertEqual((log.appends, log.syncs - syncs), ([50], 1))
        self.assertEqual(len(self.host.machine.batches) - batches, 1)

    def test_arrivalsDuringASyncAreTheNextBatch(self) -> None:
        """Proposals during a sync share the next sync."""
        results: list[object] = []
        self.host.disk.sync_seconds = lambda: 1.0
        for _ in range(5):
            self.consensus.propose(b"w").addCallback(results.append)
            self.clock.advance(0.1)
        self.clock.advance(0.5)
        self.assertEqual(results, [1])
        self.clock.advance(1.0)
        self.assertEqual(results, [1, 2, 3, 4, 5])

    def test_recordIsPassedOn(self) -> None:
        """The leader's state machine gets the proposed record object; after a restart there is none."""
        record = object()
        self.consensus.propose(b"x", record)
        self.clock.advance(0.1)
        self.assertIs(self.host.machine.records[0], record)
        self.host.crash()
        self.host.start()
        self.clock.advance(0.1)
        self.assertEqual((self.host.machine.words, self.host.machine.records), ([b"x"], [None]))

    def test_crashKeepsWhatWasAnswered(self) -> None:
        """A confirmed write survives a crash; one with a pending sync does not."""
        self.propose(b"x")
        waiting = self.consensus.propose(b"y")
        self.host.crash()
        self.failureResultOf(waiting, LeadershipLost)
        self.host.start()
        self.clock.advance(0.1)
        self.assertEqual(self.host.machine.words, [b"x"])

    def test_missingVote(self) -> None:
        """
        If term and vote are missing or outdated, the server does not start, since it could vote twice in one term.
        """
        self.propose(b"x")
        self.host.crash()
        term, _ = self.host.disk.stable
        for stored, words in (((0, ""), "is missing"), ((term - 1, "a"), "is older than the log")):
            self.host.disk.stable = stored
            error = self.failureResultOf(self.host.start(), Corrupt).value
            self.assertIn(words, str(error))
            self.host.crash()

    def test_crashBeforeFirstTerm(self) -> None:
        """The first entry of a group may exist without a term, after a crash between the two writes."""
        clock = SimulatedClock()
        host = Host(clock, Network(clock, Random(1), lambda line: None), "b")
        host.disk.failing = False
        self.patch(MemoryStableStore, "store", lambda store, term, vote: None)
        host.start("b")
        clock.advance(0.0015)
        host.crash()
        self.assertEqual((len(host.disk.log.entries), host.disk.stable), (1, (0, "")))
        host.start()
        clock.advance(0.1)
        self.assertTrue(host.consensus.is_leader)

    def test_fullDisk(self) -> None:
        """
        With a full disk, writes are refused, but the server stays the leader and serves reads; when there is space,
        writes work again.
        """
        self.propose(b"x")
        self.host.disk.full = True
        (error,) = self.propose(b"y")
        self.assertIsInstance(error, DiskFull)
        self.assertTrue(self.consensus.is_leader)
        self.assertIsNone(self.consensus.verify())
        self.clock.advance(10.0)
        self.host.disk.full = False
        self.assertEqual(self.propose(b"z"), [2])
        self.assertEqual(self.host.machine.words, [b"x", b"z"])

    def test_diskFullDuringASync(self) -> None:
        """Entries that were accepted but could not be written are refused, too."""
        waiting = self.consensus.propose(b"y")
        self.clock.advance(0)
        self.host.disk.full = True
        self.clock.advance(0.1)
        self.failureResultOf(waiting, DiskFull)
        self.host.disk.full = False
        self.assertEqual(self.propose(b"z"), [1])

    def test_failedDisk(self) -> None:
        """A failed sync stops the server, and its observers are notified once."""
        self.host.disk.failing = True
        (error,) = self.propose(b"y")
        self.assertIsInstance(error, LeadershipLost)
        self.assertEqual(self.host.watcher.roles, [Role.LEADER, Role.STOPPED])
        (failure,) = self.host.watcher.failures
        self.assertTrue(failure.check(DiskFailed))
        self.assertIsInstance(self.propose(b"z")[0], NoLeader)

    def test_exceptionWhileApplying(self) -> None:
        """An exception of the state machine stops the server before it applies another entry."""
        results = self.propose(b"x", b"boom", b"y")
        self.assertEqual([type(result) for result in results], [LeadershipLost] * 3)
        self.assertEqual(self.host.machine.words, [b"x"])
        self.assertEqual(len(self.host.watcher.failures), 1)
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_readsAreCertain(self) -> None:
        """A lone server serves a consistent read at once, without waiting for a confirmation of its leadership."""
        self.propose(b"x")
        self.assertIsNone(self.consensus.verify())
        self.assertTrue(self.consensus.has_newest_state())

    def test_barrier(self) -> None:
        """A barrier fires when everything before it is applied."""
        waiting = self.consensus.propose(b"x")
        barrier = self.consensus.barrier()
        self.clock.advance(0.1)
        self.assertEqual(self.successResultOf(waiting), 1)
        self.assertEqual(self.successResultOf(barrier), self.consensus.applied_index)

    def test_snapshot(self) -> None:
        """
        A snapshot has the state of its time; the log keeps only the trailing entries; a restart begins with the
        snapshot.
        """
        self.propose(*[b"w%d" % number for number in range(10)])
        one, other = self.consensus.snapshot(), self.consensus.snapshot()
        self.propose(b"later")
        meta = self.successResultOf(one)
        self.assertEqual(self.successResultOf(other), meta)
        self.assertEqual((meta.index, meta.term, meta.configuration_index), (12, 2, 1))
        self.assertEqual(self.host.log.first, 12)
        self.host.crash()
        self.host.start()
        self.clock.advance(0.2)
        self.assertEqual(len(self.host.machine.words), 11)
        self.assertEqual(self.host.machine.records, [None])

    def test_trailingEntries(self) -> None:
        """With eight trailing entries configured, a snapshot deletes all but the last eight entries of the log."""
        self.host.trailing = 8
        self.host.crash()
        self.host.start()
        self.clock.advance(0.2)
        self.consensus = self.host.consensus
        while self.host.log.last < 10:
            self.propose(b"w")
            self.consensus.snapshot()
            self.clock.advance(0.1)
            self.assertEqual(self.host.log.first, max(1, self.host.log.last - 7))

    def test_restoreProgress(self) -> None:
        """During a long restore, the progress is logged every second."""
        clock = self.clock

        class SlowMachine(WordMachine):
            def restore(self, stream):
                for step in range(1, 11):
                    clock.now += 0.4
                    yield step / 10

        self.propose(b"x")
        self.consensus.snapshot()
        self.clock.advance(0.1)
        self.host.crash()
        self.host.release = SlowMachine
        with capturedLogs() as events:
            self.host.start()
            self.clock.advance(10)
        text = "\n".join(map(formatEvent, events))
        progress = re.findall(r"restoring snapshot \S+: (\d+) % after (\S+) s", text)
        self.assertEqual(progress, [("30", "1.2"), ("60", "2.4"), ("90", "3.6")])

    def test_snapshotHoldsWhatWasAnswered(self) -> None:
        """
        A snapshot that is requested while an older one is being written includes all writes that were confirmed by
        then.
        """
        self.propose(*[b"w"] * 9)
        older = self.consensus.snapshot()
        waiting = self.consensus.propose(b"later")
        self.clock.advance(0.003)
        self.assertEqual(self.successResultOf(waiting), 10)
        self.assertNoResult(older)
        newer = [self.consensus.snapshot(), self.consensus.snapshot()]
        self.clock.advance(0.1)
        self.assertEqual(self.successResultOf(older).index, 11)
        self.assertEqual([self.successResultOf(one).index for one in newer], [12, 12])
        self.assertEqual([meta.index for meta, _ in self.host.disk.snapshots], [12, 11])

    def test_snapshotsByThemselves(self) -> None:
        """After enough entries since the last one, a snapshot is written within twice the interval."""
        self.propose(*[b"w"] * 19)
        self.clock.advance(2.1)
        (meta,) = self.host.disk.snapshots[0][:1]
        self.assertEqual(meta.index, 21)
        self.assertEqual(self.consensus.stats()["last_snapshot_index"], "21")

    def test_nothingNewToSnapshot(self) -> None:
        """A second snapshot of an unchanged state returns the first one."""
        self.propose(b"x")
        first = self.consensus.snapshot()
        self.clock.advance(0.1)
        self.assertEqual(self.successResultOf(self.consensus.snapshot()), self.successResultOf(first))

    def test_snapshotOnAFullDisk(self) -> None:
        """A snapshot without enough space fails, leaves no files, and can be retried."""
        self.propose(b"x")
        self.host.disk.full = True
        self.failureResultOf(self.consensus.snapshot(), DiskFull)
        self.host.disk.full = False
        again = self.consensus.snapshot()
        self.clock.advance(0.1)
        self.assertEqual(len(self.host.disk.snapshots), 1)
        self.successResultOf(again)

    def test_restore(self) -> None:
        """
        A restored snapshot replaces the state and leaves a gap in the log; concurrent proposals are applied after it.
        """
        self.propose(b"x")
        last = self.consensus.core.log.last
        restored = self.consensus.restore(lambda: succeed((SnapshotMeta(index=500, size=4), BytesIO(b"p\nq\n"))))
        during = self.consensus.propose(b"y")
        self.clock.advance(0.5)
        self.successResultOf(restored)
        self.assertEqual(self.successResultOf(during), 3)
        self.assertEqual(self.host.machine.words, [b"p", b"q", b"y"])
        self.assertGreater(self.host.log.first, max(last, 500))
        self.host.crash()
        self.host.start()
        self.clock.advance(0.5)
        self.assertEqual(self.host.machine.words, [b"p", b"q", b"y"])

    def test_readsDuringARestore(self) -> None:
        """Reads during a restore return the old state until it is replaced, without waiting for the whole restore."""
        self.propose(b"x")
        restored = self.consensus.restore(lambda: succeed((SnapshotMeta(size=400), BytesIO(b"p\n" * 200))))
        answered = []
        while not restored.called:
            self.clock.advance(0.001)
            answered.append(self.consensus.verify() is None)
            if not restored.called:
                self.assertIn(len(self.host.machine.words), (1, 200))
        self.successResultOf(restored)
        self.assertGreater(len(answered), 20)
        self.assertLessEqual(answered.count(False), 2)

    def test_badArchive(self) -> None:
        """A damaged snapshot changes nothing, and writes continue."""
        self.propose(b"x")
        restored = self.consensus.restore(lambda: succeed((SnapshotMeta(size=4), BytesIO(b"bad\n"))))
        self.clock.advance(0.5)
        self.failureResultOf(restored, Corrupt)
        self.assertEqual(self.propose(b"y"), [2])
        self.assertEqual(self.host.disk.snapshots, [])

    def test_archiveWithoutRoom(self) -> None:
        """A restore that runs out of disk space fails, keeps the old state, and does not block later writes."""
        self.propose(b"x")
        restored = self.consensus.restore(lambda: succeed((SnapshotMeta(size=400000), BytesIO(b"p\n" * 200000))))
        self.clock.advance(0.0015)
        self.host.disk.full = True
        self.clock.advance(0.5)
        self.failureResultOf(restored, DiskFull)
        self.host.disk.full = False
        self.assertEqual(self.host.machine.words, [b"x"])
        self.assertEqual(self.propose(b"y"), [2])

    def test_bootstrapOnAFullDisk(self) -> None:
        """Bootstrap fails if the group cannot be stored."""
        host = Host(self.clock, self.host.network, "b")
        host.disk.full = True
        self.failureResultOf(host.start("b"), DiskFull)

    def test_crashWithinBootstrap(self) -> None:
        """
        If the term cannot be stored during a bootstrap, the start fails, and a second bootstrap after a crash elects
        the server.
        """
        host = Host(self.clock, self.host.network, "b")
        host.disk.full_for_votes = True
        starting = host.start("b")
        self.clock.advance(0.1)
        self.failureResultOf(starting, DiskFull)
        host.disk.full_for_votes = False
        host.crash()
        host.start("b")
        self.clock.advance(0.1)
        self.assertTrue(host.consensus.is_leader)
        self.assertEqual(host.consensus.term, 2)

    @slow
    def test_logWithoutItsBeginning(self) -> None:
        """A gap between the snapshots and the log is an error."""
        self.propose(*[b"w"] * 30)
        self.clock.advance(3.0)
        self.propose(b"w")
        self.host.crash()
        self.host.disk.snapshots.clear()
        self.failureResultOf(self.host.start(), Corrupt)

    def test_stop(self) -> None:
        """A stopped server answers pending calls, and leaves no delayed call."""
        waiting = self.consensus.propose(b"x")
        self.successResultOf(self.consensus.stop())
        self.failureResultOf(waiting, LeadershipLost)
        self.failureResultOf(self.consensus.propose(b"x"), NoLeader)
        self.assertEqual(self.host.watcher.roles, [Role.LEADER, Role.STOPPED])
        self.clock.advance(0.01)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_nobodyToHandOverTo(self) -> None:
        """A leadership transfer needs another voter."""
        self.assertIn("peer", str(self.failureResultOf(self.consensus.transfer_leadership()).value))

    def test_stats(self) -> None:
        """The statistics for `consul info` are texts."""
        stats = self.consensus.stats()
        self.assertEqual((stats["state"], stats["num_peers"], stats["commit_index"]), ("Leader", "0", "2"))
        self.assertEqual({type(value) for value in stats.values()}, {str})

    def test_askedBeforeItStarted(self) -> None:
        """
        A server that is still starting reports no term or leader and refuses writes and snapshots, and then becomes the
        leader.
        """
        self.propose(b"x")
        self.consensus.snapshot()
        self.clock.advance(0.1)
        self.host.crash()
        self.assertNoResult(self.host.start())
        consensus = self.host.consensus
        self.assertEqual((consensus.term, consensus.commit_index, consensus.last_contact()), (0, 0, None))
        self.assertEqual((consensus.leader_id, consensus.stats(), consensus.is_leader), ("", {}, False))
        self.failureResultOf(consensus.propose(b"y"), NoLeader)
        self.failureResultOf(consensus.snapshot(), Unavailable)
        self.assertFalse(consensus.has_newest_state())
        consensus.unreachable("b")
        self.clock.advance(0.1)
        self.assertTrue(consensus.is_leader)

    def test_stoppedWhileItStarts(self) -> None:
        """Stopping a server while it starts ends the start and leaves no delayed call."""
        self.propose(b"x")
        self.consensus.snapshot()
        self.clock.advance(0.1)
        self.host.crash()
        starting = self.host.start()
        self.host.consensus.stop()
        self.clock.advance(0.01)
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.assertIsNot(starting.called, False)
        starting.addErrback(lambda _: None)

    @slow
    def test_longReplayIsTold(self) -> None:
        """A long log is applied in slices, with log messages at its beginning and end."""
        from twisted.logger import globalLogPublisher

        self.host.trailing = 100000
        self.propose(*[b"w"] * 5000)
        self.host.disk.snapshots.clear()
        self.host.crash()
        logged: list[str] = []

        def observe(event: dict[str, Any]) -> None:
            logged.append(str(event.get("log_format")))

        ticks = iter(range(10**9))
        globalLogPublisher.addObserver(observe)
        try:
            self.clock.seconds = lambda: self.clock.now + next(ticks) * 0.003  # type: ignore[method-assign]
            self.host.start()
            for _ in range(5000):
                self.clock.step()
        finally:
            globalLogPublisher.removeObserver(observe)
        self.assertEqual(len(self.host.machine.words), 5000)
        self.assertGreater(len(self.host.machine.batches), 2)
        self.assertIn("applying {left} entries of the log", logged)
        self.assertIn("applied {done} entries of the log in {seconds:.1f} s", logged)
