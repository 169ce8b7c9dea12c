"""Whether a leader hands over when its gossip has lost both followers, in pools of several sizes."""

from types import SimpleNamespace

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from simulation.gossip import GossipWorld
from tests import slow
from txconsul.leader.autopilot import CHECK_SECONDS
from txconsul.leader.gossip_quorum import HAND_OVER_SECONDS, OUTAGE_SECONDS, RECOVERY_SECONDS, GossipQuorum
from txconsul.raft.autopilot import Known, NodeStatus
from txconsul.raft.stats import Stats
from txconsul.records.raft.log import Configuration, Server, Suffrage
from txconsul.swim.messages import MemberState
from txconsul.swim.probing import PingSample, TimedPing

SERVERS = [Known(id, id, id, NodeStatus.ALIVE) for id in "abc"]


class Leader:
    """The surroundings of the leader C{a}, which is the first node of a SWIM pool. Followers report as Consul does."""

    id, term = "a", 1
    configuration = Configuration(servers=tuple(Server(id=id, address=id, suffrage=Suffrage.VOTER) for id in "abc"))

    def __init__(self, members, failed_earlier=0, unknown=0):
        self.world, self.missing = GossipWorld(members, 1), ()
        self.members, self.failed_earlier, self.unknown = members, failed_earlier, unknown
        report = {"is_voter": True, "reported_at": 1e9, "stats": Stats(0.0, 1, 1), "address": ""}
        self.health = SimpleNamespace(
            servers={one.id: SimpleNamespace(id=one.id, known=one, **report) for one in SERVERS}
        )

    def seconds(self):
        return self.world.now

    def missing_in_gossip(self):
        return self.missing

    def servers(self):
        return SERVERS[:1] if self.unknown else SERVERS

    def count_nodes(self):
        return self.members + self.unknown

    def member_counts(self):
        dead = self.world.nodes[0].members.counts[MemberState.DEAD]
        return self.members - dead, dead + self.failed_earlier

    def ping_sample(self):
        samples = []
        self.world.do(0, lambda node: samples.append(node.ping_sample(self.world.now)))
        return samples[0]

    def hands_over(self, site):
        """Lose all but C{site} members, and return whether a handover is due after six seconds."""
        quorum = GossipQuorum(self, self, self, self)
        quorum.check()
        self.missing = ("b", "c")
        for number in range(site, self.members):
            self.world.kill(number)
        for _ in range(4):
            self.world.run(CHECK_SECONDS)
            quorum.check()
        return quorum.take_hand_over() is not None


class HandOverTests(SynchronousTestCase):
    @slow
    def test_alone(self):
        """A leader that reaches nobody hands over, also while it lists nearly all members as alive."""
        self.assertEqual([Leader(members).hands_over(1) for members in (2, 5, 300)], [True] * 3)

    @slow
    def test_minority(self):
        """A leader that reaches less than half hands over."""
        self.assertEqual([Leader(5).hands_over(2), Leader(300).hands_over(30)], [True] * 2)

    @slow
    def test_half(self):
        """A leader that reaches half or more stays."""
        self.assertEqual([Leader(4).hands_over(2), Leader(5).hands_over(3), Leader(300).hands_over(298)], [False] * 3)

    def test_failedEarlier(self):
        """A leader that reaches three of five members stays, although 20 further members had failed earlier."""
        self.assertFalse(Leader(5, failed_earlier=20).hands_over(3))

    def test_unknownSite(self):
        """
        A leader that reaches its three gossip members hands over if the catalog has 20 more nodes that gossip does not
        know.
        """
        self.assertTrue(Leader(3, unknown=20).hands_over(3))


class QuorumTestCase(SynchronousTestCase):
    """A leader whose pings reach nobody."""

    def setUp(self):
        self.leader, self.clock = Leader(1), Clock()
        self.servers = self.leader.health.servers
        self.quorum = GossipQuorum(self.leader, self.leader, self.leader, self.clock)

    def miss(self, ids, seconds):
        """Let the leader's gossip miss these servers for a time."""
        self.leader.missing = tuple(ids)
        self.quorum.check()
        self.clock.advance(seconds)
        self.quorum.check()

    def report(self, id, **stats):
        """Change what a server reports."""
        self.servers[id].stats = self.servers[id].stats._replace(**stats)


