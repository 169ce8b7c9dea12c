"""A write or deletion of an ACL object with C{?cas} is carried out only if the object has that index."""

from twisted.internet.defer import Deferred

from tests.api.http.acl.guarded_api import ACLTestCase
from tests.net.http_server.controlled import ROOT
from tests.providers.sample_plugins import Believing
from txconsul.records.acl import objects as acl

#: A body that creates an object of each kind.
BODIES = {
    "policy": {"Name": "shop"},
    "role": {"Name": "shop"},
    "token": {},
    "auth-method": {"Name": "pods", "Type": "word"},
    "binding-rule": {"AuthMethod": "pods", "BindType": "service", "BindName": "web"},
}


def path_of(kind, stored):
    return f"/v1/acl/{kind}/{stored.get('ID') or stored.get('AccessorID') or stored['Name']}"


class _ObjectsTestCase(ACLTestCase):
    """@ivar stored: an object of each kind, by its path. The binding rule comes before its auth method."""

    def setUp(self):
        super().setUp()
        self.it.granting.methods = Believing()
        made = [(kind, self.it.done("PUT", f"/v1/acl/{kind}", body)) for kind, body in BODIES.items()]
        self.stored = {path_of(kind, stored): stored for kind, stored in reversed(made)}

    def status(self, method, path, cas, body=None):
        return self.it.say(method, f"{path}?cas={cas}", body)[0]


class ComparisonTests(_ObjectsTestCase):
    def test_otherIndex(self):
        """With another index, or with 0, an update and a deletion get status 409, and change nothing."""
        for path, stored in self.stored.items():
            for cas in (0, stored["ModifyIndex"] - 1, stored["ModifyIndex"] + 1):
                self.assertEqual(self.status("PUT", path, cas, stored | {"Description": "new"}), 409)
                self.assertEqual(self.status("DELETE", path, cas), 409)
            self.assertEqual(self.it.done("GET", path), stored)

    def test_update(self):
        """An index permits one update, even if that leaves the object and its hash as they were."""
        for path, stored in self.stored.items():
            self.assertEqual([self.status("PUT", path, stored["ModifyIndex"], stored) for _ in range(2)], [200, 409])

    def test_deletion(self):
        """After a deletion with the object's index, another deletion and an update with that index get status 409."""
        for path, stored in self.stored.items():
            statuses = [self.status(verb, path, stored["ModifyIndex"], stored) for verb in ("DELETE", "DELETE", "PUT")]
            self.assertEqual(statuses, [200, 409, 409])

    def test_creation(self):
        """A new object has the index 0."""
        for kind, body in BODIES.items():
            body = body | {"Name": "new"} if "Name" in body else body
            self.assertEqual([self.status("PUT", f"/v1/acl/{kind}", cas, body) for cas in (5, 0)], [409, 200])

    def test_clone(self):
        """The condition of a clone is for the original."""
        token = self.it.done("PUT", "/v1/acl/token", {})
        path, index = f"{path_of('token', token)}/clone", token["ModifyIndex"]
        self.assertEqual([self.status("PUT", path, cas, {}) for cas in (index - 1, index)], [409, 200])

    def test_noIndex(self):
        """A condition that is empty or no index gets status 400, so that it never counts as none."""
        for path, stored in self.stored.items():
            for cas in ("", "null", "-1", 2**64):
                self.assertEqual([self.status(verb, path, cas, stored) for verb in ("PUT", "DELETE")], [400, 400])

    def test_permissionFirst(self):
        """A token without C{acl:write} does not learn an object's index from a conflict."""
        secret = self.it.done("PUT", "/v1/acl/token", {})["SecretID"]
        for path, stored in self.stored.items():
            self.assertEqual(
                [self.it.say(verb, f"{path}?cas=0", stored, secret)[0] for verb in ("PUT", "DELETE")], [403, 403]
            )


class UnappliedWriteTests(_ObjectsTestCase):
    def setUp(self):
        super().setUp()
        self.served = self.it.served
        self.rule_path, self.rule = next(iter(self.stored.items()))

    def send(self, method, path, cas):
        """Send a request, and return a list that gets its status."""
        statuses, response = [], self.it.raw(method, f"{path}?cas={cas}", b"{}", x_consul_token=ROOT)
        if isinstance(response, Deferred):
            response.addCallback(lambda response: statuses.append(response.status))
        else:
            statuses.append(response.status)
        return statuses

    def test_failedWrite(self):
        """A request waits for a proposed write of its object, and succeeds if that has changed nothing."""
        rule = acl.ACLBindingRule(id=self.rule["ID"].upper())
        self.served.consensus.waiting = [acl.ACLBindingRuleBatchSetRequest(binding_rules=(rule,))]
        statuses = self.send("DELETE", self.rule_path, self.rule["ModifyIndex"])
        self.served.clock.advance(1)
        self.assertEqual(statuses, [])
        self.served.consensus.waiting = []
        self.served.clock.advance(1)
        self.assertEqual(statuses, [200])

    def test_deletedWithAuthMethod(self):
        """A request for a binding rule waits for the proposed deletion of its auth method."""
        self.served.consensus.waiting = [acl.ACLAuthMethodBatchDeleteRequest(auth_method_names=("PODS",))]
        self.assertEqual(self.send("DELETE", self.rule_path, self.rule["ModifyIndex"]), [])

    def test_otherObject(self):
        """A request does not wait for the proposed write of another object."""
        self.served.consensus.waiting = [acl.ACLAuthMethodBatchDeleteRequest(auth_method_names=("other",))]
        self.assertEqual(self.send("DELETE", self.rule_path, self.rule["ModifyIndex"]), [200])


class SlowProviderTests(_ObjectsTestCase):
    """The update of an auth method has passed the first comparison, and waits for its provider."""

    def setUp(self):
        super().setUp()
        self.served, self.path = self.it.served, "/v1/acl/auth-method/pods"
        self.checked = Deferred()
        patch = self.patch(self.it.granting.methods, "check", lambda method: self.checked)
        target = f"{self.path}?cas={self.stored[self.path]['ModifyIndex']}"
        self.response = self.it.raw("PUT", target, b"{}", x_consul_token=ROOT)
        patch.restore()

    def propose_deletion(self):
        self.served.consensus.waiting = [acl.ACLAuthMethodBatchDeleteRequest(auth_method_names=("pods",))]
        self.checked.callback(None)
        self.served.clock.advance(1)
        self.assertNoResult(self.response)

    def test_changedMeanwhile(self):
        """The update waits for a write that was proposed meanwhile, and then gets status 409."""
        self.propose_deletion()
        self.it.done("DELETE", self.path)
        self.served.clock.advance(1)
        self.assertEqual(self.successResultOf(self.response).status, 409)

    def test_neverApplied(self):
        """The update fails if that write is not applied in the time for which a request is held."""
        self.propose_deletion()
        self.served.clock.advance(self.served.context.hold_timeout)
        self.assertIn(b"not applied yet", self.successResultOf(self.response).body)

    def test_lostLeadership(self):
        """A server that has lost its leadership meanwhile does not compare with its state, which may be old."""
        self.served.context.status = self.served.context.status._replace(is_leader=False)
        self.checked.callback(None)
        self.assertIn(b"No cluster leader", self.successResultOf(self.response).body)
