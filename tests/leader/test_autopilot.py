"""Autopilot: the leader checks its servers, promotes new ones to voters, and removes dead ones."""

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.leader.fake_raft import UP_TO_DATE, Raft
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.leader.autopilot import CHECK_SECONDS, Autopilot
from txconsul.leader.gossip_quorum import OUTAGE_SECONDS
from txconsul.leader.guards import OpenAdmission
from txconsul.leader.raft_membership import ACT_SECONDS, RaftMembership
from txconsul.raft.autopilot import ChangeKind, Known, NodeStatus, ServerChange
from txconsul.raft.stats import Stats
from txconsul.records.operator.autopilot import DEFAULT_AUTOPILOT
from txconsul.records.raft.log import Suffrage
from txconsul.serf.members import Member
from txconsul.state.store import Store
from txconsul.swim.probing import PingSample


class Gossip:
    """The gossip pool; C{asked} has the requests without a response."""

    def __init__(self, ids: str) -> None:
        self.known = {id: Known(id, f"node-{id}", f"{id}:8300", NodeStatus.ALIVE, "1.21.4") for id in ids}
        self.answers = dict.fromkeys(ids, UP_TO_DATE)
        self.asked: dict[str, Deferred[Stats]] = {}
        self.forced: list[str] = []

    def servers(self) -> list[Known]:
        """Return all servers."""
        return list(self.known.values())

    def members(self) -> list[Member]:
        """Autopilot does not use this."""
        return []

    def member_counts(self) -> tuple[int, int]:
        """Count the servers as alive."""
        return len(self.servers()), 0

    def ping_sample(self) -> PingSample:
        """No member responds."""
        return PingSample()

    def name_of(self, id: str) -> str:
        """Autopilot does not use this either."""
        return ""

    def stats(self, server: Known) -> Deferred[Stats]:
        """Return the response, if there is one."""
        if server.id in self.answers:
            return succeed(self.answers[server.id])
        question = self.asked[server.id] = Deferred()
        return question

    def force_leave(self, name: str) -> None:
        """Record the call."""
        self.forced.append(name)


