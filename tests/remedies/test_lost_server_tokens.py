"""Follows the advice to replace the tokens that a removed server knew."""

import re

from tests import slow
from tests.agent.secure.leak_commands import use_cluster_clock
from tests.agent.stored.restarting import RestartingTestCase
from tests.features.doctor.faults import SecuredFaultTestCase
from tests.remedies import follows
from tests.remedies.following import Following
from txconsul.remedies import invitations, leaks

UNTESTED = {
    leaks.replace_secrets_again: "it is the command of replace_known_secrets",
    leaks.drop_agent_token: "it is one command, whose effect the tests of AgentTokens show",
}


@slow
class LostServerTests(Following, SecuredFaultTestCase):
    resolve = RestartingTestCase.resolve

    def secrets(self):
        return {token["SecretID"] for token in self.do(self.leader, "GET", "acl/tokens")} - {"anonymous"}

    @follows(invitations.replace_known_secrets, leaks.replace_old_tokens)
    def test_noTokenIsLeft(self):
        """After the advice of the removal and then of the doctor, no token that the server knew is left."""
        self.start(3)
        use_cluster_clock(self, self.cluster)
        self.acknowledge()
        self.do(self.leader, "PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]})
        lost, known = next(one for one in self.cluster.servers if not one.leads), self.secrets()
        lost.kill()
        advice, file = self.command(self.leader, "operator", "remove-agent", lost.name), self.folder / "new.token"
        words = re.search(r"txconsul (operator replace-secrets .*)", advice)[1].replace("new.token", str(file))
        self.command(self.leader, *words.split())
        self.token = file.read_text().strip()
        for command in re.findall(r"'txconsul ([^']+)'", self.finding(self.leader, "failing-job")["Action"]):
            self.command(self.leader, *command.split())
        self.cluster.advance(25)
        self.assertEqual(self.secrets() & known, set())
        self.assertNotIn("failing-job", [finding["Problem"] for finding in self.findings(self.leader)])
        self.assertEqual(self.resolve(f"{self.leader.name}.node"), [self.leader.address])
        self.assertUnharmed()
