"""Which changes of objects a page of the history has."""

import json
from uuid import NAMESPACE_DNS, uuid5

from tests.api.methods.acl.permitted import EndpointTestCase
from txconsul.records.acl.objects import ACLPolicy, ACLPolicyBatchSetRequest
from txconsul.records.command import Command
from txconsul.records.history import GapCause
from txconsul.state.history.authors import LEADER, UNKNOWN


class NameTests(EndpointTestCase):
    def test_otherPolicy(self):
        """A request for one policy gets no change of another."""
        self.served.policy(2, "")
        rows = json.loads(self.call("History.List", kind="policy", name=b"p2").body)["Changes"]
        self.assertEqual([row["Name"] for row in rows if row["Action"] != "gap"], ["p2"])


class AuthorTests(EndpointTestCase):
    def write(self, name, author):
        policy = ACLPolicy(id=str(uuid5(NAMESPACE_DNS, name)), name=name)
        request = ACLPolicyBatchSetRequest(policies=(policy,))
        self.successResultOf(self.served.context.propose(Command.ACL_POLICY_SET, request, author))

    def causes(self, **fields):
        rows = json.loads(self.call("History.List", kind="policy", by="beef", **fields).body)["Changes"]
        return [row["Cause"] for row in rows if row["Kind"] == "policy"]

    def test_unknown(self):
        """The changes of unknown authors are one gap in a search by author."""
        self.write("a", UNKNOWN)
        self.write("b", UNKNOWN)
        self.assertEqual(self.causes(name=b"a"), [GapCause.UNKNOWN_AUTHOR])
        self.assertEqual(self.causes(), [GapCause.UNKNOWN_AUTHOR])

    def test_known(self):
        """A change of the leader is no gap in a search by author."""
        self.write("a", LEADER)
        self.assertEqual(self.causes(name=b"a"), [])