class AutopilotTests(SynchronousTestCase):
    """L{Autopilot} on a leader."""

    def make(self, raft: Raft, gossip: Gossip, silence: float = 0.0) -> Autopilot:
        """Return a running Autopilot."""
        self.clock = Clock()
        autopilot = Autopilot(
            Store(),
            raft,  # type: ignore[arg-type]  # as much of a consensus as it uses
            gossip,
            DEFAULT_AUTOPILOT,
            self.clock,
            lambda: pack_time(int((1_000_000 + self.clock.seconds()) * SECOND)),
            silence,
        )
        autopilot.startService()
        self.tending = RaftMembership(autopilot, raft, gossip, self.clock, OpenAdmission())  # type: ignore[arg-type]
        self.tending.startService()
        self.addCleanup(lambda: autopilot.running and autopilot.stopService())
        self.addCleanup(lambda: self.tending.running and self.tending.stopService())
        return autopilot

    def pass_(self, seconds: float) -> None:
        """Advance the time."""
        self.clock.pump([0.5] * int(seconds / 0.5))

    def test_health(self) -> None:
        """The health of every server is known immediately, and available to operators."""
        autopilot = self.make(Raft("abc"), Gossip("abc"))
        reply, state = autopilot.reply(), autopilot.state()
        self.assertEqual(state.optimistic_failure_tolerance, state.failure_tolerance)
        self.assertEqual((reply.healthy, reply.failure_tolerance), (True, 1))
        servers = reply.servers or ()
        self.assertEqual([(one.name, one.serf_status, one.leader, one.voter) for one in servers], [
            ("node-a", 1, True, True), ("node-b", 1, False, True), ("node-c", 1, False, True),
        ])  # fmt: skip
        self.assertEqual([one.status for one in state.servers.values()], ["leader", "voter", "voter"])
        self.assertEqual((state.leader, state.voters), ("a", ("a", "b", "c")))
        self.assertEqual(autopilot.last_index("b"), UP_TO_DATE.last_index)

    def test_stableSince(self) -> None:
        """Servers that have stayed healthy report the wall-clock time of autopilot's start as C{stable_since}."""
        autopilot = self.make(Raft("ab"), Gossip("ab"))
        self.pass_(60)
        since = [unpack_time(one.stable_since) / SECOND for one in autopilot.reply().servers or ()]
        self.assertEqual(since, [1_000_000, 1_000_000])

    def test_silent(self) -> None:
        """
        A server that does not answer autopilot counts as unhealthy and gets no second request. It is healthy again once
        it answers.
        """
        gossip = Gossip("ab")
        del gossip.answers["b"]
        autopilot = self.make(Raft("ab"), gossip)
        self.assertIsNone(autopilot.health)
        self.pass_(CHECK_SECONDS / 2)
        self.assertFalse(autopilot.reply().healthy)
        question = gossip.asked["b"]
        self.pass_(10 * CHECK_SECONDS)
        self.assertIs(gossip.asked["b"], question)
        question.callback(UP_TO_DATE)
        self.pass_(CHECK_SECONDS)
        self.assertTrue(autopilot.reply().healthy)

    def test_quietLeader(self) -> None:
        """
        With one second between heartbeats, a server whose last contact was 1.1 seconds ago is healthy, and one at 1.3
        seconds is not.
        """
        gossip = Gossip("ab")
        autopilot = self.make(Raft("ab"), gossip, silence=1.0)
        for contact, well in ((1.1, True), (1.3, False)):
            gossip.answers["b"] = UP_TO_DATE._replace(last_contact=contact)
            self.pass_(CHECK_SECONDS)
            self.assertIs(autopilot.reply().healthy, well)

    def test_promoted(self) -> None:
        """A healthy server becomes a voter."""
        raft = Raft("a", "b")
        self.make(raft, Gossip("ab"))
        self.pass_(ACT_SECONDS)
        self.assertEqual(raft.servers["b"], Suffrage.VOTER)

    def test_removed(self) -> None:
        """
        Autopilot removes a server that gossip does not know from Raft, and forces a failed one to leave the gossip
        pool.
        """
        raft, gossip = Raft("abcde"), Gossip("abcd")
        gossip.known["d"] = gossip.known["d"]._replace(status=NodeStatus.FAILED)
        self.make(raft, gossip)
        self.pass_(ACT_SECONDS)
        self.assertEqual("".join(raft.servers), "abcd")
        self.assertEqual(gossip.forced, ["node-d"])

    def test_respondsInRaft(self) -> None:
        """A server that responds in Raft stays if it has failed in gossip, but not if it has left."""
        raft, gossip = Raft("abcde"), Gossip("abcde")
        raft.responding = set("bcde")
        gossip.known["d"] = gossip.known["d"]._replace(status=NodeStatus.FAILED)
        gossip.known["e"] = gossip.known["e"]._replace(status=NodeStatus.LEFT)
        self.make(raft, gossip)
        self.pass_(ACT_SECONDS)
        self.assertEqual(gossip.forced, ["node-e"])

    def test_missingInGossip(self) -> None:
        """Suspect, failed and unknown servers are reported as missing."""
        gossip = Gossip("abc")
        gossip.known["b"] = gossip.known["b"]._replace(is_suspect=True)
        gossip.known["c"] = gossip.known["c"]._replace(status=NodeStatus.FAILED)
        self.assertEqual(self.make(Raft("abcd"), gossip).missing_in_gossip(), ("b", "c", "d"))

    def test_noRemovalWithoutGossip(self) -> None:
        """A leader without a quorum in gossip removes no server."""
        self.make(Raft("abc"), Gossip("a"))
        self.assertEqual(self.tending.dead_server_removals(), [])

    def test_handOverAfterChange(self) -> None:
        """A leader without gossip chooses its successor only when the change that is under way has ended."""
        raft, gossip, removal = Raft("abc", "d"), Gossip("abc"), Deferred()
        gossip.answers = dict.fromkeys("bc", UP_TO_DATE._replace(missing_in_gossip=("a",)))
        self.patch(raft, "remove", lambda id: removal)
        self.make(raft, gossip)
        self.tending.carry_out(lambda: [ServerChange(ChangeKind.REMOVE, "d")])
        self.pass_(2 * OUTAGE_SECONDS)
        gossip.answers["b"] = gossip.answers["b"]._replace(is_frozen=True)
        removal.callback(1)
        self.pass_(CHECK_SECONDS)
        self.assertEqual(raft.successors, ["c"])

    def test_changeFails(self) -> None:
        """A failed change ends the round, and is retried in the next one."""
        raft = Raft("a", "bc")
        raft.broken = True
        self.make(raft, Gossip("abc"))
        self.pass_(ACT_SECONDS)
        self.assertEqual(raft.servers["b"], Suffrage.NONVOTER)
        raft.broken = False
        self.pass_(ACT_SECONDS)
        self.assertEqual([raft.servers["b"], raft.servers["c"]], [Suffrage.VOTER] * 2)
        self.successResultOf(self.tending.carry_out(lambda: [ServerChange(ChangeKind.REMOVE, "b")]))
        self.assertNotIn("b", raft.servers)

    def test_stopped(self) -> None:
        """A stopped autopilot leaves no timers and reports no servers."""
        gossip = Gossip("ab")
        del gossip.answers["b"]
        autopilot = self.make(Raft("ab"), gossip)
        self.tending.stopService()
        autopilot.stopService()
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.assertIsNone(autopilot.reply().servers)
        self.assertEqual(autopilot.state().servers, {})
