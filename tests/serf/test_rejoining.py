"""The rule for the joins that nobody has asked for."""

from twisted.trial.unittest import SynchronousTestCase

from tests.serf.large_pool import ADDRESS, LoneNode
from txconsul.serf.members import Member, MemberStates
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import RejoinRefused
from txconsul.serf.rejoining import (
    FOLLOW_REBUILT_SECONDS,
    FOLLOW_SECONDS,
    SILENCE_SECONDS,
    LookedAtPool,
    OwnCluster,
    OwnFederation,
)
from txconsul.serf.server_members import GROUP_MARK


def server(number, id, status=MemberStatus.ALIVE, name="", dc="dc1"):
    tags = {"dc": dc, "role": "consul", "build": "1.21.4" + (GROUP_MARK + id if id else "")}
    return Member(name or f"{id}{number}", bytes([10, 0, 0, number]), 8301, tags, status, b"")


class RuleTestCase(SynchronousTestCase):
    """An agent has known the servers 1 and 2 of the cluster C{blue}."""

    def setUp(self):
        self.rule, self.now = OwnCluster("me"), 0.0
        self.members = MemberStates("me", 1.0)
        for number in (1, 2):
            self.rule.member_changed(server(number, "blue"), self.now)

    def lose(self, *numbers):
        for number in numbers:
            self.rule.member_changed(server(number, "blue", MemberStatus.FAILED), self.now)

    def know(self, member):
        self.members.mark_joined(member)
        self.rule.member_changed(member, self.now)

    def lose_at_address(self, *, has_left, dc="dc1"):
        """Let a server come and go at the address that L{joins} looks at."""
        self.know(server(99, "old", dc=dc))
        self.rule.member_changed(self.members.mark_gone("old99", self.now, has_left=has_left), self.now)

    def joins(self, *servers, stored=()):
        address = server(99, "").address
        pool = LookedAtPool(address, servers, dict.fromkeys(stored, address))
        return not self.rule.refusal(self.members, pool, self.now)

    def wait_for(self, *servers):
        """Look at a pool each second. Return the seconds until it is joined; None if that takes five minutes."""
        for seconds in range(300):
            if self.joins(*servers):
                return seconds
            self.now += 1
        return None


class ClientAgentTests(RuleTestCase):
    def test_remembers(self):
        """A client agent that has lost all servers of its cluster still inspects a pool before it joins it."""
        self.lose(1, 2)
        self.assertTrue(self.rule.looks_first(MemberStates("me", 1.0)))

    def test_clusterWithoutID(self):
        """An agent whose servers have no cluster ID does not inspect a pool before it joins it."""
        rule = OwnCluster("me")
        rule.member_changed(server(1, ""), 0.0)
        self.assertFalse(rule.looks_first(MemberStates("me", 1.0)))

    def test_ownID(self):
        """
        A client agent that has lost its servers at once joins a pool with a server of its own cluster, even beside one
        of another.
        """
        self.lose(1, 2)
        self.assertEqual(self.wait_for(server(8, "green"), server(9, "blue")), 0)

    def test_ownServerLives(self):
        """A client agent does not join another cluster while one of its own servers is alive."""
        self.lose(1)
        self.assertIsNone(self.wait_for(server(1, "green")))

    def test_rebuiltBeforeGossipNoticed(self):
        """
        A client agent at once joins a server with a new cluster ID if it has the name and address of a server that
        still seems alive.
        """
        self.assertEqual(self.wait_for(server(1, "green", name="blue1")), 0)

    def test_formerAddress(self):
        """
        A client agent that has lost its servers joins another cluster at a former server's address after
        C{FOLLOW_REBUILT_SECONDS}.
        """
        self.lose(1, 2)
        self.assertEqual(self.wait_for(server(1, "green")), FOLLOW_REBUILT_SECONDS)

    def test_addressOfOutlivedServer(self):
        """
        Another cluster at the address of a server that failed long before the last one is joined only after the full
        C{FOLLOW_SECONDS}.
        """
        self.lose(1)
        self.now += FOLLOW_SECONDS
        self.lose(2)
        self.assertEqual(self.wait_for(server(1, "green")), FOLLOW_SECONDS)

    def test_elsewhere(self):
        """A client agent that has lost its servers joins another cluster at a new address after C{FOLLOW_SECONDS}."""
        self.lose(1, 2)
        self.assertEqual(self.wait_for(server(9, "green")), FOLLOW_SECONDS)

    def test_silenceDoesNotCount(self):
        """The wait before joining another cluster starts again if that cluster was not seen for C{SILENCE_SECONDS}."""
        self.lose(1, 2)
        self.joins(server(9, "green"))
        self.now += SILENCE_SECONDS
        self.assertEqual(self.wait_for(server(9, "green")), FOLLOW_SECONDS)

    def test_responseOfOwnClusterEndsTheWait(self):
        """
        A client agent forgets the other cluster that it was waiting to join when it finds a server of its own cluster.
        """
        self.lose(1, 2)
        self.joins(server(9, "green"))
        self.joins(server(1, "blue"))
        self.assertEqual(self.rule.other_clusters(self.now), [])

    def test_strangerWithoutID(self):
        """
        A client agent that has lost its servers joins an unknown server without a cluster ID after C{FOLLOW_SECONDS}.
        """
        self.lose(1, 2)
        self.assertEqual(self.wait_for(server(9, "")), FOLLOW_SECONDS)

    def test_strangerWithoutServers(self):
        """A client agent that has lost its servers does not join an unknown pool without servers."""
        self.lose(1, 2)
        self.assertIsNone(self.wait_for())

    def test_formerMemberWithoutID(self):
        """
        A client agent that has lost its servers at once joins a pool without servers at the address of a member that
        had left.
        """
        self.lose_at_address(has_left=True)
        self.lose(1, 2)
        self.assertTrue(self.joins())

    def test_formerAddressWithoutID(self):
        """
        A client agent that has lost its servers at once joins a server without a cluster ID at a former server's
        address.
        """
        self.lose(1, 2)
        self.assertTrue(self.joins(server(1, "")))

    def test_leftMemberWhileOwnServerLives(self):
        """
        While its own servers are alive, a client agent does not join a server without a cluster ID at the address of a
        member that had left.
        """
        self.lose_at_address(has_left=True)
        self.assertIsNone(self.wait_for(server(99, "")))

    def test_takesTheIDThatItFollows(self):
        """
        A client agent that has lost all its servers adopts the cluster ID of the next server that becomes a member.
        """
        self.lose(1, 2)
        self.rule.member_changed(server(9, "green"), self.now)
        self.assertEqual(self.rule.id, "green")

    def test_keepsItsIDInMergedPools(self):
        """
        A client agent keeps its cluster ID while one of its servers is alive, although another cluster's server is a
        member.
        """
        self.rule.member_changed(server(9, "green"), self.now)
        self.lose(1)
        self.assertEqual(self.rule.id, "blue")


