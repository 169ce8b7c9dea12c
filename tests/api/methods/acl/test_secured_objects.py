"""The rules for tokens and policies that hold only in a secured cluster, and only for its own objects."""

from tests.api.methods.acl.permitted import EndpointTestCase
from tests.door.guarded import an_id
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLPolicyBatchSetRequest, ACLToken, ACLTokenBatchSetRequest
from txconsul.records.command import Command
from txconsul.records.secure.cluster import DNS_POLICY_ID, DNS_POLICY_NAME, AgentRecord
from txconsul.state import secure

ACCESSOR = an_id(11)


class DeletionTests(EndpointTestCase):
    def delete(self, **fields):
        """Store a token, delete it, and assert that it is gone."""
        token = ACLToken(accessor_id=ACCESSOR, secret_id="s", **fields)
        self.served.write(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(token,)))
        self.call("ACL.TokenDelete", token_id=ACCESSOR)
        self.assertIsNone(self.store.acl_tokens.of(ACCESSOR)[1])

    def put_agent(self):
        self.served.write(Command.SYSTEM_METADATA, secure.upsert(AgentRecord(name="c1", token_accessor=ACCESSOR)))

    def test_agentToken(self):
        """A secured cluster refuses to delete an agent's token."""
        self.server.secure = object()
        self.put_agent()
        self.assertRefused("own token of the agent c1", self.delete, local=True)

    def test_agentTokenInOpenCluster(self):
        """A cluster that is not secured can delete the agents' tokens that a secured one's snapshot has brought."""
        self.put_agent()
        self.delete(local=True)

    def test_globalToken(self):
        """An agent's token is also protected if an operator has created it again as a global one."""
        self.server.secure = object()
        self.put_agent()
        self.assertRefused("own token of the agent c1", self.delete)

    def test_noNoteInOpenCluster(self):
        """A cluster that is not secured deletes a management token without a note."""
        self.served.write(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=(BUILTIN_POLICIES[MANAGEMENT],)))
        before = dict(self.store.tables.metadata.rows)
        self.delete(policies=(ACLLink(id=MANAGEMENT),))
        self.assertEqual(self.store.tables.metadata.rows, before)


class PolicyTests(EndpointTestCase):
    def test_idForDNS(self):
        """A new policy gets the ID of the lost one for DNS only with that name, and only in a secured cluster."""
        for is_secured, name, gets_id in (
            (True, DNS_POLICY_NAME.upper(), True),
            (True, "other", False),
            (False, DNS_POLICY_NAME, False),
        ):
            self.leader.is_secured = is_secured
            (policy,) = self.call("ACL.PolicySet", policy=ACLPolicy(name=name)).policies
            self.assertEqual(policy.id == DNS_POLICY_ID, gets_id, name)
