"""One secret as the recovery token and as another token, which loses its permissions at that agent."""

from pathlib import Path

from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.connected import Connected
from tests.cli.invoking import invoke
from txconsul.acl.recovery_token import warning_about_recovery
from txconsul.agent.tokens.agent_tokens import AgentTokens
from txconsul.testing import MemoryCluster

ROOT = "root"
SAME = "agent_recovery token has the same secret as"


class SharedSecretTests(SynchronousTestCase):
    def test_set(self):
        """The token that is set second gets the warning, and a token with another secret gets none."""
        for first, second in (("dns", "agent_recovery"), ("agent_recovery", "dns")):
            tokens = AgentTokens()
            for name, secret in ((first, "shared"), ("default", "other")):
                tokens.set(name, secret)
                self.assertEqual(tokens.warnings_about(name), [])
            tokens.set(second, "shared")
            self.assertIn(f"{SAME} the dns token", *tokens.warnings_about(second))
            self.assertEqual(tokens.warnings_about("default"), [])

    def test_empty(self):
        """Empty tokens share no secret."""
        tokens = AgentTokens()
        tokens.set("agent_recovery", "")
        self.assertEqual(tokens.warnings_about("agent_recovery"), [])

    def test_emptyInConfiguration(self):
        """Tokens that a configuration leaves empty share no secret."""
        self.assertEqual(warning_about_recovery({"agent_recovery": "", "agent": ""}), "")

    def test_stored(self):
        """A start and a reload log a warning if the configured recovery token has the secret of a stored token."""
        (file := Path(self.mktemp())).write_text('{"agent": "shared"}')
        configured = {"agent_recovery": "shared"}
        with capturedLogs() as events:
            AgentTokens(configured, file).configure(configured)
        self.assertEqual([f"{SAME} the agent token" in event["text"] for event in events], [True, True])

    def test_command(self):
        """C{set-agent-token recovery} warns only if another token has the secret."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT}}
        agent = Connected(self.enterContext(MemoryCluster(configuration={"acl": acl}))["server1"])

        def warnings(line):
            outcome = invoke("acl", *line.split(), agent=agent, environment={"CONSUL_HTTP_TOKEN": ROOT})
            self.assertEqual(outcome.status, 0, outcome.err)
            return outcome.err

        secret = "0d5c1a52-7f0e-4a43-8b1e-6c2f9d3e4a71"
        warnings(f"token create -service-identity=web -secret={secret}")
        self.assertEqual([warnings("set-agent-token recovery spare") for _ in range(2)], ["", ""])
        self.assertIn(f"{SAME} a token of the cluster", warnings(f"set-agent-token recovery {secret}"))
        self.assertIn(f"{SAME} the initial_management token", warnings(f"set-agent-token recovery {ROOT}"))

    def test_validate(self):
        """C{validate} names the other setting, and not the secret."""
        for secret in ("shared", "other"):
            (file := Path(self.mktemp() + ".hcl")).write_text(
                'data_dir = "data" bind_addr = "127.0.0.1"\n'
                f'acl {{ enabled = true tokens {{ agent_recovery = "shared" agent = "{secret}" }} }}'
            )
            outcome = invoke("validate", str(file))
            said = outcome.out.decode() + outcome.err
            self.assertEqual((outcome.status, f"{SAME} the agent token" in said), (0, secret == "shared"))
            self.assertNotIn("shared", said)
