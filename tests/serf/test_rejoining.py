"""The rule for the joins that nobody has asked for."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.serf.members import Member, MemberStates
from txconsul.serf.messages import MemberStatus
from txconsul.serf.rejoining import FOLLOW_REBUILT_SECONDS, FOLLOW_SECONDS, SILENCE_SECONDS, LookedAtPool, OwnCluster
from txconsul.serf.server_members import GROUP_MARK


def server(number, id, status=MemberStatus.ALIVE, name=""):
    tags = {"role": "consul", "build": "1.21.4" + (GROUP_MARK + id if id else "")}
    return Member(name or f"{id}{number}", bytes([10, 0, 0, number]), 8301, tags, status, b"")


class RuleTestCase(SynchronousTestCase):
    """An agent has known the servers 1 and 2 of the cluster C{blue}."""

    def setUp(self):
        self.rule, self.now = OwnCluster("me"), 0.0
        for number in (1, 2):
            self.rule.member_changed(server(number, "blue"), self.now)

    def lose(self, *numbers):
        for number in numbers:
            self.rule.member_changed(server(number, "blue", MemberStatus.FAILED), self.now)

    def joins(self, *servers, is_former_member=False):
        pool = LookedAtPool((bytes([10, 0, 0, 99]), 8301), servers, is_former_member)
        return not self.rule.refusal(MemberStates("me", 1.0), pool, self.now)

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
        self.assertTrue(self.joins(is_former_member=True))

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
