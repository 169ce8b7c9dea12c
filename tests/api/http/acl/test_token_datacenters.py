"""An agent of dc1 decides in which datacenter a token is cloned or deleted, by the responses of the servers."""

from functools import partial
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.http.acl import token_datacenters
from txconsul.api.methods.acl.check_and_set import ACLObjectChanged
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import NoLeader, NoPathToDatacenter, PermissionDenied
from txconsul.records.acl.objects import ACLToken
from txconsul.records.acl.requests import ACLTokenResponse
from txconsul.records.query import Context

LOCAL, GLOBAL = ACLToken(accessor_id="id", local=True), ACLToken(accessor_id="id")


def found(token, source="dc1"):
    """Return the response to the read of a token."""
    return SimpleNamespace(value=ACLTokenResponse(token=token, source_datacenter=source))


class _ServersTestCase(SynchronousTestCase):
    """@ivar sent: the requests, each as its verb and datacenter, such as C{read_dc1}."""

    def start(self, function, subject, dc, responses):
        """Return the coroutine of a request with C{?dc}. Where no response is given, the token is not found."""

        def respond(method, request, context):
            self.sent.append(f"{method.removeprefix('ACL.Token').lower()}_{request.datacenter}")
            response = responses.get(self.sent[-1], ACLNotFound("ACL not found"))
            if isinstance(response, Exception):
                raise response
            return response

        self.sent, query = [], {"dc": dc}
        api = SimpleNamespace(settings=SimpleNamespace(datacenter="dc1"), door=SimpleNamespace(call=respond))
        call = SimpleNamespace(target=SimpleNamespace(query=query, get=query.get), context=Context())
        return function(api, call, subject)


class CloneTests(_ServersTestCase):
    def clone(self, dc="dc2", **responses):
        return self.start(token_datacenters.clone, GLOBAL, dc, {f"clone_{dc}": "copy", **responses})

    def test_ownDatacenter(self):
        """A clone in the agent's own datacenter is one request, without reading the token first."""
        self.successResultOf(self.clone("dc1"))
        self.assertEqual(self.sent, ["clone_dc1"])

    def test_emptyResponse(self):
        """A clone fails with L{ACLNotFound} if the read in the named datacenter returns no token."""
        self.failureResultOf(self.clone(read_dc2=found(None)), ACLNotFound)

    def test_localTokenOfPrimary(self):
        """A local token is not cloned if the named datacenter has only passed the read on to the primary."""
        self.failureResultOf(self.clone(read_dc2=found(LOCAL, "dc0")), ACLNotFound)

    def test_globalTokenOfPrimary(self):
        """A global token is cloned, whichever datacenter has found it."""
        self.assertEqual(self.successResultOf(self.clone(read_dc2=found(GLOBAL, "dc0"))), "copy")

    def test_denied(self):
        """The error names the permission for the clone, and not that for the read."""
        cloning = self.clone(read_dc2=PermissionDenied("acl:read"), clone_dc2=PermissionDenied("acl:write"))
        self.assertIn("acl:write", str(self.failureResultOf(cloning).value))


class DeletionTests(_ServersTestCase):
    def delete(self, dc="dc2", **responses):
        return self.start(token_datacenters.delete, "id", dc, responses)

    def test_ownDatacenter(self):
        """In the agent's own datacenter, a deletion is one request, even if it fails."""
        self.failureResultOf(self.delete("dc1"), ACLNotFound)
        self.assertEqual(self.sent, ["delete_dc1"])

    def test_failedHere(self):
        """
        If the token exists in the agent's datacenter and deleting it there fails, that error is returned instead of
        "not found".
        """
        self.failureResultOf(self.delete(read_dc1=found(LOCAL), delete_dc1=NoLeader()), NoLeader)

    def test_condition(self):
        """A deletion with a condition is not tried in a second datacenter, where the index means something else."""
        responses = {"read_dc1": found(LOCAL), "delete_dc2": ACLObjectChanged(), "delete_dc1": "id"}
        deletion = self.start(partial(token_datacenters.delete, cas=7), "id", "dc2", responses)
        self.failureResultOf(deletion, ACLObjectChanged)

    def test_onlyHere(self):
        """
        Deleting a local token of the agent's datacenter gives no warning if the named datacenter has responded that it
        lacks the token.
        """
        self.assertEqual(self.successResultOf(self.delete(read_dc1=found(LOCAL), delete_dc1="id")), "")

    def test_notReplicatedYet(self):
        """
        A deletion gives no warning if the named datacenter is unreachable, and the agent's datacenter deletes a token
        that its read did not find.
        """
        self.assertEqual(self.successResultOf(self.delete(delete_dc2=NoPathToDatacenter(), delete_dc1="id")), "")
