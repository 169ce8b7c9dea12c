"""The methods of the core, and the rules for its driver."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.raft import single
from tests.raft.cluster import TIMING, Cluster, configuration, entry, log_of, step_down
from tests.raft.disk import ListLog
from txconsul.errors import Corrupt, DiskFull, NoLeader, RequestRefused, Unavailable
from txconsul.raft.core import RaftCore
from txconsul.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Dropped,
    InstallSnapshot,
    InstallSnapshotReply,
    Persist,
    PersistState,
    ReadReady,
    ResetLog,
    Role,
    Send,
    SendSnapshot,
    Truncate,
)
from txconsul.raft.progress import Mode
from txconsul.raft.window import WINDOW_MAX
from txconsul.records.raft.log import Entry


def lone() -> Cluster:
    """Return a group with one server, which is the leader."""
    cluster = Cluster()
    cluster.add("a")
    cluster["a"].bootstrap(configuration("a"), 0.0)
    cluster.timeout("a")
    return cluster


class BeginningTests(SynchronousTestCase):
    """New and restarted groups."""

    def test_bootstrapIsTheSameEverywhere(self) -> None:
        """
        Two servers that bootstrap with one configuration produce equal output: each stores term 1, and then that
        configuration as entry 1.
        """
        cores = [RaftCore(id, log=ListLog(), now=0.0, rng=Random(1), timing=TIMING) for id in "ab"]
        for core in cores:
            core.bootstrap(configuration("a", "b"), 0.0)
        one, other = (core.take_output() for core in cores)
        self.assertEqual(one, other)
        self.assertEqual(one[:2], [PersistState(1, ""), Persist(log_of(configuration("a", "b"), (1,)))])

    def test_bootstrapOnce(self) -> None:
        """
        Bootstrapping is refused if the server already has a configuration, or if the new configuration has no voter.
        """
        self.assertRaises(RequestRefused, lone()["a"].bootstrap, configuration("a"), 0.0)
        core = RaftCore("a", log=ListLog(), now=0.0, rng=Random(1), timing=TIMING)
        self.assertRaises(RequestRefused, core.bootstrap, configuration("a?"), 0.0)
        self.assertEqual(core.take_output(), [])

    def test_bootstrap_after_election(self) -> None:
        """A server without a log cannot bootstrap if it has voted, or has seen a later term than the first."""
        for term, vote in ((1, "b"), (2, "")):
            core = RaftCore("a", log=ListLog(), now=0.0, rng=Random(1), timing=TIMING, term=term, vote=vote)
            self.assertRaises(RequestRefused, core.bootstrap, configuration("a"), 0.0)

    def test_loneVoterWaitsForNobody(self) -> None:
        """A single voter elects itself when it is first woken, also after a restart."""
        cluster = lone()
        self.assertIs(cluster["a"].role, Role.LEADER)
        cluster.restart("a")
        self.assertEqual(cluster["a"].next_deadline(), cluster.now)
        cluster.timeout("a")
        self.assertEqual((cluster["a"].role, cluster["a"].commit_index), (Role.LEADER, 3))

    def test_newLoneVoterWaits(self) -> None:
        """
        A server that became the only voter by a change elects itself only after the lease time, because the old leader
        may still have a lease.
        """
        members = (*log_of(configuration("a", "b"), (1,)), *log_of(configuration("b"), (1,)))
        stored = (members[0], Entry(index=2, term=1, type=5, data=members[1].data))
        core = RaftCore("b", log=ListLog(stored), now=0.0, rng=Random(1), timing=TIMING, term=1)
        deadline = core.next_deadline()
        assert deadline is not None
        self.assertGreaterEqual(deadline, TIMING.lease)
        core.wake(deadline)
        self.assertIs(core.role, Role.LEADER)

    def test_configurationIsFoundInTheLog(self) -> None:
        """At start, the latest configuration is read from the log, whatever the log's length."""
        stored = (*log_of(configuration("a"), (1,)), *(entry(1, index) for index in range(2, 3000)))
        stored += (Entry(index=3000, term=1, type=5, data=log_of(configuration("a", "b"), (1,))[0].data),)
        core = RaftCore("a", log=ListLog(stored), now=0.0, rng=Random(1), timing=TIMING, term=1)
        self.assertEqual((core.members.latest_index, core.members.voters), (3000, frozenset("ab")))

    def test_unreadableConfigurationStops(self) -> None:
        """A configuration entry that cannot be decoded is an error."""
        stored = ListLog((Entry(index=1, term=1, type=5, data=b"\xc1"),))
        self.assertRaises(Corrupt, RaftCore, "a", log=stored, now=0.0, rng=Random(1), timing=TIMING)

    def test_logBehindTheSnapshotGoes(self) -> None:
        """
        If a crash came between the installation of a snapshot and the reset of the log, the log is reset at start.
        """
        core = RaftCore(
            "a",
            log=ListLog((entry(1, 1), entry(1, 2))),
            now=0.0,
            rng=Random(1),
            timing=TIMING,
            term=2,
            configuration=configuration("a", "b"),
            configuration_index=1,
            snapshot_index=5,
            snapshot_term=2,
        )
        self.assertEqual(core.take_output(), [ResetLog(5, 2)])
        self.assertEqual((core.log.last, core.commit_index, core.members.changing), (5, 5, False))

    def test_waitsToBeAdded(self) -> None:
        """A server without a configuration is never a candidate, and follows any leader."""
        core = RaftCore("d", log=ListLog(), now=0.0, rng=Random(1), timing=TIMING)
        core.wake(99.0)
        self.assertIs(core.role, Role.FOLLOWER)
        core.receive(AppendEntries(3, "a:8300"), "a", 99.0)
        self.assertEqual((core.leader, core.leader_address, core.term), ("a", "a:8300", 3))


