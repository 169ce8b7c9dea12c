"""
The statements of Ongaro's dissertation on membership changes (with Raft 6), leadership transfer, pre-votes, and reads
(with Raft 8).
"""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft.cluster import Cluster
from tests.raft.single import acknowledge, answers, ask, attempt, leader, member, store
from txconsul.errors import NoLeader, RequestRefused, Unavailable
from txconsul.raft.core import RaftCore
from txconsul.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Persist,
    PreVoteReply,
    ReadFailed,
    ReadReady,
    RequestPreVote,
    RequestVote,
    Role,
    Send,
    TimeoutNow,
    TimeoutNowRefusal,
    TransferFailed,
    VoteReply,
)
from txconsul.records.raft.log import Entry, EntryType


class MembershipTests(SynchronousTestCase):
    """Raft 6, in the form of the dissertation's chapter 4."""

    def committed(self, ids: str = "abc") -> RaftCore:
        """Return a leader whose first entry is committed."""
        core = leader(ids=ids)
        for id in ids[1:]:
            acknowledge(core, id, 2)
        core.take_output()
        return core

    def test_latestInTheLogIsUsed(self) -> None:
        """A server always uses the latest configuration in its log, whether it is committed or not. Raft 6"""
        core = self.committed()
        core.add_voter("d", "d:8300", 10.0)
        self.assertEqual(core.members.voters, frozenset("abcd"))
        self.assertTrue(core.members.changing)

    def test_newMajorityDecides(self) -> None:
        """
        The entry that adds a fourth voter is committed only when three of the four voters have it. Raft dissertation
        4.1
        """
        core = self.committed()
        index = core.add_voter("d", "d:8300", 10.0)
        store(core)
        acknowledge(core, "b", index)
        self.assertEqual(core.commit_index, 2, "two of four")
        acknowledge(core, "d", index)
        self.assertEqual(core.commit_index, index)

    def test_oneChangeAtATime(self) -> None:
        """A leader refuses a change of members while the previous change is not committed. Raft dissertation 4.1"""
        core = self.committed()
        core.add_nonvoter("d", "d:8300", 10.0)
        self.assertRaises(Unavailable, core.remove_server, "c", 10.0)

    def test_noChangeBeforeTheFirstCommit(self) -> None:
        """
        A leader refuses a change of members until an entry of its own term is committed. Raft dissertation 4.1
        (corrected 2015)
        """
        core = leader()
        self.assertRaises(Unavailable, core.add_voter, "d", "d:8300", 10.0)
        acknowledge(core, "b", 2)
        core.add_voter("d", "d:8300", 10.0)

    def test_nonVotersDoNotCount(self) -> None:
        """New servers join as non-voting members: they get the log, but count for no majority. Raft 6"""
        core = leader(ids="abc")
        acknowledge(core, "b", 2)
        index = core.add_nonvoter("d", "d:8300", 10.0)
        core._leadership.flush(10.0)
        self.assertIn("d", {output.to for output in core._out if isinstance(output, Send)})
        store(core)
        acknowledge(core, "d", index)
        self.assertEqual(core.commit_index, 2)
        acknowledge(core, "c", index)
        self.assertEqual(core.commit_index, index)

    def test_nonVotersAreNotAskedAndDoNotStand(self) -> None:
        """A non-voter is never a candidate, and is not asked for its vote. Raft dissertation 4.2.1"""
        cluster = Cluster.of("a", "b", "c", "d?")
        cluster.now = 10.0
        for id in "ad":
            cluster[id].wake(10.0)
        self.assertIs(cluster["d"].role, Role.FOLLOWER)
        sent = {output.to for output in cluster["a"].take_output() if isinstance(output, Send)}
        self.assertEqual(sent, {"b", "c"})

    def test_leaderOutsideTheGroupDoesNotCountItself(self) -> None:
        """A leader that is not in the new configuration replicates but does not count itself. Raft 6"""
        core = self.committed()
        index = core.remove_server("a", 10.0)
        store(core)
        acknowledge(core, "b", index)
        self.assertEqual(core.commit_index, 2)

    def test_leaderOutsideTheGroupKeepsItsAddress(self) -> None:
        """A leader that has begun to remove itself still puts its own address into its messages."""
        core = self.committed()
        core.remove_server("a", 10.0)
        self.assertEqual({each.leader for each in answers(core)}, {"a:8300"})

    def test_leaderOutsideTheGroupStepsDown(self) -> None:
        """A leader that removes itself steps down once that is committed, and is no candidate afterwards. Raft 6"""
        core = self.committed()
        index = core.remove_server("a", 10.0)
        store(core)
        for id in "bc":
            acknowledge(core, id, index)
        self.assertEqual((core.commit_index, core.role), (index, Role.FOLLOWER))
        core.wake(99.0)
        self.assertIs(core.role, Role.FOLLOWER)

    def test_demotedLeaderStepsDown(self) -> None:
        """
        A leader that demotes itself becomes a follower once the other voters have confirmed the change. Raft
        dissertation 4.2.2
        """
        core = self.committed()
        index = core.demote("a", 10.0)
        store(core)
        for id in "bc":
            acknowledge(core, id, index)
        self.assertIs(core.role, Role.FOLLOWER)

    def test_removedServersDoNotDisturb(self) -> None:
        """A server with a current leader ignores RequestVote: it neither updates its term nor votes. Raft 6"""
        core = member()
        core.receive(AppendEntries(1), "b", 10.0)
        core.take_output()
        self.assertEqual(ask(core, RequestVote(9, "c", 9, 9), "c", 10.9), VoteReply(1, False))
        self.assertTrue(ask(core, RequestVote(9, "c", 9, 9), "c", 11.0).granted, "after the shortest timeout")

    def test_leaderIsNotDisturbed(self) -> None:
        """A leader refuses a RequestVote of a later term, and keeps its own term. Raft dissertation 4.2.3"""
        core = leader()
        self.assertEqual(ask(core, RequestVote(9, "c", 9, 9), "c"), VoteReply(2, False))

    def test_strangersGetNoVote(self) -> None:
        """
        A candidate that is unknown or a non-voter gets no vote if its log is no longer than that of the asked server.
        hashicorp/raft
        """
        core = member(ids="abc")
        self.assertEqual(ask(core, RequestVote(9, "x", 1, 1), "x"), VoteReply(1, False))
        core = Cluster.of("a", "b", "c", "d?")["a"]
        self.assertFalse(ask(core, RequestVote(9, "d", 1, 1), "d").granted)
        self.assertFalse(ask(core, RequestPreVote(9, 1, 1), "d").granted)

    def test_strangersMayHaveJoined(self) -> None:
        """
        A candidate that is unknown or a non-voter gets a vote if its log is longer, because that log may have made it a
        voter. Raft dissertation 4.1
        """
        self.assertTrue(ask(member(), RequestPreVote(9, 2, 1), "x").granted)
        self.assertTrue(ask(member(), RequestVote(9, "x", 2, 1), "x").granted)
        core = Cluster.of("a", "b", "c", "d?")["a"]
        self.assertTrue(ask(core, RequestVote(9, "d", 2, 1), "d").granted)

    def test_strangersDoNotDisturb(self) -> None:
        """
        An unknown candidate gets no vote while there is a leader, even with a longer log and the flag for a leadership
        transfer. Raft dissertation 4.2.3
        """
        core = member()
        core.receive(AppendEntries(1), "b", 10.0)
        core.take_output()
        self.assertEqual(ask(core, RequestVote(9, "x", 2, 1, True), "x"), VoteReply(1, False))

    def test_impossibleGroupsAreRefused(self) -> None:
        """
        A leader refuses to add a server with an empty ID or an empty or used address, to demote an unknown server, and
        to remove the last voter. hashicorp/raft
        """
        core = self.committed()
        for id, address in (("d", ""), ("", "d:8300"), ("d", "b:8300")):
            self.assertRaises(RequestRefused, core.add_voter, id, address, 10.0)
        self.assertRaises(RequestRefused, core.demote, "x", 10.0)
        alone = leader(ids="a")
        self.assertRaises(RequestRefused, alone.remove_server, "a", 10.0)


