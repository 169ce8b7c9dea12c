"""The policies and tokens that a secured cluster creates for itself."""

import re
import shlex
from pathlib import Path

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.secure.operated import OperatedTestCase, secured
from tests.agent.stored.restarting import RestartingTestCase
from tests.cli.invoking import invoke
from txconsul.records.acl.objects import ACLPolicyBatchDeleteRequest
from txconsul.records.command import Command
from txconsul.records.secure.cluster import DNS_POLICY_ID, REPLICATION_POLICY_ID
from txconsul.testing import MemoryCluster

MANUAL = Path(__file__).parents[3] / "docs/upgrading-older.md"


@slow
class OwnObjectsTests(OperatedTestCase):
    resolve = RestartingTestCase.resolve

    def setUp(self):
        self.client = self.start(1, 0)["server1"]
        self.ask(self.client, "PUT", "/v1/catalog/register", {"Node": "n", "Address": "10.9.9.9"})

    def acl(self, *words):
        return invoke("acl", *words, agent=Connected(self.client), environment={"CONSUL_HTTP_TOKEN": self.token})

    def accessor(self, secret):
        return self.ask(self.client, "GET", "/v1/acl/token/self", token=secret).json()["AccessorID"]

    def lose_policy(self, id):
        """Delete a policy, as an earlier release could."""
        term = self.client.agent.server.context.term
        self.cluster.result(term.propose(Command.ACL_POLICY_DELETE, ACLPolicyBatchDeleteRequest(policy_ids=(id,))))
        self.cluster.advance(1)

    def has_dns(self):
        return self.resolve("n.node") == ["10.9.9.9"]

    def follow_manual(self, beginning, **values):
        """Run the manual's command that begins with these words."""
        line = re.search(rf"txconsul acl ({beginning}[^`]+)", MANUAL.read_text())[1].replace("\\\n", "")
        outcome = self.acl(*[values.get(word, word) for word in shlex.split(line)])
        self.assertEqual(outcome.status, 0, outcome)

    def test_policies(self):
        """Deleting either policy is refused with its purpose, also under another name."""
        for id, purpose in ((DNS_POLICY_ID, "for DNS"), (REPLICATION_POLICY_ID, "other datacenters copy")):
            self.assertEqual(self.acl("policy", "update", "-id", id, "-name", f"renamed{id[-1]}").status, 0)
            self.assertIn(purpose, self.acl("policy", "delete", "-id", id).err)
            self.assertEqual(self.acl("policy", "read", "-id", id).status, 0)

    def test_namesake(self):
        """Another policy with the name of the one for DNS gets its own ID, and can be deleted."""
        self.acl("policy", "update", "-id", DNS_POLICY_ID, "-name", "renamed")
        self.acl("policy", "create", "-name", "txconsul-dns", "-rules", 'acl = "read"')
        self.assertEqual(self.acl("policy", "delete", "-name", "txconsul-dns").status, 0)
        self.assertTrue(self.has_dns())

    def test_openCluster(self):
        """A cluster that is not secured can delete the policies that a secured one's snapshot has brought."""
        archive = self.ask(self.client, "GET", "/v1/snapshot").body
        with MemoryCluster(configuration={"acl": {"enabled": True, "default_policy": "allow"}}) as other:
            server = other["server1"]
            self.token, secured_token = server.ask("PUT", "/v1/acl/bootstrap").json()["SecretID"], self.token
            self.assertEqual(self.ask(server, "PUT", "/v1/snapshot", archive).status, 200)
            deleted = self.ask(server, "DELETE", f"/v1/acl/policy/{DNS_POLICY_ID}", token=secured_token)
            self.assertEqual(deleted.status, 200, deleted.text)

    def test_agentToken(self):
        """Deleting an agent's own token is refused in any letter case, and the error names C{remove-agent}."""
        accessor = self.accessor(secured(self.client).credentials.agent_token)
        for spelling in (accessor, accessor.upper()):
            refused = self.ask(self.client, "DELETE", f"/v1/acl/token/{spelling}")
            self.assertRegex(refused.text, "own token.*txconsul operator remove-agent server1")
        self.assertEqual(self.acl("token", "read", "-accessor-id", accessor).status, 0)

    def test_otherTokens(self):
        """An agent's DNS token and a clone of its own token can be deleted."""
        credentials = secured(self.client).credentials
        clone = self.ask(self.client, "PUT", f"/v1/acl/token/{self.accessor(credentials.agent_token)}/clone", {}).json()
        for accessor in (clone["AccessorID"], self.accessor(credentials.dns_token)):
            self.assertEqual(self.acl("token", "delete", "-accessor-id", accessor).status, 0)

    def test_lostReplicationPolicy(self):
        """The leader recreates the policy for replication, with a token that has it."""
        self.lose_policy(REPLICATION_POLICY_ID)
        token = self.ask(self.client, "GET", "/v1/acl/token/self", token=self.state().cluster.replication_token).json()
        self.assertEqual([link["Name"] for link in token["Policies"]], ["txconsul-replication"])

    def recreate_replication_policy(self):
        """Give the replication token a narrower policy of that name with another ID, and return the token's secret."""
        self.acl("policy", "update", "-id", REPLICATION_POLICY_ID, "-name", "renamed")
        self.acl("policy", "create", "-name", "txconsul-replication", "-rules", 'acl = "write"')
        secret = self.state().cluster.replication_token
        self.acl(
            "token", "update", "-accessor-id", self.accessor(secret), "-append-policy-name", "txconsul-replication"
        )
        self.lose_policy(REPLICATION_POLICY_ID)
        return secret

    def test_replicationPolicyByHand(self):
        """A replication token stays if it has another policy of that name, as after a repair in an earlier release."""
        secret = self.recreate_replication_policy()
        self.assertEqual(self.state().cluster.replication_token, secret)

    def test_replacementKeepsPolicyByHand(self):
        """The next replication token gets that policy too, and not the wider default."""
        self.acl("token", "delete", "-accessor-id", self.accessor(self.recreate_replication_policy()))
        self.cluster.advance(1)
        token = self.ask(self.client, "GET", "/v1/acl/token/self", token=self.state().cluster.replication_token).json()
        self.assertEqual([link["Name"] for link in token["Policies"]], ["txconsul-replication"])

    def test_lostDNSPolicy(self):
        """The policy for DNS stays lost until the manual's command creates it."""
        self.lose_policy(DNS_POLICY_ID)
        self.assertFalse(self.has_dns())
        self.follow_manual("policy create -name txconsul-dns")
        self.assertTrue(self.has_dns())

    def test_lostLink(self):
        """The manual's command gives a DNS token its policy again."""
        accessor = self.accessor(secured(self.client).credentials.dns_token)
        self.ask(self.client, "PUT", f"/v1/acl/token/{accessor}", {"Local": True})
        self.assertFalse(self.has_dns())
        self.follow_manual("token update", ID=accessor)
        self.assertTrue(self.has_dns())

    def test_restore(self):
        """A restore brings back the lost policy for DNS, and the kept tokens still link it."""
        archive = self.ask(self.client, "GET", "/v1/snapshot").body
        self.lose_policy(DNS_POLICY_ID)
        self.ask(self.client, "PUT", "/v1/snapshot", archive)
        self.assertTrue(self.has_dns())