class CaughtUpTests(SynchronousTestCase):
    """Whether a restarted server has all committed entries."""

    def test_follower(self) -> None:
        """
        A restarted follower has caught up only when it has committed all that the leader has, including an entry of the
        leader's own term.
        """
        stored = ListLog(log_of(configuration("a", "b", "c"), (1, 2, 2)))
        core = RaftCore("a", log=stored, now=0.0, rng=Random(1), timing=TIMING, term=2)
        core.receive(AppendEntries(2, "b:8300"), "b", 0.0)
        self.assertFalse(core.has_caught_up())
        # An old leader's entry would be enough, but there are two more.
        core.receive(AppendEntries(2, "b:8300", 3, 2, 3, committed=5), "b", 0.0)
        self.assertEqual((core.commit_index, core.has_caught_up()), (3, False))
        # Another leader, which has not committed an entry of its own term yet.
        more = (entry(2, 4), entry(2, 5), entry(3, 6))
        core.receive(AppendEntries(3, "c:8300", 3, 2, 5, more), "c", 0.0)
        stored.append(more)
        core.persisted(6, 3, 0.0)
        self.assertEqual((core.commit_index, core.has_caught_up()), (5, False))
        core.receive(AppendEntries(3, "c:8300", 6, 3, 6), "c", 0.0)
        self.assertEqual((core.commit_index, core.has_caught_up()), (6, True))

    def test_everybody(self) -> None:
        """
        All servers have caught up a second after an election. A follower that restarts has not caught up at first, and
        has two seconds later.
        """
        cluster = Cluster.of("a", "b", "c")
        self.assertFalse(cluster["a"].has_caught_up())
        cluster.elect("a")
        cluster.wait(1.0)
        self.assertEqual([cluster[id].has_caught_up() for id in "abc"], [True] * 3)
        cluster.restart("b")
        self.assertFalse(cluster["b"].has_caught_up())
        cluster.wait(2.0)
        self.assertTrue(cluster["b"].has_caught_up())