class ServerTests(RuleTestCase):
    def setUp(self):
        super().setUp()
        self.rule.member_changed(server(3, "blue", name="me"), self.now)
        self.lose(1, 2)

    def test_ownID(self):
        """A server that has lost its peers at once joins a server with its own cluster ID."""
        self.assertEqual(self.wait_for(server(9, "blue")), 0)

    def test_neverAnotherID(self):
        """
        A server that has lost its peers does not join a server of another cluster, nor an unknown one without a cluster
        ID.
        """
        for other in (server(1, "green"), server(9, "green"), server(9, "")):
            self.assertIsNone(self.wait_for(other), other)

    def test_keepsItsID(self):
        """A server that has lost its peers keeps its cluster ID when another cluster's server becomes a member."""
        self.rule.member_changed(server(9, "green"), self.now)
        self.assertEqual(self.rule.id, "blue")

    def test_failedMemberWithoutID(self):
        """A server joins a server without a cluster ID at the address of a member that had failed."""
        self.lose_at_address(has_left=False)
        self.assertTrue(self.joins(server(99, "")))

    def test_leftMemberWithoutID(self):
        """A server does not join a server without a cluster ID at the address of a member that had left."""
        self.lose_at_address(has_left=True)
        self.assertIsNone(self.wait_for(server(99, "")))

    def test_storedMemberWithoutID(self):
        """A server joins a server without a cluster ID at the address of a stored member."""
        self.assertTrue(self.joins(server(99, ""), stored=["old"]))

    def test_unfinishedJoin(self):
        """A server with an unfinished join takes in an empty server, but none with another ID."""
        self.rule.has_unfinished_join = True
        self.assertEqual([self.joins(server(99, id)) for id in ("", "green")], [True, False])


class FederationTests(RuleTestCase):
    """A server of dc1 has lost dc2. Its configuration names the datacenter C{primary}."""

    def setUp(self):
        super().setUp()
        self.rule = OwnFederation("dc1", ["primary"])
        self.know(server(1, "blue", name="me"))
        self.lose_at_address(has_left=False, dc="dc2")

    def test_names(self):
        """
        A server joins a WAN server of a lost, configured or stored datacenter, but neither one of an unknown datacenter
        nor a stranger with its own datacenter's name.
        """
        for dc, expected in {"dc2": True, "primary": True, "stored": True, "staging": False, "dc1": False}.items():
            for id in ("", "green"):
                self.assertEqual(self.joins(server(99, id, dc=dc), stored=["a.b.stored"]), expected, (dc, id))

    def test_looksWithoutID(self):
        """A server inspects a WAN pool before it joins it, even if it knows no members."""
        self.assertTrue(self.rule.looks_first(MemberStates("me", 1.0)))

    def test_ownCluster(self):
        """A server joins a WAN server of its own datacenter that has its own cluster ID."""
        self.assertTrue(self.joins(server(99, "blue")))

    def test_ownServerWithoutID(self):
        """A server joins a WAN server of its own datacenter without a cluster ID if that server's name is stored."""
        self.assertTrue(self.joins(server(99, "", name="peer.dc1"), stored=["peer.dc1"]))

    def test_strangerFederatedWithKnownName(self):
        """
        A server does not join a WAN server of an unknown datacenter, even if that pool also has a datacenter with a
        known name.
        """
        self.assertFalse(self.joins(server(99, "green", dc="staging"), server(9, "red", dc="dc2")))

    def test_nameOfLivingDatacenter(self):
        """A server does not join another cluster named C{dc2} while a server of the known C{dc2} is alive."""
        self.know(server(5, "old", dc="dc2"))
        self.assertFalse(self.joins(server(99, "green", dc="dc2")))


class EventTests(SynchronousTestCase):
    def test_acceptedPool(self):
        """A pool that may be joined causes no event of a refusal."""
        node = LoneNode().node
        self.assertEqual(node.rejoin_refusal(ADDRESS, [], 0.0), "")
        self.assertNotIn(RejoinRefused, [*map(type, node.take_output())])
