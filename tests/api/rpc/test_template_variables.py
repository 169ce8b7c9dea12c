"""Consul's replication gets variables in each templated policy, and other readers get what is stored."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.rpc.endpoint import RPCEndpoint
from txconsul.api.rpc.methods import SERVED
from txconsul.door.read_responses import ReadResponse
from txconsul.records.acl.objects import ACLRole, ACLTemplatedPolicy, ACLTemplatedPolicyVariables, ACLToken
from txconsul.records.acl.requests import ACLRoleListRequest, ACLTokenBatchGetRequest, ACLTokenBatchResponse
from txconsul.records.query import QueryOptions

WEB = ACLTemplatedPolicyVariables(name="web")
TEMPLATED = (
    ACLTemplatedPolicy(template_name="builtin/dns"),
    ACLTemplatedPolicy(template_name="builtin/service", template_variables=WEB),
)


class Door:
    """Responds with one role or one token."""

    def call(self, method, request, context):
        if method == "ACL.RoleList":
            return ReadResponse(1, [ACLRole(templated_policies=TEMPLATED)])
        return ReadResponse(1, ACLTokenBatchResponse(tokens=(ACLToken(templated_policies=TEMPLATED),)))


class VariablesTests(SynchronousTestCase):
    def assertVariables(self, expected, *, is_typed, is_stale):
        """Assert which variables a caller gets in the role and in the token."""

        def call(method, request_type):
            row, request = SERVED[method], request_type(options=QueryOptions(allow_stale=is_stale))
            body = (row.request.encode_typed if is_typed else row.request.encode)(request, "")
            return row.reply.decode(RPCEndpoint(Door()).serve(method, body), request).value

        (role,) = call("ACL.RoleList", ACLRoleListRequest)
        (token,) = call("ACL.TokenBatchRead", ACLTokenBatchGetRequest).tokens
        for record in role, token:
            self.assertEqual([one.template_variables for one in record.templated_policies], expected)

    def test_replicationOfConsul(self):
        """A stale read in Consul's format gets empty variables in place of none."""
        self.assertVariables([ACLTemplatedPolicyVariables(), WEB], is_typed=False, is_stale=True)

    def test_otherReadOfConsul(self):
        """A read in Consul's format that is not stale gets what is stored."""
        self.assertVariables([None, WEB], is_typed=False, is_stale=False)

    def test_ownAgents(self):
        """An agent of txconsul gets what is stored."""
        self.assertVariables([None, WEB], is_typed=True, is_stale=True)