class DiskTests(SynchronousTestCase):
    """Durable and refused writes."""

    def test_lateNewsIsIgnored(self) -> None:
        """
        If the disk confirms an entry that a newer leader has replaced meanwhile, the replacement does not count as
        durable until it is confirmed itself.
        """
        cluster = Cluster.of("a", "b", "c")
        core = cluster["a"]
        core.receive(AppendEntries(1, "", 1, 1, 0, (entry(1, 2),)), "b", 0.0)
        core.receive(AppendEntries(2, "", 1, 1, 0, (entry(2, 2),)), "c", 0.0)
        core.persisted(2, 1, 0.0)
        self.assertEqual(core.log.durable, 1)
        core.persisted(2, 2, 0.0)
        self.assertEqual(core.log.durable, 2)

    def test_aloneGivesUpAndGoesOn(self) -> None:
        """A single server drops the entries that its disk refused, stays the leader, and reuses their indexes."""
        cluster = lone()
        machine, core = cluster.machines["a"], cluster["a"]
        machine.disk = "full"
        core.propose(b"x", 0.0)
        machine.drain()
        core.propose(b"y", 0.0)
        machine._unsynced.clear()
        core.persist_failed(2, 0.0)
        self.assertEqual(core.take_output(), [Truncate(2), Dropped(2)])
        self.assertEqual((core.role, core.propose(b"z", 0.0)), (Role.LEADER, 3))

    def test_aloneWithoutAFirstEntry(self) -> None:
        """
        If the disk refuses the first entry of a single server's term, the server has no lease for reads. When the disk
        works again, the server is still the leader, and commits that entry.
        """
        cluster = Cluster()
        machine = cluster.add("a")
        cluster["a"].bootstrap(configuration("a"), 0.0)
        cluster.drain()
        machine.disk = "full"
        cluster.timeout("a")
        machine.sync()
        self.assertFalse(cluster["a"].lease_valid(cluster.now))
        machine.disk = "ok"
        cluster["a"].wake(cluster.now)
        cluster.drain()
        self.assertEqual((cluster["a"].role, cluster["a"].commit_index), (Role.LEADER, 2))

    def test_notAloneWithANonvoter(self) -> None:
        """
        A leader with a non-voter keeps an entry that its full disk refused, because the non-voter may have it. Further
        proposals raise L{DiskFull}.
        """
        cluster = Cluster.of("a", "b?")
        cluster.timeout("a")
        cluster.run()
        cluster.machines["a"].disk = "full"
        cluster["a"].propose(b"x", cluster.now)
        cluster.run()
        cluster.machines["a"].sync()
        cluster.drain()
        self.assertEqual((cluster["a"].role, cluster["a"].log.entries(3, 1, 0)[0].data), (Role.LEADER, b"x"))
        self.assertRaises(DiskFull, cluster["a"].propose, b"y", cluster.now)

    def test_notAloneByTheRefusedChange(self) -> None:
        """
        A leader keeps the entry that removes the only other server, although its full disk refused it, and drops it
        when it steps down. The removed server may have the entry, and would mistake another one with the same index and
        term for it.
        """
        cluster = Cluster.of("a", "b?")
        cluster.timeout("a")
        cluster.run()
        cluster.machines["a"].disk = "full"
        cluster["a"].remove_server("b", cluster.now)
        cluster.run()
        cluster.machines["a"].sync()
        self.assertEqual((cluster["a"].log.last, "b" in cluster["a"].members), (3, False))
        step_down(cluster["a"], cluster.now)
        self.assertEqual((cluster["a"].log.last, "b" in cluster["a"].members), (2, True))

    def test_snapshotBeyondTheRefusedTail(self) -> None:
        """
        If a follower's disk refuses entries that an installed snapshot partly includes, the log is reset to end at the
        snapshot.
        """
        cluster = Cluster.of("a", "b", "c")
        core = cluster["a"]
        core.receive(AppendEntries(1, "", 1, 1, 0, tuple(entry(1, index) for index in (2, 3, 4))), "b", 0.0)
        core.receive(InstallSnapshot(1, "", 3, 1, configuration("a", "b", "c"), 1), "b", 0.0)
        core.snapshot_installed(0.0)
        core.take_output()
        core.persist_failed(1, 0.0)
        self.assertEqual(core.take_output(), [ResetLog(3, 1)])
        self.assertEqual((core.log.last, core.commit_index), (3, 3))

    def test_nothingLost(self) -> None:
        """
        If C{persist_failed} is called while all entries are durable, the leader keeps its log and its role, and has no
        output.
        """
        core = lone()["a"]
        core.persist_failed(2, 0.0)
        core.persist_failed(0, 0.0)
        self.assertEqual((core.take_output(), core.log.last, core.role), ([], 2, Role.LEADER))

    def test_commitWaitsForTheDisk(self) -> None:
        """A follower applies committed entries when they are durable, without another message."""
        core = Cluster.of("a", "b", "c")["a"]
        core.receive(AppendEntries(1, "", 1, 1, 2, (entry(1, 2),)), "b", 0.0)
        self.assertEqual(core.commit_index, 1)
        core.persisted(2, 1, 0.0)
        self.assertEqual(core.commit_index, 2)