class TransferTests(SynchronousTestCase):
    """Raft dissertation 3.10: leadership transfer."""

    def test_broughtUpToDateFirst(self) -> None:
        """The target gets TimeoutNow only when its log matches. Raft dissertation 3.10"""
        core = leader()
        core.transfer_leadership("b", 10.0)
        self.assertNotIn(TimeoutNow(2), answers(core))
        acknowledge(core, "b", 2)
        self.assertIn(TimeoutNow(2), answers(core))

    def test_refusesProposals(self) -> None:
        """
        During a leadership transfer, the leader refuses proposals, changes of members and a second transfer. Raft
        dissertation 3.10
        """
        core = leader()
        core.transfer_leadership("b", 10.0)
        self.assertRaises(NoLeader, core.propose, b"x", 10.0)
        self.assertRaises(NoLeader, core.add_voter, "d", "d:1", 10.0)
        self.assertRaises(NoLeader, core.transfer_leadership, "c", 10.0)

    def test_abortsAfterATimeout(self) -> None:
        """
        If a leadership transfer is not done within an election timeout, the leader accepts proposals again. Raft
        dissertation 3.10
        """
        core = leader()
        core.transfer_leadership("b", 10.0)
        acknowledge(core, "c", 2, 10.9, core._rounds.next - 1)
        for now in (10.3, 10.6, 10.9, 11.0):
            core.wake(now)
            core.take_output()
            acknowledge(core, "c", 2, now, core._rounds.next - 1)
        core.propose(b"x", 11.0)

    def test_standsAtOnce(self) -> None:
        """
        A follower that gets TimeoutNow from its leader at once asks for votes in the next term, with the flag for a
        leadership transfer. Raft dissertation 3.10, 4.2.3
        """
        core = member()
        core.receive(AppendEntries(1), "b", 10.0)
        core.take_output()
        core.receive(TimeoutNow(), "b", 10.0)
        self.assertEqual({(each.term, each.leadership_transfer) for each in answers(core)}, {(2, True)})

    def test_onlyTheLeaderMayAsk(self) -> None:
        """A follower starts no election for a TimeoutNow that is not from its leader, or that has another term."""
        core = member()
        core.receive(AppendEntries(1), "b", 10.0)
        core.receive(TimeoutNow(), "c", 10.0)
        core.receive(TimeoutNow(7), "b", 10.0)
        self.assertIs(core.role, Role.FOLLOWER)

    def test_transferGetsVotesDespiteALeader(self) -> None:
        """
        A server that has a leader still grants a vote that is requested with the flag for a leadership transfer. Raft
        dissertation 4.2.3
        """
        core = member()
        core.receive(AppendEntries(1), "b", 10.0)
        core.take_output()
        self.assertTrue(ask(core, RequestVote(2, "", 1, 1, True), "c").granted)

    def offered(self, to: str | None = None) -> RaftCore:
        """Return a leader that has asked b to take over. Server c is as up to date, and d is behind."""
        core = leader(ids="abcd")
        acknowledge(core, "b", 2)
        acknowledge(core, "c", 2)
        core.transfer_leadership(to, 10.0)
        self.assertEqual(self.asked(core), ["b"])
        return core

    def asked(self, core: RaftCore) -> list[str]:
        """Return the servers that get TimeoutNow."""
        return [one.to for one in core.take_output() if isinstance(one, Send) and type(one.message) is TimeoutNow]

    def test_nextAfterRefusal(self) -> None:
        """When the chosen voter refuses, the next best one is asked at once."""
        core = self.offered()
        core.receive(TimeoutNowRefusal(2), "b", 10.0)
        self.assertEqual(self.asked(core), ["c"])

    def test_nextAfterLostConnection(self) -> None:
        """When the chosen voter cannot be reached, the next best one is asked at once."""
        core = self.offered()
        core.unreachable("b", 10.0)
        self.assertEqual(self.asked(core), ["c"])

    def test_slowSuccessor(self) -> None:
        """Neither silence nor an unrelated refusal makes the leader ask a second voter, which could split the votes."""
        core = self.offered()
        core.receive(TimeoutNowRefusal(1), "b", 10.0)
        core.receive(TimeoutNowRefusal(2), "d", 10.0)
        core.wake(10.9)
        self.assertEqual(self.asked(core), [])

    def test_namedSuccessorRefuses(self) -> None:
        """When the named voter refuses, the transfer fails at once, and proposals are accepted again."""
        core = self.offered("b")
        core.receive(TimeoutNowRefusal(2), "b", 10.0)
        self.assertIn(TransferFailed("b", has_refused=True), core.take_output())
        core.propose(b"x", 10.0)

    def test_unreachableIsNotChosen(self) -> None:
        """A voter whose connection has failed since its last reply is chosen last, even with the longest log."""
        core = leader()
        acknowledge(core, "b", 2)
        core.unreachable("b", 10.0)
        self.assertEqual(core.transfer_leadership(None, 10.0), "c")

    def test_nearestIsChosen(self) -> None:
        """
        A leadership transfer without a target chooses the voter with the longest matching log. A transfer is refused if
        there is no other voter, or if the target is unknown.
        """
        core = leader()
        acknowledge(core, "c", 2)
        self.assertEqual(core.transfer_leadership(None, 10.0), "c")
        alone = leader(ids="a")
        self.assertRaises(RequestRefused, alone.transfer_leadership, None, 10.0)
        self.assertRaises(RequestRefused, leader().transfer_leadership, "x", 10.0)