class TrustTests(QuorumTestCase):
    def test_withoutQuorum(self):
        """The leader stops trusting its gossip as soon as it misses both other voters."""
        self.miss("bc", 0)
        self.assertFalse(self.quorum.is_trusted())

    def test_missedByFollowers(self):
        """The leader does not trust its gossip if both followers report it as missing in theirs."""
        for id in "bc":
            self.report(id, missing_in_gossip=("a",))
        self.assertFalse(self.quorum.is_trusted())

    def test_missesItself(self):
        """The leader still trusts its gossip if that misses the leader itself and one of the two followers."""
        self.miss("ab", 0)
        self.assertTrue(self.quorum.is_trusted())

    def test_nonvotersDoNotCount(self):
        """
        The leader does not trust its gossip while it misses both other voters, even with two non-voters in the group.
        """
        nonvoters = [Server(id=id, address=id, suffrage=Suffrage.NONVOTER) for id in "de"]
        self.leader.configuration = Configuration(servers=(*Leader.configuration.servers, *nonvoters))
        self.miss("bc", 0)
        self.assertFalse(self.quorum.is_trusted())

    def test_afterShortFault(self):
        """The leader trusts its gossip again at once if the voters were missing for less than C{OUTAGE_SECONDS}."""
        self.miss("bc", OUTAGE_SECONDS - 1)
        self.miss("", 0)
        self.assertTrue(self.quorum.is_trusted())

    def test_afterOutage(self):
        """
        After the voters were missing for C{OUTAGE_SECONDS}, the leader trusts its gossip again only C{RECOVERY_SECONDS}
        after their return.
        """
        self.miss("bc", OUTAGE_SECONDS)
        self.miss("", RECOVERY_SECONDS - 1)
        self.assertFalse(self.quorum.is_trusted())
        self.miss("", 1)
        self.assertTrue(self.quorum.is_trusted())


class ClientTrustTests(QuorumTestCase):
    """The leader's gossip misses both followers, in a pool of ten members."""

    def trusts_after(self, seconds, reached):
        """Let so many other members respond for a time, and return whether gossip is believed about client agents."""
        self.leader.members, self.leader.missing = 10, ("b", "c")
        self.leader.ping_sample = lambda: PingSample(reached, (TimedPing(0.0, 0.1),))
        for _ in range(int(seconds / CHECK_SECONDS)):
            self.clock.advance(CHECK_SECONDS)
            self.quorum.check()
        return self.quorum.is_trusted_about_clients()

    def test_half(self):
        """
        A leader that misses the other voters trusts its gossip about client agents if it reaches half of the pool.
        """
        self.assertTrue(self.trusts_after(8, reached=4))

    def test_lessThanHalf(self):
        """
        A leader that reaches less than half of the pool does not trust its gossip about client agents, even after a
        minute.
        """
        self.assertFalse(self.trusts_after(60, reached=3))

    def test_beforeDecision(self):
        """
        A leader that has missed the other voters for only C{OUTAGE_SECONDS} does not yet trust its gossip about client
        agents.
        """
        self.assertFalse(self.trusts_after(OUTAGE_SECONDS, reached=7))

    def test_losesTheRest(self):
        """
        A leader stops trusting its gossip about client agents within two checks after it no longer reaches any member.
        """
        self.trusts_after(8, reached=7)
        self.assertFalse(self.trusts_after(2 * CHECK_SECONDS, reached=0))

    def test_halfReturnsFirst(self):
        """If half of the pool returns before the voters, the other members get time to return too."""
        self.trusts_after(8, reached=0)
        self.assertFalse(self.trusts_after(RECOVERY_SECONDS - 1, reached=4))
        self.assertTrue(self.trusts_after(CHECK_SECONDS, reached=4))


class SuccessorTests(QuorumTestCase):
    """Of two equal followers, C{b} is chosen."""

    def successor(self, after=OUTAGE_SECONDS):
        """Return the ID of the server to which the leader hands over after this time without gossip, or None."""
        self.miss("bc", after)
        transfer = self.quorum.take_hand_over()
        return transfer and transfer.id

    def test_pauseBetweenAttempts(self):
        """After the leader has chosen a successor, it chooses none again until C{HAND_OVER_SECONDS} have passed."""
        self.assertEqual([*map(self.successor, (OUTAGE_SECONDS, HAND_OVER_SECONDS - 1, 1))], ["b", None, "b"])

    def test_consulComesLast(self):
        """A server that reports on its gossip is preferred."""
        self.report("c", missing_in_gossip=("a",))
        self.assertEqual(self.successor(), "c")

    def test_earlierTerm(self):
        """A follower that reports an earlier Raft term is not chosen as the successor."""
        self.report("b", last_term=0)
        self.assertEqual(self.successor(), "c")

    def test_frozen(self):
        """A follower that reports itself as frozen is not chosen as the successor."""
        self.report("b", is_frozen=True)
        self.assertEqual(self.successor(), "c")

    def test_readReplica(self):
        """A read replica is not chosen as the successor."""
        self.servers["b"].known = self.servers["b"].known._replace(read_replica=True)
        self.assertEqual(self.successor(), "c")

    def test_nonvoter(self):
        """A server without a vote is not chosen as the successor."""
        self.servers["b"].is_voter = False
        self.assertEqual(self.successor(), "c")

    def test_silent(self):
        """A follower whose last report is old is not chosen as the successor."""
        self.servers["b"].reported_at = 0.0
        self.assertEqual(self.successor(), "c")

    def test_gossipFailsEverywhere(self):
        """No successor is chosen if a follower reports that its own gossip also misses both other servers."""
        self.report("b", missing_in_gossip=("a", "c"))
        self.assertIsNone(self.successor())