class LeadingTests(SynchronousTestCase):
    """The leader's reactions to calls of its driver."""

    def cluster(self) -> Cluster:
        """Return three servers with the leader a."""
        cluster = Cluster.of("a", "b", "c")
        cluster.elect("a")
        return cluster

    def test_readAloneIsAnsweredAtOnce(self) -> None:
        """A single server confirms reads without a round."""
        core = lone()["a"]
        self.assertEqual(core.take_output(), [])
        ticket = core.read(0.0)
        self.assertEqual(core.take_output(), [ReadReady(ticket, 2)])
        self.assertTrue(core.lease_valid(1e9))
        self.assertIsNone(core.next_deadline())

    def test_barrier(self) -> None:
        """C{barrier} appends and stores an entry of the barrier type (4) without data, and returns its index."""
        core = lone()["a"]
        self.assertEqual(core.barrier(0.0), 3)
        (persist,) = core.take_output()
        self.assertEqual(persist, Persist((Entry(index=3, term=2, type=4),)))

    def test_appendsAreBounded(self) -> None:
        """
        A request to a follower has at most 64 entries and 1 MiB of data. A follower with the initial window gets only
        four small requests before it must reply.
        """
        cluster = self.cluster()
        core = cluster["a"]
        for _ in range(200):
            core.propose(b"x" * 1000, cluster.now)
        core._leadership.progress["b"].window.size = WINDOW_MAX  # type: ignore[union-attr]
        sends = [output for output in core.take_output() if isinstance(output, Send)]
        self.assertEqual([len(send.message.entries) for send in sends if send.to == "c"], [4] * 4)
        sends = [send for send in sends if send.to == "b"]
        self.assertEqual([len(send.message.entries) for send in sends], [64, 64, 64, 8])
        for _ in range(9):
            core.propose(b"x" * 400_000, cluster.now)
        core.receive(AppendEntriesReply(2, True, 130, match_index=130, round=sends[-1].message.round), "b", cluster.now)
        sends = [output for output in core.take_output() if isinstance(output, Send) and output.to == "b"]
        self.assertTrue(all(sum(len(e.data) for e in s.message.entries) <= 1 << 20 for s in sends))

    def test_slowSnapshot(self) -> None:
        """
        If the reply to a snapshot is late, the leader sends the follower a request without entries. If the follower
        rejects that, the leader pauses and sends nothing more.
        """
        cluster = self.cluster()
        core, leadership = cluster["a"], cluster["a"]._leadership
        progress = leadership.progress["b"]
        progress.mode, progress.match = Mode.SNAPSHOT, 0
        core.snapshot_sent("b", cluster.now)
        leadership.wake(cluster.now + TIMING.snapshot)
        probe = [output.message for output in core.take_output() if output.to == "b"][-1]
        self.assertEqual((probe.prev_log_entry, probe.entries), (core.log.last, ()))
        core.receive(AppendEntriesReply(2, False, 0, round=probe.round), "b", cluster.now)
        self.assertEqual((core.take_output(), progress.pause_until), ([], cluster.now + TIMING.retry))

    def test_unreachable(self) -> None:
        """
        When a follower is reported unreachable, the leader forgets the requests in flight to it, switches to probing
        its log, and sends it nothing at once. A report about an unknown server raises no error.
        """
        cluster = self.cluster()
        core = cluster["a"]
        core.propose(b"x", cluster.now)
        core.take_output()
        core.unreachable("b", cluster.now)
        progress = core._leadership.progress["b"]  # type: ignore[union-attr]
        self.assertEqual((progress.mode, progress.next, progress.in_flight), (Mode.PROBE, 3, []))
        self.assertFalse([output for output in core.take_output() if output.to == "b"])  # type: ignore[union-attr]
        core.unreachable("nobody", cluster.now)

    def test_followerThatLostWhatItConfirmed(self) -> None:
        """
        If a follower replies that it lacks entries that it had confirmed, the leader keeps its position for that
        follower, and pauses before the next request.
        """
        cluster = self.cluster()
        core = cluster["a"]
        core.unreachable("b", cluster.now)
        core._leadership.wake(cluster.now + TIMING.retry)  # type: ignore[union-attr]
        core.take_output()
        core.receive(AppendEntriesReply(2, False, 0, True, 2, 2), "b", cluster.now)
        self.assertEqual(core.take_output(), [])
        progress = core._leadership.progress["b"]  # type: ignore[union-attr]
        self.assertEqual((progress.next, progress.pause_until), (3, cluster.now + TIMING.retry))

    def test_eachPipelineIsRefusedOnce(self) -> None:
        """
        A follower with a full disk refuses every pending request. The leader probes its log once, and sends no new
        entries for each refusal.
        """
        cluster = self.cluster()
        cluster.cut("c")
        core = cluster["a"]
        for word in (b"x", b"y", b"z"):
            core.propose(word, cluster.now)
            core.take_output()
        progress = core._leadership.progress["c"]  # type: ignore[union-attr]
        match, out = progress.match, [each.round for each in progress.in_flight]
        refusal = AppendEntriesReply(2, False, match, True, match + 2, match + 1, out[1])
        core.receive(refusal, "c", cluster.now)
        (probe,) = core.take_output()
        self.assertEqual((probe.message.prev_log_entry, probe.message.entries), (match, ()))  # type: ignore[union-attr]
        reply = AppendEntriesReply(2, True, match, False, match, match, probe.message.round)  # type: ignore[union-attr]
        core.receive(reply, "c", cluster.now)
        self.assertEqual([type(output) for output in core.take_output()], [Send])
        core.receive(refusal, "c", cluster.now)
        self.assertEqual(core.take_output(), [])

    def test_twiceInVain(self) -> None:
        """
        If a follower rejects entries again after a successful probe of its log, the leader sends it nothing until the
        retry time has passed.
        """
        cluster = self.cluster()
        cluster.cut("c")
        core = cluster["a"]
        core.propose(b"x", cluster.now)
        core.take_output()
        core.propose(b"y", cluster.now)
        core.take_output()
        progress = core._leadership.progress["c"]  # type: ignore[union-attr]
        match = progress.match
        for attempt in (1, 2):
            asked = progress.in_flight[-1].round
            core.receive(AppendEntriesReply(2, False, match, True, match + 2, match + 1, asked), "c", cluster.now)
            if attempt == 1:
                (probe,) = core.take_output()
                reply = AppendEntriesReply(2, True, match, False, match, match, probe.message.round)  # type: ignore[union-attr]
                core.receive(reply, "c", cluster.now)
                core.take_output()
        self.assertEqual(core.take_output(), [])
        self.assertEqual(progress.pause_until, cluster.now + TIMING.retry)
        core.wake(progress.pause_until)
        self.assertEqual([output.to for output in core.take_output() if isinstance(output, Send)].count("c"), 2)

    def snapshot_wanted(self) -> Cluster:
        """The follower c needs a snapshot."""
        cluster = self.cluster()
        cluster.cut("c")
        cluster["a"].propose(b"x", cluster.now)
        cluster.run()
        cluster.machines["a"].compact(3)
        core = cluster["a"]
        asked = core._leadership.progress["c"].in_flight[0].round  # type: ignore[union-attr]
        core.receive(AppendEntriesReply(2, False, 2, True, 3, 3, asked), "c", cluster.now)
        (output,) = core.take_output()
        self.assertEqual((type(output), output.to), (SendSnapshot, "c"))  # type: ignore[union-attr]
        return cluster

    def test_snapshotFailed(self) -> None:
        """
        If a snapshot could not be sent or installed, the leader pauses for half the snapshot timeout, and then probes
        the follower's log again.
        """
        for message in (None, InstallSnapshotReply(2, False, 3)):
            cluster = self.snapshot_wanted()
            core = cluster["a"]
            if message is None:
                core.snapshot_failed("c", cluster.now)
            else:
                core.snapshot_sent("c", cluster.now)
                core.receive(message, "c", cluster.now)
            progress = core._leadership.progress["c"]  # type: ignore[union-attr]
            self.assertEqual(progress.pause_until, cluster.now + TIMING.snapshot / 2)
            core._leadership.wake(progress.pause_until)  # type: ignore[union-attr]
            self.assertIs(progress.mode, Mode.PROBE)

    def test_snapshotUnanswered(self) -> None:
        """The timeout for a follower's reply to a snapshot starts only when the snapshot has been sent completely."""
        cluster = self.snapshot_wanted()
        core = cluster["a"]
        progress = core._leadership.progress["c"]  # type: ignore[union-attr]
        self.assertEqual(progress.pause_until, float("inf"))
        core.snapshot_sent("c", cluster.now)
        self.assertEqual(progress.pause_until, cluster.now + TIMING.snapshot)

    def test_snapshotInstalled(self) -> None:
        """When a follower confirms a snapshot up to index 3, the leader sends it the entry with index 4."""
        cluster = self.snapshot_wanted()
        core = cluster["a"]
        core.propose(b"y", cluster.now)
        core.take_output()
        core.receive(InstallSnapshotReply(2, True, 3), "c", cluster.now)
        sends = [o.message for o in core.take_output() if isinstance(o, Send) and o.to == "c"]
        self.assertEqual([each.index for each in sends[0].entries], [4])

    def test_stepDown(self) -> None:
        """The driver can make a leader step down; for a follower, this has no effect."""
        cluster = self.cluster()
        step_down(cluster["a"], cluster.now)
        step_down(cluster["b"], cluster.now)
        self.assertEqual([cluster[id].role for id in "ab"], [Role.FOLLOWER, Role.FOLLOWER])
        self.assertRaises(NoLeader, cluster["a"].propose, b"x", cluster.now)

    def test_stop(self) -> None:
        """A stopped server ignores messages and the time, has no deadline, and refuses proposals with L{NoLeader}."""
        cluster = self.cluster()
        core = cluster["a"]
        core.stop(cluster.now)
        core.take_output()
        core.receive(AppendEntries(9), "b", cluster.now)
        core.wake(99.0)
        self.assertEqual((core.take_output(), core.next_deadline(), core.role), ([], None, Role.STOPPED))
        self.assertRaises(NoLeader, core.propose, b"x", 99.0)