class PreVoteTests(SynchronousTestCase):
    """Raft dissertation 9.6: preventing disruptions."""

    def test_asksFirst(self) -> None:
        """
        A server whose election timer expires asks for pre-votes for the next term, without changing its own term or
        vote. Raft dissertation 9.6
        """
        core = member(1)
        core.wake(10.0)
        self.assertEqual({(type(each), each.term) for each in answers(core)}, {(RequestPreVote, 2)})
        self.assertEqual((core.term, core.vote), (1, ""))

    def test_changesNothingAtTheAsked(self) -> None:
        """
        A server that grants a pre-vote keeps its term and stores no vote, so it can grant one to a second candidate.
        Raft dissertation 9.6
        """
        core = member(1)
        self.assertEqual(ask(core, RequestPreVote(9, 1, 1), "b"), PreVoteReply(9, True))
        self.assertEqual((core.term, core.vote), (1, ""))
        self.assertTrue(ask(core, RequestPreVote(9, 1, 1), "c").granted)

    def test_sameRulesAsForVotes(self) -> None:
        """A pre-vote is refused if the candidate's log is behind, or if there is a leader. Raft dissertation 9.6"""
        core = member(1, 2)
        self.assertFalse(ask(core, RequestPreVote(9, 5, 1), "b").granted)
        core.receive(AppendEntries(2), "c", 10.0)
        core.take_output()
        self.assertFalse(ask(core, RequestPreVote(9, 9, 9), "b").granted)

    def test_lateAnswersDoNotCount(self) -> None:
        """
        A candidate that is collecting pre-votes ignores a pre-vote for its earlier attempt, and a real vote: its term
        does not change.
        """
        core = member(1)
        core.wake(10.0)
        first = attempt(core)
        core.wake(12.0)
        core.receive(PreVoteReply(2, True, first), "b", 12.0)
        core.receive(VoteReply(2, True, attempt(core)), "c", 12.0)
        self.assertEqual((core.role, core.term), (Role.CANDIDATE, 1))


