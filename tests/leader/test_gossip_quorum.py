"""Whether a leader hands over when its gossip has lost both followers, in pools of several sizes."""

from __future__ import annotations

from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from simulation.gossip import GossipWorld
from tests import slow
from txconsul.leader.autopilot import CHECK_SECONDS
from txconsul.leader.gossip_quorum import GossipQuorum
from txconsul.raft.autopilot import Known, NodeStatus
from txconsul.raft.stats import Stats
from txconsul.records.raft.log import Configuration, Server, Suffrage
from txconsul.swim.messages import MemberState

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
        """Members that had failed before do not count."""
        self.assertFalse(Leader(5, failed_earlier=20).hands_over(3))

    def test_unknownSite(self):
        """If gossip does not know the followers, the nodes of the catalog count."""
        self.assertTrue(Leader(3, unknown=20).hands_over(3))