class RestoreTests(SynchronousTestCase):
    """Replacing the state by a user's snapshot."""

    def test_logGoesOnAfterIt(self) -> None:
        """
        A restored snapshot gets an index above its own and the log's, and the log continues after it with an entry of
        the current term. Proposals and other restores are refused until the restore is done.
        """
        core = lone()["a"]
        self.assertEqual(core.start_restore(70, 0.0), (71, 2))
        self.assertRaises(NoLeader, core.propose, b"x", 0.0)
        self.assertRaises(NoLeader, core.start_restore, 70, 0.0)
        core.restored(0.0)
        reset, _, persist = core.take_output()
        self.assertEqual((reset, persist), (ResetLog(71, 2), Persist((Entry(index=72, term=2, type=1),))))
        self.assertEqual((core.commit_index, core.propose(b"x", 0.0)), (71, 73))

    def test_followersGetIt(self) -> None:
        """After the leader has restored a snapshot, every server has applied its content and then the next proposal."""
        cluster = Cluster.of("a", "b", "c")
        cluster.elect("a")
        index, term = cluster["a"].start_restore(0, cluster.now)
        machine = cluster.machines["a"]
        machine.snapshot = InstallSnapshot(0, "", index, term, configuration("a", "b", "c"), 1)
        machine.applied = cluster.snapshots[index] = [entry(0, each) for each in range(1, index + 1)]
        cluster["a"].restored(cluster.now)
        cluster["a"].propose(b"x", cluster.now)
        cluster.run()
        cluster.wait(0.5)
        for id in "abc":
            self.assertEqual(cluster.machines[id].applied[:index], machine.applied[:index])
            self.assertEqual(cluster.machines[id].applied[-1].data, b"x")

    def test_uncommittedGoes(self) -> None:
        """
        A restore drops a proposal that is still uncommitted, and the disk's late confirmation of that entry changes
        nothing.
        """
        core = lone()["a"]
        core.propose(b"x", 0.0)
        core.start_restore(0, 0.0)
        core.take_output()
        core.restored(0.0)
        self.assertEqual(core.take_output()[:2], [Dropped(2), ResetLog(4, 2)])
        core.persisted(3, 2, 0.0)
        self.assertEqual((core.commit_index, core.log.durable), (4, 4))

    def test_failed(self) -> None:
        """After a failed restore, the leader accepts proposals again, at the next index of its old log."""
        core = lone()["a"]
        core.start_restore(70, 0.0)
        core.restore_failed(0.0)
        self.assertEqual(core.propose(b"x", 0.0), 3)

    def test_notByOthers(self) -> None:
        """
        C{start_restore} raises L{NoLeader} at a follower, and L{Unavailable} at a leader whose change of members is not
        committed yet.
        """
        core = Cluster.of("a", "b")["a"]
        self.assertRaises(NoLeader, core.start_restore, 1, 0.0)
        cluster = Cluster.of("a", "b")
        cluster.elect("a")
        cluster["a"].add_nonvoter("d", "d:1", cluster.now)
        self.assertRaises(Unavailable, cluster["a"].start_restore, 1, cluster.now)


class RespondingTests(SynchronousTestCase):
    """Which followers respond to a leader."""

    def test_newLeader(self) -> None:
        """A new leader regards all followers as responding, since they have had no time to reply yet."""
        self.assertEqual(single.leader().responding(10.0), {"b", "c"})

    def test_later(self) -> None:
        """
        A leader regards a follower as responding only if its last reply is more recent than the heartbeat timeout.
        """
        core = single.leader()
        single.acknowledge(core, "b", core.log.last, 10.0, round=1)
        single.acknowledge(core, "c", core.log.last, 10.0 + TIMING.heartbeat / 2, round=1)
        self.assertEqual(core.responding(10.0 + TIMING.heartbeat * 1.25), {"c"})
