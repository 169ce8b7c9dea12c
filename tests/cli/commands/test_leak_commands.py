"""C{operator replace-secrets} and C{acl token replace}, with responses that are costly to get from a cluster."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.commands.operator.replace_secrets import command, progress
from txconsul.records.codec.json import encode
from txconsul.records.secure.replacement import FETCHING, UNCONFIRMED, LateAgent, ReplacementStatus

SECRETS = "/v1/operator/secrets"
NOON = "2027-01-10T12:00:00Z"


def status(datacenter="dc1", **fields):
    """Return the JSON of a datacenter's finished replacement, which began at noon."""
    fields = {"number": 7, "index": 9, "exempt": ("anonymous",), "agents": 2} | fields
    record = ReplacementStatus(datacenter=datacenter, primary_datacenter="dc1", **fields)
    return json.loads(encode(record)) | {"StartTime": NOON}


def agent_with(documents):
    """Return an agent that responds to each request with a JSON document, or with a status and a text."""

    def respond(document):
        return lambda request: (
            answer(document[1], document[0]) if isinstance(document, tuple) else answer(json.dumps(document))
        )

    return FakeAgent({target: respond(document) for target, document in documents.items()})


class ReplaceSecretsTests(SynchronousTestCase):
    def setUp(self):
        self.now = 0.0
        for module in (command, progress):
            self.patch(module, "monotonic", lambda: self.now)
            self.patch(module, "sleep", lambda seconds: setattr(self, "now", self.now + seconds))

    def replace(self, changes, *flags):
        """Run the command in one empty datacenter, with some other responses."""
        lists = ("operator/agents", "acl/auth-methods", "acl/tokens", "peerings")
        objects = ("operator/authority", "acl/token/00000000-0000-0000-0000-000000000002", "connect/ca/configuration")
        documents = {f"GET /v1/{path}?dc=dc1": [] if path in lists else {} for path in (*lists, *objects)}
        documents |= {f"GET {SECRETS}": status(number=0)}
        documents |= {f"{method} {SECRETS}?dc=dc1": status() for method in ("GET", "PUT")}
        words = ("operator", "replace-secrets", "-delete-writers", f"-output={self.mktemp()}", *flags)
        outcome = invoke(*words, agent=agent_with(documents | changes))
        return outcome.status, outcome.out.decode() + outcome.err

    def test_olderLeader(self):
        """If the leader does not know the request, the older servers are named."""
        builds = {"new": "1.21.4:txconsul-0.18.0", "old": "1.21.4:txconsul-0.17.0"}
        members = [{"Name": name, "Tags": {"role": "consul", "build": build}} for name, build in builds.items()]
        unknown = (500, "rpc: can't find method Operator.SecretReplacement")
        code, said = self.replace({f"GET {SECRETS}": unknown, "GET /v1/agent/members": members})
        self.assertEqual((code, said.rpartition(":")[2].strip()), (1, "old"))

    def test_progress(self):
        """The progress says who is late and why, until C{-timeout} ends the wait with status 2."""
        late = status(phase=FETCHING, late=(LateAgent(name="web", reason=UNCONFIRMED),), num_late=1)
        code, said = self.replace({f"GET {SECRETS}?dc=dc1": late}, "-timeout=8s")
        self.assertEqual((code, self.now), (2, 8))
        self.assertIn("\ndc1: 1 of 2 agents have their new secrets; late: web (runs, but has not confirmed)", said)

    def test_contested(self):
        """A token that got C{acl:write} in the last moment makes the status 2."""
        self.assertEqual(self.replace({f"PUT {SECRETS}?dc=dc1": status(was_contested=True)})[0], 2)

    def test_unknownResult(self):
        """A refusal makes the status 2 if no token is seen to work afterwards."""
        refusals = {f"{method} {SECRETS}?dc=dc1": (403, "ACL not found") for method in ("GET", "PUT")}
        self.assertEqual(self.replace(refusals)[0], 2)

    def test_vault(self):
        """The list has the credentials of Vault. Peering may be turned off."""
        code, said = self.replace(
            {
                "GET /v1/connect/ca/configuration?dc=dc1": {"Provider": "vault"},
                "GET /v1/peerings?dc=dc1": (500, "peering must be enabled to use this endpoint"),
            }
        )
        self.assertEqual(code, 0)
        self.assertIn("revoke the credentials of the mesh's CA provider vault", said)


class TokenReplaceTests(SynchronousTestCase):
    def delete(self, created):
        """Return the status of C{-delete} if a secondary has no index of the replacement, and one local token."""
        token = {"AccessorID": "a", "Local": True, "CreateIndex": 3, "CreateTime": created}
        documents = {
            f"GET {SECRETS}": status(other_datacenters=("dc2",)),
            f"GET {SECRETS}?dc=dc2": status("dc2", index=0),
            "GET /v1/acl/tokens": [],
            "GET /v1/acl/tokens?dc=dc1": [],
            "GET /v1/acl/tokens?dc=dc2": [token],
        }
        return invoke("acl", "token", "replace", "-delete", agent=agent_with(documents)).status

    def test_restoredSecondary(self):
        """A secondary that was restored onto new servers may have old tokens."""
        self.assertEqual(self.delete("2027-01-10T11:00:00.123456789Z"), 2)

    def test_laterSecondary(self):
        """A datacenter that has joined after the replacement has no old tokens."""
        self.assertEqual(self.delete("2027-01-10T13:00:00Z"), 0)
