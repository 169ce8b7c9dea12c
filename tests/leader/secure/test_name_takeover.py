"""Each condition under which a new client agent takes over the name of another."""

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.logger import capturedLogs, formatEvent

from tests.leader.secure.founded import NOW, caller, id_of, invitation, member
from tests.leader.secure.setting_up import SetupTestCase
from txconsul.errors import PermissionDenied
from txconsul.leader.secure.redemption import REMOVAL_SECONDS
from txconsul.leader.secure.removal import AgentRemoval
from txconsul.leader.secure.tokens import secret_of
from txconsul.records.secure.cluster import CLIENT, SERVER
from txconsul.records.secure.setup import SetupRefused, SetupRequest
from txconsul.serf.messages import MemberStatus

SILENCE = 600.0


class TakeoverTests(SetupTestCase):
    """The machine C{old} has the name C{web}, by an invitation that allows a takeover."""

    def setUp(self):
        super().setUp()
        self.writer.removal = self.start(AgentRemoval(self.writer, id_of("s1"), self.identify, lambda _: None, None))
        self.start(self.takeover)
        self.invite("secret")
        self.clock.advance(SILENCE)  # the leader's start must not count as the last report
        self.successResultOf(self.apply("old"))
        self.register("web", id_of("old"))
        self.old = self.state.agent("web")

    def invite(self, secret, **fields):
        self.put(invitation(secret, **{"uses": 9, "expires": 2 * NOW, "take_over_after": SILENCE, **fields}))

    def apply(self, machine="new", **fields):
        usual = SetupRequest(node_name="web", node_id=id_of(machine), role=CLIENT, secret="secret")
        request = replace(usual, **fields)
        return Deferred.fromCoroutine(self.redemption.redeem(request, caller(machine)))

    def finish(self):
        self.clock.pump([0, REMOVAL_SECONDS - 0.1, 0, 0.2])

    def report(self, is_leaving=False):
        self.result(self.takeover.report("web", self.state.agent("web").token_accessor, is_leaving))

    def assertKept(self, cause, is_final, **fields):
        """Assert that a new agent is refused, and that nothing is written."""
        index = self.consensus.last_index
        refusal = self.failureResultOf(self.apply(**fields), SetupRefused).value
        self.assertIn(cause, str(refusal))
        self.assertEqual((refusal.is_final, self.consensus.last_index), (is_final, index))

    def assertTakenOver(self, **fields):
        applying = self.apply(**fields)
        self.finish()
        self.assertEqual(self.successResultOf(applying).credentials.take_over_after, SILENCE)
        self.assertEqual(self.state.agent("web").key, caller("new").key)

    def test_left(self):
        """
        A new agent takes over the name of one that has left. The old agent loses its key, its tokens and its node, and
        this is logged once.
        """
        self.report(is_leaving=True)
        with capturedLogs() as events:
            self.assertTakenOver()
        self.assertEqual(sum("has left, since a new one takes over" in formatEvent(one) for one in events), 1)
        tokens = [secret_of(self.server.store, one) for one in (self.old.token_accessor, self.old.dns_accessor)]
        self.assertEqual((tokens, list(self.server.store.tables.nodes.rows)), (["", ""], []))
        self.assertTrue(self.failureResultOf(self.apply("old"), SetupRefused).value.is_removed)
        self.assertEqual(self.state.used(self.state.invitations["secret"]), 2)

    def test_returned(self):
        """An agent that reports again after its leave keeps its name, and further reports write nothing to the log."""
        self.report(is_leaving=True)
        self.report()
        index = self.consensus.last_index
        self.report()
        self.assertEqual(self.consensus.last_index, index)
        self.assertKept("has been silent for 0s", False)

    def test_silent(self):
        """
        A name can be taken over only when its agent has been silent for the full time since its admission or last
        report, even if gossip says that it has left or failed.
        """
        for status in (MemberStatus.LEFT, MemberStatus.FAILED):
            self.members[:] = [member("web", status, id=id_of("old"))]
            self.clock.advance(SILENCE - 1)
            self.assertKept("silent for 10m0s. To go on now, choose another with -node, or shut", False)
            self.report()
        self.clock.advance(SILENCE)
        self.assertTakenOver()

    def test_aliveInGossip(self):
        """An agent that is alive in gossip keeps its name: it may run a release that sends no reports."""
        self.members.append(member("web", id=id_of("old")))
        self.report(is_leaving=True)
        self.clock.advance(SILENCE)
        self.assertKept("an agent that is alive", False)

    def test_longerTime(self):
        """
        A takeover waits for the longer of the C{take_over_after} times in the old and the new agent's invitations.
        """
        self.invite("short", take_over_after=60.0)
        self.invite("long", take_over_after=2 * SILENCE)
        self.clock.advance(SILENCE - 1)
        self.assertKept("silent for 10m0s", False, secret="short")
        self.clock.advance(1)
        self.assertKept("silent for 20m0s", False, secret="long")
        self.invite("next")
        self.assertTakenOver(secret="next")

    def test_newLeader(self):
        """
        A new leader counts an agent's silence from zero, but lets the name of an agent that has left be taken over at
        once.
        """
        self.clock.advance(SILENCE)
        self.takeover.stopService()
        self.assertKept("has been silent for 0s", False)
        self.takeover.startService()
        self.clock.advance(SILENCE - 1)
        self.assertKept("has been silent for 9m59s", False)
        self.report(is_leaving=True)
        self.takeover.startService()
        self.assertTakenOver()

    def test_offByDefault(self):
        """
        An invitation without C{take_over_after} cannot take the name of an agent that has left. The refusal suggests
        C{remove-agent} and C{-take-over-after}.
        """
        self.report(is_leaving=True)
        self.invite("ordinary", take_over_after=0.0)
        for advice in ("operator remove-agent web", "invite create -take-over-after"):
            self.assertKept(advice, True, secret="ordinary")

    def test_otherKindOfAdmission(self):
        """An agent keeps its name if an ordinary invitation has admitted it."""
        self.invite("ordinary", take_over_after=0.0)
        self.successResultOf(self.apply("a", node_name="a", secret="ordinary"))
        self.successResultOf(self.apply("a", node_name="a"))  # a later invitation changes nothing
        self.clock.advance(SILENCE)
        self.assertKept("It joined without -take-over-after", True, node_name="a")

    def test_onlyClients(self):
        """A server neither loses its name nor takes one, even if its record or its invitation had the field."""
        self.report(is_leaving=True)
        self.admit("s2", SERVER, take_over_after=SILENCE, has_left=True)
        self.invite("server", role=SERVER)
        self.assertKept("in use by another agent", True, node_name="s2")
        self.assertKept("in use by another agent", True, secret="server", role=SERVER)

    def test_otherRefusals(self):
        """No agent is removed for a request that is refused for another reason."""
        self.report(is_leaving=True)
        self.invite("used", used=9)
        self.invite("expired", expires=NOW)
        self.assertKept("is used up", True, secret="used")
        self.assertKept("has expired", True, secret="expired")
        self.assertKept("in use by the agent s1", True, node_id=id_of("s1"))
        self.register("web", id_of("other"))
        self.assertKept("in use by an existing node", True)

    def test_sameNodeID(self):
        """A machine that was installed again may have the same node ID, and another spelling of the name."""
        self.report(is_leaving=True)
        self.assertKept("in use by the agent web", True, node_name="other", node_id=id_of("old"))
        self.assertTakenOver(node_name="WEB", node_id=id_of("old"))

    def test_twoNewAgents(self):
        """Of two agents that want one name, the second waits. It neither removes the first nor takes a use."""
        self.clock.advance(SILENCE)
        first, second = self.apply(), self.apply("second")
        self.finish()
        self.successResultOf(first)
        self.assertFalse(self.failureResultOf(second, SetupRefused).value.is_final)
        self.assertKept("has been silent for 0s", False, machine="second")
        self.assertEqual((list(self.state.removed), self.state.invitations["secret"].used), ([self.old.key], 2))

    def test_beingRemoved(self):
        """
        A request for the name of an agent that is still being removed gets a temporary refusal, even with an ordinary
        invitation.
        """
        self.invite("ordinary", take_over_after=0.0)
        self.writer.removal.stopService()
        self.result(self.writer.removal.remove("web"))
        applying = self.apply(secret="ordinary")
        self.finish()
        self.assertFalse(self.failureResultOf(applying, SetupRefused).value.is_final)

    def test_ownToken(self):
        """Only the agent's own token reports its leave."""
        for name, accessor in (("web", self.old.dns_accessor), ("web", ""), ("unknown", self.old.token_accessor)):
            self.assertFails(PermissionDenied, "only an agent itself", self.takeover.report, name, accessor, True)
        self.assertFalse(self.state.agent("web").has_left)

    def test_forgotten(self):
        """The leader does not keep the times of agents that no longer have a record."""
        for number in range(20):
            self.takeover.hear(replace(self.old, key=str(number)))
        self.assertLessEqual(len(self.takeover._heard), 5)
        self.assertKept("has been silent for 0s", False)
