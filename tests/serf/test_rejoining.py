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
        self.lose(1, 2)
        self.assertTrue(self.rule.looks_first(MemberStates("me", 1.0)))

    def test_clusterWithoutID(self):
        rule = OwnCluster("me")
        rule.member_changed(server(1, ""), 0.0)
        self.assertFalse(rule.looks_first(MemberStates("me", 1.0)))

    def test_ownID(self):
        self.lose(1, 2)
        self.assertEqual(self.wait_for(server(8, "green"), server(9, "blue")), 0)

    def test_ownServerLives(self):
        self.lose(1)
        self.assertIsNone(self.wait_for(server(1, "green")))

    def test_rebuiltBeforeGossipNoticed(self):
        self.assertEqual(self.wait_for(server(1, "green", name="blue1")), 0)

    def test_formerAddress(self):
        self.lose(1, 2)
        self.assertEqual(self.wait_for(server(1, "green")), FOLLOW_REBUILT_SECONDS)

    def test_addressOfOutlivedServer(self):
        self.lose(1)
        self.now += FOLLOW_SECONDS
        self.lose(2)
        self.assertEqual(self.wait_for(server(1, "green")), FOLLOW_SECONDS)

    def test_elsewhere(self):
        self.lose(1, 2)
        self.assertEqual(self.wait_for(server(9, "green")), FOLLOW_SECONDS)

    def test_silenceDoesNotCount(self):
        self.lose(1, 2)
        self.joins(server(9, "green"))
        self.now += SILENCE_SECONDS
        self.assertEqual(self.wait_for(server(9, "green")), FOLLOW_SECONDS)

    def test_responseOfOwnClusterEndsTheWait(self):
        self.lose(1, 2)
        self.joins(server(9, "green"))
        self.joins(server(1, "blue"))
        self.assertEqual(self.rule.other_clusters(self.now), [])

    def test_strangerWithoutID(self):
        self.lose(1, 2)
        self.assertEqual(self.wait_for(server(9, "")), FOLLOW_SECONDS)

    def test_strangerWithoutServers(self):
        self.lose(1, 2)
        self.assertIsNone(self.wait_for())

    def test_formerMemberWithoutID(self):
        self.lose_at_address(has_left=True)
        self.lose(1, 2)
        self.assertTrue(self.joins())

    def test_formerAddressWithoutID(self):
        self.lose(1, 2)
        self.assertTrue(self.joins(server(1, "")))

    def test_leftMemberWhileOwnServerLives(self):
        self.lose_at_address(has_left=True)
        self.assertIsNone(self.wait_for(server(99, "")))

    def test_takesTheIDThatItFollows(self):
        self.lose(1, 2)
        self.rule.member_changed(server(9, "green"), self.now)
        self.assertEqual(self.rule.id, "green")

    def test_keepsItsIDInMergedPools(self):
        self.rule.member_changed(server(9, "green"), self.now)
        self.lose(1)
        self.assertEqual(self.rule.id, "blue")


class ServerTests(RuleTestCase):
    def setUp(self):
        super().setUp()
        self.rule.member_changed(server(3, "blue", name="me"), self.now)
        self.lose(1, 2)

    def test_ownID(self):
        self.assertEqual(self.wait_for(server(9, "blue")), 0)

    def test_neverAnotherID(self):
        for other in (server(1, "green"), server(9, "green"), server(9, "")):
            self.assertIsNone(self.wait_for(other), other)

    def test_keepsItsID(self):
        self.rule.member_changed(server(9, "green"), self.now)
        self.assertEqual(self.rule.id, "blue")

    def test_failedMemberWithoutID(self):
        self.lose_at_address(has_left=False)
        self.assertTrue(self.joins(server(99, "")))

    def test_leftMemberWithoutID(self):
        self.lose_at_address(has_left=True)
        self.assertIsNone(self.wait_for(server(99, "")))

    def test_storedMemberWithoutID(self):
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
        for dc, expected in {"dc2": True, "primary": True, "stored": True, "staging": False, "dc1": False}.items():
            for id in ("", "green"):
                self.assertEqual(self.joins(server(99, id, dc=dc), stored=["a.b.stored"]), expected, (dc, id))

    def test_looksWithoutID(self):
        self.assertTrue(self.rule.looks_first(MemberStates("me", 1.0)))

    def test_ownCluster(self):
        self.assertTrue(self.joins(server(99, "blue")))

    def test_ownServerWithoutID(self):
        self.assertTrue(self.joins(server(99, "", name="peer.dc1"), stored=["peer.dc1"]))

    def test_strangerFederatedWithKnownName(self):
        self.assertFalse(self.joins(server(99, "green", dc="staging"), server(9, "red", dc="dc2")))

    def test_nameOfLivingDatacenter(self):
        self.know(server(5, "old", dc="dc2"))
        self.assertFalse(self.joins(server(99, "green", dc="dc2")))


class EventTests(SynchronousTestCase):
    def test_acceptedPool(self):
        """A pool that may be joined causes no event of a refusal."""
        node = LoneNode().node
        self.assertEqual(node.rejoin_refusal(ADDRESS, [], 0.0), "")
        self.assertNotIn(RejoinRefused, [*map(type, node.take_output())])
