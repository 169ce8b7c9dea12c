"""Follows the advice to replace the tokens that a removed server knew."""

import re

from tests import slow
from tests.agent.stored.restarting import RestartingTestCase
from tests.features.doctor.faults import SecuredFaultTestCase
from tests.remedies import follows
from tests.remedies.following import Following
from txconsul.agent.lifecycle.parts import basic
from txconsul.agent.tokens.agent_tokens import token_file
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.remedies import invitations


@slow
@follows(invitations.replace_known_secrets)
class LostServerTests(Following, SecuredFaultTestCase):
    resolve = RestartingTestCase.resolve

    def setUp(self):
        """Remove a server, and replace each token that the advice does not leave out."""
        super().setUp()
        self.start(3)
        self.acknowledge()
        lost = next(one for one in self.cluster.servers if not one.leads)
        self.known = self.do(self.leader, "GET", "acl/tokens")
        lost.kill()
        self.advice = self.command(self.leader, "operator", "remove-agent", lost.name)
        self.cluster.advance(30)
        own = [text.replace("NAME", r"\w+") for text in re.findall(r'"([^"]+)"', self.advice)]
        for token in self.do(self.leader, "GET", "acl/tokens"):
            if token["AccessorID"] != ANONYMOUS and not re.fullmatch("|".join(own), token["Description"]):
                self.token = self.clone(token)  # only the management token is left
                self.delete(token)

    def clone(self, token):
        printed = self.command(self.leader, "acl", "token", "clone", "-accessor-id", token["AccessorID"])
        return re.search(r"SecretID: +(\S+)", printed)[1]

    def delete(self, token):
        self.command(self.leader, "acl", "token", "delete", "-accessor-id", token["AccessorID"])

    def still_valid(self):
        """Return the descriptions of the tokens that the lost server knew and that still exist, without the names."""
        secrets = {token["SecretID"] for token in self.do(self.leader, "GET", "acl/tokens")}
        return {one["Description"].rpartition(" ")[0] for one in self.known if one["SecretID"] in secrets}

    def restart_client(self):
        """Restart the client agent with a file for stored tokens, which an agent in memory lacks."""
        self.patch(basic, "token_file", lambda _, is_persistent: token_file(str(self.folder), is_persistent))
        self.restart(self.client, 30)

    def assertAnswers(self):
        """Assert that the client agent's DNS works after a restart."""
        self.restart_client()
        self.assertEqual(self.resolve(f"{self.leader.name}.node"), [self.leader.address])
        self.assertUnharmed()

    def test_ownTokensKept(self):
        """DNS answers after the advice and a restart. Of the known tokens, only those that it leaves out are valid."""
        self.assertAnswers()
        self.assertEqual(self.still_valid(), {"Agent", "DNS of agent", "Anonymous"})

    def test_dnsTokensReplaced(self):
        """DNS answers after its tokens were replaced as advised, and after a restart."""
        command = re.search(r"txconsul (acl set-agent-token .*) SECRET_ID", self.advice)[1]
        self.restart_client()
        for token in self.do(self.leader, "GET", "acl/tokens"):
            if name := re.fullmatch(r"DNS of agent (\w+)", token["Description"]):
                self.command(self.cluster[name[1]], *command.split(), self.clone(token))
                self.delete(token)
        self.assertAnswers()
        self.assertEqual(self.still_valid(), {"Agent", "Anonymous"})
