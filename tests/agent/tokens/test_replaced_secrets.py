"""The tokens that an agent drops when the servers issue it another agent token."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.tokens.agent_tokens import AgentTokens

FIRST, SECOND = ({"agent": f"agent {number}", "replication": f"replication {number}"} for number in (1, 2))


class ReplacedSecretsTests(SynchronousTestCase):
    def setUp(self):
        self.file = Path(self.mktemp())

    def start(self, issued, configured=None, **options):
        tokens = AgentTokens(configured, self.file, **options)
        tokens.use_issued(issued)
        return tokens

    def test_whileOff(self):
        """A stored recovery token ends also if the agent starts with its new tokens. Other stored tokens stay."""
        tokens = self.start(FIRST)
        tokens.set("agent_recovery", "recovery")
        tokens.set("default", "default")
        tokens = self.start(SECOND)
        self.assertEqual((tokens.recovery, tokens.default), ("", "default"))

    def test_agentAndDNS(self):
        """The issued tokens take the place of an agent token and a DNS token of the HTTP API, also in the file."""
        tokens, second = self.start(FIRST), SECOND | {"dns": "dns 2"}
        tokens.set("agent", "set")
        tokens.set("dns", "set")
        tokens.use_issued(second)
        for one in tokens, self.start(second):
            self.assertEqual((one.agent, one.dns), ("agent 2", "dns 2"))

    def test_noIssuedDNS(self):
        """A DNS token of the HTTP API stays if the cluster has issued none."""
        tokens = self.start(FIRST)
        tokens.set("dns", "set")
        tokens.use_issued(SECOND | {"dns": ""})
        self.assertEqual(tokens.dns, "set")

    def test_emptyToken(self):
        """The issued tokens take the place of an empty agent token and DNS token without a reload."""
        tokens = self.start(FIRST | {"dns": "dns 1"}, {"agent": "configured"})
        tokens.set("agent", "")
        tokens.set("dns", "")
        self.assertEqual((tokens.agent, tokens.dns), ("agent 1", "dns 1"))

    def test_sameAgentToken(self):
        """A restart, or another replication token alone, drops nothing."""
        self.start(FIRST).set("agent_recovery", "recovery")
        self.assertEqual(self.start(FIRST | {"replication": "other"}).recovery, "recovery")

    def test_setAfterwards(self):
        """A recovery token that is set after the replacement outlasts a restart."""
        tokens = self.start(FIRST)
        tokens.use_issued(SECOND)
        tokens.set("agent_recovery", "recovery")
        self.assertEqual(self.start(SECOND).recovery, "recovery")

    def test_configuredRecovery(self):
        """The recovery token of the configuration stays."""
        tokens = self.start(FIRST, {"agent_recovery": "configured"})
        tokens.use_issued(SECOND)
        self.assertEqual(tokens.recovery, "configured")

    def test_ownReplicationToken(self):
        """Only a secondary drops the replication tokens of the HTTP API and of the configuration."""
        for is_secondary, expected in ((True, "replication 2"), (False, "set")):
            tokens = self.start(FIRST, {"replication": "configured"}, is_secondary=is_secondary)
            tokens.set("replication", "set")
            tokens.use_issued(SECOND)
            self.assertEqual(tokens.replication, expected)