class ClientTests(SynchronousTestCase):
    """Raft 8: client interaction; dissertation 6.4."""

    def test_noopAtTheStart(self) -> None:
        """Each leader commits a blank no-op entry at the start of its term. Raft 8"""
        core = member()
        core.wake(10.0)
        core.receive(PreVoteReply(2, True, attempt(core)), "b", 10.0)
        core.receive(VoteReply(2, True, attempt(core)), "b", 10.0)
        (persist,) = [output for output in core.take_output() if isinstance(output, Persist)]
        self.assertEqual(persist.entries, (Entry(index=2, term=2, type=int(EntryType.NOOP)),))

    def test_readsWaitForTheFirstCommit(self) -> None:
        """A leader cannot read before an entry of its own term is committed. Raft 8"""
        core = leader()
        ticket = core.read(10.0)
        core.take_output()
        for id in "bc":
            core.receive(AppendEntriesReply(2, True, 1, round=core._rounds.next - 1), id, 10.0)
        self.assertNotIn(ReadReady(ticket, 2), core.take_output())
        acknowledge(core, "b", 2)
        self.assertIn(ReadReady(ticket, 2), core.take_output())

    def test_readsWaitForAMajority(self) -> None:
        """Before answering a read the leader exchanges heartbeats with a majority. Raft 8"""
        core = leader(ids="abcde")
        for id in "bc":
            acknowledge(core, id, 2)
        core.take_output()
        ticket = core.read(10.0)
        sends = [output for output in core.take_output() if isinstance(output, Send)]
        self.assertEqual({send.to for send in sends if send.message.is_heartbeat}, set("bcde"))
        rounds = {send.to: send.message.round for send in sends if send.message.is_heartbeat}
        acknowledge(core, "d", 0, 10.0, rounds["d"])
        self.assertNotIn(ReadReady(ticket, 2), core.take_output())
        acknowledge(core, "e", 0, 10.0, rounds["e"])
        self.assertIn(ReadReady(ticket, 2), core.take_output())

    def test_earlierAnswersDoNotConfirm(self) -> None:
        """A response to a message from before the read does not confirm it. Raft 8"""
        core = leader()
        acknowledge(core, "b", 2)
        core.take_output()
        before = core._rounds.next - 1
        ticket = core.read(10.0)
        core.take_output()
        acknowledge(core, "b", 0, 10.0, before)
        self.assertNotIn(ReadReady(ticket, 2), core.take_output())

    def test_madeUpAnswersDoNotConfirm(self) -> None:
        """A response to a message that was never sent does not confirm a read."""
        core = leader()
        acknowledge(core, "b", 2)
        core.take_output()
        ticket = core.read(10.0)
        acknowledge(core, "b", 0, 10.0, 1 << 60)
        self.assertNotIn(ReadReady(ticket, 2), core.take_output())

    def test_deposedLeaderFailsItsReads(self) -> None:
        """A leader that was deposed does not answer reads. Raft 8"""
        core = leader()
        ticket = core.read(10.0)
        core.receive(AppendEntries(9), "b", 10.0)
        self.assertIn(ReadFailed(ticket), core.take_output())

    def test_nonVotersConfirmNothing(self) -> None:
        """Heartbeats of non-voters do not confirm leadership. Raft 8"""
        cluster = Cluster.of("a", "b", "c", "d?")
        cluster.elect("a")
        cluster.cut("b", "c")
        ticket = cluster["a"].read(cluster.now)
        cluster.run()
        self.assertNotIn(f"a read {ticket} may see 2", cluster.take_lines())

    def test_leaseRunsFromSending(self) -> None:
        """
        A leader's lease of half a second starts when it sent the heartbeat that a majority confirmed, not when the
        reply arrived. Raft dissertation 6.4.1
        """
        core = leader()
        acknowledge(core, "b", 2)
        core.wake(10.2)
        rounds = [output.message.round for output in core.take_output() if isinstance(output, Send)]
        acknowledge(core, "b", 2, 10.6, rounds[0])
        self.assertTrue(core.lease_valid(10.69))
        self.assertFalse(core.lease_valid(10.71))

    def test_noLeaseBeforeTheFirstCommit(self) -> None:
        """A new leader has no lease before an entry of its term is committed. Raft dissertation 6.4"""
        core = leader()
        acknowledge(core, "b", 0, 10.0, core._rounds.next - 1)
        self.assertFalse(core.lease_valid(10.0))

    def test_leaderWithoutMajorityStepsDown(self) -> None:
        """A leader steps down if no majority responds for an election timeout. Raft dissertation 6.2"""
        core = leader()
        acknowledge(core, "b", 2)
        core.take_output()
        core.wake(10.95)
        self.assertIs(core.role, Role.LEADER)
        core.wake(11.1)
        self.assertIs(core.role, Role.FOLLOWER)

    def test_restartedServerKeepsLeases(self) -> None:
        """A restarted server does not vote while an earlier lease may be valid. Raft dissertation 6.4.1"""
        core = Cluster.of("a", "b", "c")["a"]
        self.assertFalse(ask(core, RequestPreVote(2, 9, 9), "b", 0.4).granted)
        self.assertEqual(ask(core, RequestVote(2, "", 9, 9), "b", 0.4), VoteReply(1, False))
        self.assertTrue(ask(core, RequestVote(2, "", 9, 9), "b", 0.5).granted)
