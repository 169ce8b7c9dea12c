"""C{/v1/txconsul/acl/explain}: what rules, a token or a role permit."""

from __future__ import annotations

from typing import Any

from tests.api.acl.test_tokens import ACLTestCase, an_id
from txconsul.acl.rule_explanation import PERMISSIONS_MAX, Source, explain
from txconsul.endpoints.acl.explanation import CHARACTERS_MAX, LINKS_MAX

PATH = "/v1/txconsul/acl/explain"


def lines(explanation: dict[str, Any]) -> dict[str, list[str]]:
    """The sources of each permission, by its words."""
    fields = "Access", "Resource", "Match", "Name"
    return {" ".join(one[name] for name in fields).strip(): one["Sources"] for one in explanation["Permissions"]}


class ExplanationTests(ACLTestCase):
    """The agent's own parser explains."""

    def policy(self, name: str, rules: str, **more: object) -> dict[str, str]:
        """Make a policy, and return a link to it."""
        return {"ID": self.it.done("PUT", "/v1/acl/policy", {"Name": name, "Rules": rules, **more})["ID"]}

    def test_notations(self) -> None:
        """Every notation gives the same permissions."""
        for rules in (
            'acl = "write"\nkey_prefix "a}" { policy = "list" }',
            '/* acl = "deny" */ "acl" = "write" # }\nkey_prefix = { "a}" = { policy = "list" } }',
            'ACL = "write"\nkey_prefix { "a}" { Policy = "LIST" } }',
            '{"acl": "write", "key_prefix": {"a}": {"policy": "list"}}}',
            '{"acl": "write", "key_prefix": [{"a}": [{"policy": "list"}]}]}',
        ):
            explanation = self.it.done("POST", PATH, {"Rules": rules})
            self.assertEqual([*lines(explanation)], ["write acl", "list key prefix a}"], rules)
            self.assertEqual((explanation["Problems"], explanation["Warnings"]), ([], []))

    def test_implied(self) -> None:
        """Rules for operators and services also decide about the mesh, peers and intentions."""
        rules = 'operator = "write" mesh = "read" service "a" { policy = "write" }'
        rules += ' service "b" { policy = "read" intentions = "write" }'
        found = self.it.done("POST", PATH, {"Rules": rules})["Permissions"]
        self.assertEqual(
            [(one["Resource"], one["Name"], one["Access"], one["ImpliedBy"]) for one in found],
            [
                ("operator", "", "write", ""),
                ("mesh", "", "read", ""),
                ("peering", "", "write", "operator"),
                ("service", "a", "write", ""),
                ("service", "b", "read", ""),
                ("intention", "a", "read", "service"),
                ("intention", "b", "write", ""),
            ],
        )

    def test_mistakes(self) -> None:
        """Invalid rules have the error that saving them has. Rules without effect have a warning."""
        for rules in ('key "a" {', 'acl = "all"', 'acl = "read"\nacl = "write"'):
            refusal = self.it.say("PUT", "/v1/acl/policy", {"Name": "a", "Rules": rules})[1]
            self.assertEqual(self.it.done("POST", PATH, {"Rules": rules})["Problems"], [refusal])
        (warning,) = self.it.done("POST", PATH, {"Rules": 'key_prefx "" { policy = "deny" }'})["Warnings"]
        self.assertIn('did you mean "key_prefix"', warning)

    def test_token(self) -> None:
        """The strongest rule of all links counts, and names its sources. Those of other datacenters are left out."""
        writer = self.policy("writer", 'key "a" { policy = "write" } key "b" { policy = "write" }')
        limit = self.policy("limit", 'key "a" { policy = "deny" }')
        role = {"Name": "ops", "Policies": [limit], "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}]}
        token = {
            "Policies": [writer, self.policy("far", 'acl = "write"', Datacenters=["dc2"]), {"ID": an_id(9)}],
            "Roles": [{"ID": self.it.done("PUT", "/v1/acl/role", role)["ID"]}],
            "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc2"]}],
            "TemplatedPolicies": [{"TemplateName": "builtin/dns"}],
        }
        explanation = self.it.done("POST", PATH, {"Token": token})
        readers = ["template builtin/dns", "node identity n1 of role ops"]
        self.assertEqual(
            lines(explanation),
            {
                "deny key exact a": ["policy limit of role ops"],
                "write key exact b": ["policy writer"],
                "write node exact n1": readers[1:],
                "read node prefix": readers[:1],
                "read service prefix": readers,
                "read query prefix": readers[:1],
                "read intention prefix": readers,
            },
        )
        self.assertEqual(
            explanation["Warnings"],
            [
                f"policy {an_id(9)} does not exist",
                "policy far has no effect in dc1: it is limited to dc2",
                "service identity web has no effect in dc1: it is limited to dc2",
            ],
        )
        self.assertEqual(explanation["DefaultPolicy"], "deny")

    def test_permission(self) -> None:
        """It needs C{acl:read}."""
        for rules, status in (('operator = "write"', 403), ('acl = "read"', 200)):
            token = self.it.done("PUT", "/v1/acl/token", {"Policies": [self.policy(f"p{status}", rules)]})
            body = {"Token": {"Policies": token["Policies"]}}
            self.assertEqual(self.it.say("POST", PATH, body, token["SecretID"])[0], status)

    def test_limits(self) -> None:
        """Long rules and many links are refused. Permissions beyond the limit are counted."""
        refusal = f"Cannot explain rules with more than {CHARACTERS_MAX} characters"
        self.refused(400, refusal, "POST", PATH, {"Rules": " " * (CHARACTERS_MAX + 1)})
        refusal = f"Cannot explain more than {LINKS_MAX} policies, roles and identities"
        self.refused(400, refusal, "POST", PATH, {"Token": {"Roles": [{"ID": an_id(1)}] * (LINKS_MAX + 1)}})
        rules = "".join(f'key "{number}" {{ policy = "read" }}' for number in range(PERMISSIONS_MAX + 3))
        explanation = explain([Source("", rules)], "dc1")
        self.assertEqual((len(explanation.permissions), explanation.omitted), (PERMISSIONS_MAX, 3))
