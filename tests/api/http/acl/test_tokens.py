"""C{/v1/acl/}: tokens, policies and roles over HTTP."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import maybeDeferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.api.http.acl.guarded_api import ACLTestCase
from tests.door.guarded import an_id
from tests.net.http_server.controlled import ROOT, Controlled
from txconsul.errors import InvalidRequest
from txconsul.records.acl.objects import ACLToken
from txconsul.records.acl.requests import ACLTokenSetRequest
from txconsul.records.query import Relayed

MANAGEMENT = "00000000-0000-0000-0000-000000000001"


#: Names that bodies may have.
_NAMES = (
    *("AccessorID", "SecretID", "Description", "Policies", "Roles", "ServiceIdentities", "ServiceName"),
    *("NodeIdentities", "Name", "ID", "TemplatedPolicies", "TemplateName", "TemplateVariables", "Local"),
    *("ExpirationTTL", "ExpirationTime", "Rules"),
)


class BootstrapTests(SynchronousTestCase):
    """The first token."""

    def test_once(self) -> None:
        """The bootstrap works once. With the reset index of the refusal, an operator can repeat it once."""
        it = Controlled(initial="")
        made = it.done("PUT", "/v1/acl/bootstrap", token="")
        self.assertEqual(made["ID"], made["SecretID"])
        self.assertEqual([one["ID"] for one in made["Policies"]], [MANAGEMENT])
        index = it.served.store.acl_tokens.bootstrap_index
        refusal = f"Permission denied: ACL bootstrap no longer allowed (reset index: {index})"
        self.assertEqual(it.say("PUT", "/v1/acl/bootstrap", token=""), (403, refusal))
        given, forgotten = [index + 1, index], []
        it.granting.reset_index = lambda: succeed(given[0])
        it.granting.forget_reset = lambda: succeed(forgotten.append(given[0]))
        self.assertIn("Invalid bootstrap reset index", it.say("PUT", "/v1/acl/bootstrap", token="")[1])
        given.pop(0)
        secret = an_id(5)
        self.assertEqual(it.done("PUT", "/v1/acl/bootstrap", {"BootstrapSecret": secret}, "")["SecretID"], secret)
        self.assertEqual(forgotten, [index])

    def test_badSecret(self) -> None:
        """A bootstrap gets 500 if its secret is not a UUID, and 400 if its body is invalid JSON."""
        it = Controlled(initial="")
        self.assertEqual(it.say("PUT", "/v1/acl/bootstrap", {"BootstrapSecret": "x"}, "")[0], 500)
        self.assertEqual(it.say("PUT", "/v1/acl/bootstrap", b"{", "")[0], 400)


class TokenTests(ACLTestCase):
    """Tokens."""

    def test_life(self) -> None:
        """
        A token can be created, read, updated, cloned and deleted. An update keeps the secret and drops omitted
        policies, and a deleted token is not found.
        """
        it = self.it
        policy = it.done("PUT", "/v1/acl/policy", {"Name": "shop", "Rules": 'key "a" { policy = "read" }'})
        made = it.done("PUT", "/v1/acl/token", {"Description": "one", "Policies": [{"Name": "shop"}] * 2})
        self.assertEqual(made["Policies"], [{"ID": policy["ID"], "Name": "shop"}])
        path = f"/v1/acl/token/{made['AccessorID']}"
        self.assertEqual(it.done("GET", path), made)
        self.assertEqual(it.done("GET", "/v1/acl/token/self", token=made["SecretID"]), made)
        changed = it.done("PUT", path, {"Description": "two"})
        self.assertEqual((changed["Description"], changed["SecretID"]), ("two", made["SecretID"]))
        self.assertNotIn("Policies", changed)
        self.assertNotEqual(changed["Hash"], made["Hash"])
        copy = it.done("PUT", f"{path}/clone", {})
        self.assertNotEqual(copy["AccessorID"], made["AccessorID"])
        self.assertEqual(copy["Description"], "two")
        self.assertIs(it.done("DELETE", path), True)
        self.refused(404, "Cannot find token to delete", "DELETE", path)
        self.refused(403, "token does not exist: ACL not found", "GET", path)

    def test_secretsAreHidden(self) -> None:
        """A token with only read permission for ACLs sees no secrets."""
        it = self.it
        it.done("PUT", "/v1/acl/policy", {"Name": "look", "Rules": 'acl = "read"'})
        reader = it.done("PUT", "/v1/acl/token", {"Policies": [{"Name": "look"}]})["SecretID"]
        shown = it.done("GET", "/v1/acl/tokens", token=reader)
        self.assertEqual({one["SecretID"] for one in shown}, {"<hidden>"})
        accessor = shown[0]["AccessorID"]
        self.assertEqual(it.done("GET", f"/v1/acl/token/{accessor}", token=reader)["SecretID"], "<hidden>")
        self.assertNotIn("<hidden>", {one["SecretID"] for one in it.done("GET", "/v1/acl/tokens")})
        self.assertEqual(it.say("PUT", "/v1/acl/token", {}, reader)[0], 403)
        self.assertEqual(it.say("GET", "/v1/acl/tokens", token="")[0], 403)

    def test_negativeIndex(self) -> None:
        """A redirected write by RPC is refused with a negative index, which crashes a server that runs Consul."""
        request = ACLTokenSetRequest(acl_token=ACLToken(create_index=-1), create=True, datacenter="dc1")
        done = maybeDeferred(self.it.served.door.call, "ACL.TokenSet", request, Relayed(token=ROOT))
        self.assertEqual(str(self.failureResultOf(done, InvalidRequest).value), "CreateIndex is out of range")

    def test_ends(self) -> None:
        """
        A token's expiration time cannot be changed, and an update keeps it. An expired token can be neither read nor
        updated.
        """
        it = self.it
        made = it.done("PUT", "/v1/acl/token", {"ExpirationTTL": "2m"})
        path = f"/v1/acl/token/{made['AccessorID']}"
        self.refused(
            500, f"Cannot change expiration time of {made['AccessorID']}", "PUT", path, {"ExpirationTTL": "9m"}
        )
        self.assertEqual(it.done("PUT", path, {})["ExpirationTime"], made["ExpirationTime"])
        it.served.clock.advance(121)
        self.refused(403, "token has expired: ACL not found", "GET", path)
        self.refused(500, f'Cannot find token "{made["AccessorID"]}"', "PUT", path, {})

    def test_refused(self) -> None:
        """Invalid tokens are refused."""
        at = "/v1/acl/token"
        for body, text in (
            ({"AccessorID": "x"}, "Invalid Token: AccessorID - not a valid UUID"),
            ({"SecretID": ROOT}, "Invalid Token: SecretID is already in use"),
            ({"ExpirationTTL": "3s"}, "ExpirationTime cannot be less than 1m0s in the future (was 3s)"),
            ({"ExpirationTime": "2001-01-01T00:00:00Z"}, "ExpirationTime cannot be before CreateTime"),
            ({"AuthMethod": "x"}, "AuthMethod field is disallowed outside of login"),
            ({"Policies": [{"Name": "x"}]}, 'No such ACL policy with name "x"'),
            ({"Roles": [{"ID": an_id(1)}]}, f'No such ACL role with ID "{an_id(1)}"'),
            ({"ServiceIdentities": [{}]}, "Service identity is missing the service name field on this token"),
            (
                {"NodeIdentities": [{"NodeName": "a"}]},
                "Node identity is missing the datacenter field on this token",
            ),
            ({"TemplatedPolicies": [{"TemplateName": "x"}]}, 'no such ACL templated policy with Name "x"'),
        ):
            self.refused(500, text, "PUT", at, body)
        self.refused(400, "Token decoding failed: EOF", "PUT", at, b"")
        self.refused(400, 'Token decoding failed: json: unknown field "X"', "PUT", at, {"X": 1})

    def test_own(self) -> None:
        """A request can delete neither its own token nor the anonymous one."""
        accessor = self.it.done("GET", "/v1/acl/token/self")["AccessorID"]
        text = "Deletion of the request's authorization token is not permitted"
        self.refused(500, text, "DELETE", f"/v1/acl/token/{accessor}")
        text = "Delete operation not permitted on the anonymous token"
        self.refused(500, text, "DELETE", "/v1/acl/token/00000000-0000-0000-0000-000000000002")

    def test_chosen(self) -> None:
        """The list of tokens can be filtered by service name or by policy. Two filters at once are refused."""
        it = self.it
        it.done("PUT", "/v1/acl/token", {"Description": "web", "ServiceIdentities": [{"ServiceName": "web"}]})
        found = it.done("GET", "/v1/acl/tokens?servicename=web")
        self.assertEqual([one["Description"] for one in found], ["web"])
        self.assertEqual(len(it.done("GET", f"/v1/acl/tokens?policy={MANAGEMENT}")), 1)
        self.assertEqual(it.say("GET", "/v1/acl/tokens?servicename=web&authmethod=x")[0], 500)

    def test_expanded(self) -> None:
        """A token that is read with C{?expanded} includes the rules that its service identity grants."""
        made = self.it.done("PUT", "/v1/acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]})
        shown = self.it.done("GET", f"/v1/acl/token/{made['AccessorID']}?expanded")
        self.assertIn('service "web" {', shown["ExpandedPolicies"][0]["Rules"])

    @settings(max_examples=tries(6))
    @given(
        st.recursive(
            st.none() | st.booleans() | st.integers() | st.text(max_size=8),
            lambda inner: (
                st.lists(inner, max_size=3)
                | st.dictionaries(
                    st.sampled_from(_NAMES),
                    inner,
                    max_size=4,
                )
            ),
            max_leaves=12,
        )
    )
    def test_anything(self, body: Any) -> None:
        """Any body gets an answer, and never an internal error."""
        for target in ("/v1/acl/token", "/v1/acl/policy", "/v1/acl/role"):
            status, answer = self.it.say("PUT", target, body)
            self.assertIn(status, (200, 400, 403, 500))
            self.assertNotEqual(answer, "Internal error")


class PolicyTests(ACLTestCase):
    """Policies and roles."""

    def test_policies(self) -> None:
        """
        A policy can be created, read by ID or name, renamed, listed and deleted. Its former name and a second deletion
        get 404.
        """
        it = self.it
        made = it.done("PUT", "/v1/acl/policy", {"Name": "shop", "Rules": 'key "a" { policy = "read" }'})
        path = f"/v1/acl/policy/{made['ID']}"
        self.assertEqual(it.done("GET", path), made)
        self.assertEqual(it.done("GET", "/v1/acl/policy/name/shop"), made)
        self.assertEqual(it.done("PUT", path, {"Name": "other", "Rules": ""})["Name"], "other")
        self.refused(404, "Requested policy does not exist: ACL not found", "GET", "/v1/acl/policy/name/shop")
        names = [one["Name"] for one in it.done("GET", "/v1/acl/policies")]
        self.assertEqual(names, ["builtin/global-read-only", "global-management", "other"])
        self.assertIs(it.done("DELETE", path), True)
        self.refused(404, "Cannot find policy to delete", "DELETE", path)

    def test_refusedPolicies(self) -> None:
        """
        A policy without a name, with a name in use or with invalid rules is refused. The built-in C{global-management}
        cannot be deleted or get other rules.
        """
        at = "/v1/acl/policy"
        self.refused(500, "Invalid Policy: no Name is set", "PUT", at, {})
        exists = 'Invalid Policy: A Policy with Name "global-management" already exists'
        self.refused(500, exists, "PUT", at, {"Name": "global-management"})
        self.assertIn("Failed to parse ACL rules", self.it.say("PUT", at, {"Name": "a", "Rules": "key {"})[1])
        end = "the builtin global-management policy is not permitted"
        self.refused(500, f"Changing the Rules for {end}", "PUT", f"{at}/{MANAGEMENT}", {"Name": "global-management"})
        text = "Delete operation not permitted on the builtin global-management policy"
        self.refused(500, text, "DELETE", f"{at}/{MANAGEMENT}")

    def test_roles(self) -> None:
        """
        A role shows the new name of a renamed policy. A token can link to a role by name, and loses that link when the
        role is deleted.
        """
        it = self.it
        policy = it.done("PUT", "/v1/acl/policy", {"Name": "shop"})
        made = it.done("PUT", "/v1/acl/role", {"Name": "shops", "Policies": [{"Name": "shop"}]})
        it.done("PUT", f"/v1/acl/policy/{policy['ID']}", {"Name": "renamed"})
        shown = it.done("GET", f"/v1/acl/roles?policy={policy['ID']}")
        self.assertEqual([one["Policies"][0]["Name"] for one in shown], ["renamed"])
        token = it.done("PUT", "/v1/acl/token", {"Roles": [{"Name": "shops"}]})
        self.assertEqual(token["Roles"], [{"ID": made["ID"], "Name": "shops"}])
        path = f"/v1/acl/role/{made['ID']}"
        self.assertIs(it.done("DELETE", path), True)
        self.refused(404, "Requested role does not exist: ACL not found", "GET", path)
        self.assertNotIn("Roles", it.done("GET", f"/v1/acl/token/{token['AccessorID']}"))

    def test_authorize(self) -> None:
        """
        C{/v1/internal/acl/authorize} says for each question whether the caller's token is allowed. A request with 65
        questions is refused.
        """
        asked = [{"Resource": "key", "Segment": "a", "Access": "write"}]
        self.assertEqual(self.it.done("POST", "/v1/internal/acl/authorize", asked), [{**asked[0], "Allow": True}])
        shown = self.it.done("POST", "/v1/internal/acl/authorize", asked, "")
        self.assertIs(shown[0]["Allow"], False)
        self.assertEqual(self.it.say("POST", "/v1/internal/acl/authorize", asked * 65)[0], 400)

    def test_templates(self) -> None:
        """
        The built-in templated policies are listed, and a preview renders the rules for a service name. A preview
        without a name gets 400.
        """
        self.assertIn("builtin/service", self.it.done("GET", "/v1/acl/templated-policies"))
        path = "/v1/acl/templated-policy/preview/builtin/service"
        self.assertIn('service "web"', self.it.done("POST", path, {"Name": "web"})["Rules"])
        self.assertEqual(self.it.say("POST", path, {})[0], 400)


class FilteredTests(ACLTestCase):
    """Answers from which some results were removed."""

    def test_filteredHeader(self) -> None:
        """A cached answer is shared, but only requests with a token get the header about filtered results."""
        self.it.done("PUT", "/v1/catalog/register", {"Node": "n", "Address": "x", "Service": {"Service": "db"}})
        nothing = self.it.done("PUT", "/v1/acl/token", {})["SecretID"]
        paths = ("catalog/nodes", "catalog/service/db", "health/service/db", "internal/ui/services?filter=Node.Node!=x")
        for first, path in enumerate(paths):
            for token in ("", nothing, "")[first % 2 :]:
                answer = self.it.ask("GET", f"/v1/{path}", **({"x_consul_token": token} if token else {}))
                self.assertEqual(answer.body, b"[]")
                self.assertEqual(b"X-Consul-Results-Filtered-By-Acls" in answer.head, bool(token), (path, token))
