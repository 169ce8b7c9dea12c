"""C{/v1/txconsul/acl/explain}: what rules, a token or a role permit."""

from random import Random
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.http.acl.guarded_api import ACLTestCase
from tests.door.guarded import an_id
from txconsul.acl.resource_types import CLUSTER_WIDE, KINDS, NAMED
from txconsul.acl.rule_explanation import PERMISSIONS_MAX, RuleSource, explain
from txconsul.api.http.acl.queries import AUTHORIZATIONS_MAX
from txconsul.api.methods.acl import object_writes
from txconsul.api.methods.acl.explanation import CHARACTERS_MAX, LINKS_MAX
from txconsul.testing import MemoryCluster

PATH = "/v1/txconsul/acl/explain"
#: Few names, so that rules meet each other.
NAMES = ("", "a", "ab", "b")
QUESTIONS = [
    {"Resource": resource, "Segment": name, "Access": access}
    for resource in (*CLUSTER_WIDE, *NAMED, "intention")
    for name in (("",) if resource in CLUSTER_WIDE else (*NAMES, "abc", "a-sidecar-proxy"))
    for access in (("read", "list", "write") if resource == "key" else ("read", "write"))
]
#: Each includes those before it.
LEVELS = ("deny", "read", "list", "write")


def lines(explanation: dict[str, Any]) -> dict[str, list[str]]:
    """The sources of each permission, by its words."""
    fields = "Access", "Resource", "Match", "Name"
    return {" ".join(one[name] for name in fields).strip(): one["Sources"] for one in explanation["Permissions"]}


def allows(explanation: dict[str, Any], question: dict[str, str]) -> bool:
    """What a reader concludes: an exact name counts first, then the longest prefix, then the default policy."""
    resource, name = question["Resource"], question["Segment"]
    rules = [
        rule
        for rule in explanation["Permissions"]
        if rule["Resource"] == resource
        and (name == rule["Name"] or (rule["Match"] == "prefix" and name.startswith(rule["Name"])))
    ]
    if not rules:
        return explanation["DefaultPolicy"] == "allow" and resource != "acl"
    rule = max(rules, key=lambda rule: (rule["Match"] == "exact", len(rule["Name"])))
    return LEVELS.index(rule["Access"]) >= LEVELS.index(question["Access"])


def some_rules(random: Random) -> str:
    """The text of a policy. Permissions in capitals are valid, but merge in another way."""

    def access(*more: str) -> str:
        return random.choice(["deny", "read", "write", "DENY", "WRITE", *more])

    rules = [f'{resource} = "{access()}"' for resource in random.sample(CLUSTER_WIDE, 2)]
    for kind in random.choices(KINDS, k=20):
        policy = access("list") if kind.startswith("key") else access()
        intentions = f' intentions = "{access()}"' if kind.startswith("service") and random.random() < 0.5 else ""
        rules.append(f'{kind} "{random.choice(NAMES)}" {{ policy = "{policy}"{intentions} }}')
    return "\n".join(rules)


def some_datacenters(random: Random) -> list[str]:
    """Those to which something is limited."""
    return random.sample(["dc1", "dc2"], random.randrange(3))


def some_grants(random: Random, policies: list[dict[str, str]]) -> dict[str, object]:
    """The fields that tokens and roles have in common."""

    def names() -> list[str]:
        return random.choices(NAMES[1:], k=random.randrange(3))

    return {
        "Policies": random.sample(policies, random.randrange(4)),
        "ServiceIdentities": [{"ServiceName": name, "Datacenters": some_datacenters(random)} for name in names()],
        "NodeIdentities": [{"NodeName": name, "Datacenter": random.choice(["dc1", "dc2"])} for name in names()],
        "TemplatedPolicies": [
            {
                "TemplateName": random.choice(["builtin/service", "builtin/node"]),
                "TemplateVariables": {"name": name},
                "Datacenters": some_datacenters(random),
            }
            for name in names()
        ],
    }


class ExplanationTests(ACLTestCase):
    """The agent's own parser explains."""

    def setUp(self) -> None:
        """The default policy is deny."""
        super().setUp()
        self.it.served.context.acl_default_allow = False

    def policy(self, name: str, rules: str, **more: object) -> dict[str, str]:
        """Make a policy, and return a link to it."""
        return {"ID": self.it.done("PUT", "/v1/acl/policy", {"Name": name, "Rules": rules, **more})["ID"]}

    def test_notations(self) -> None:
        """The same rules give the same permissions, without problems or warnings, in each notation of HCL and JSON."""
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

    def test_anyName(self) -> None:
        """
        C{authorize-any} says whether a token may write at least one name with a given prefix. An access other than
        C{write}, or an unknown resource, gets 400.
        """
        rules = """
            key_prefix "a/" { policy = "write" } key_prefix "a/b/" { policy = "read" }
            key "a/b/c/d" { policy = "write" } service "web" { policy = "write" } operator = "write"
        """
        secret = self.it.done("PUT", "/v1/acl/token", {"Policies": [self.policy("some", rules)]})["SecretID"]
        allowed = ["key ", "key a", "key a/x/", "key a/b/", "key a/b/c/d", "service ", "mesh "]
        denied = ["key b", "key a/b/x/", "key a/b/c/d/", "service db", "intention ", "acl "]
        asked = [
            dict(zip(("Resource", "Segment"), one.split(" "), strict=True), Access="write") for one in allowed + denied
        ]
        path = "/v1/txconsul/acl/authorize-any"
        decisions = self.it.done("POST", path, asked, secret)
        self.assertEqual([one["Allow"] for one in decisions], [True] * len(allowed) + [False] * len(denied))
        for wrong in ({"Resource": "key", "Access": "list"}, {"Resource": "keys", "Access": "write"}):
            self.assertEqual(self.it.say("POST", path, [wrong], secret)[0], 400)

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
        """
        A token's explanation has the strongest rule for each name, with the policies and identities that it comes from.
        A missing policy, and links limited to another datacenter, cause warnings.
        """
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

    @slow
    def test_agreesWithAuthorizer(self) -> None:
        """For random tokens, the explanation before saving says what the saved token may do."""
        self.patch(object_writes, "_refuse_ignored_restrictions", lambda *_: None)  # as for stored policies
        random = Random(1)
        policies = [self.policy(f"p{n}", some_rules(random), Datacenters=some_datacenters(random)) for n in range(8)]
        roles = [
            self.it.done("PUT", "/v1/acl/role", {"Name": f"r{n}", **some_grants(random, policies)}) for n in range(6)
        ]
        for _ in range(25):
            links = [{"ID": role["ID"]} for role in random.sample(roles, random.randrange(3))]
            token = {**some_grants(random, policies), "Roles": links}
            explanation = self.it.done("POST", PATH, {"Token": token})
            secret = self.it.done("PUT", "/v1/acl/token", token)["SecretID"]
            for start in range(0, len(QUESTIONS), AUTHORIZATIONS_MAX):
                questions = QUESTIONS[start : start + AUTHORIZATIONS_MAX]
                decisions = self.it.done("POST", "/v1/internal/acl/authorize", questions, secret)
                for question, decision in zip(questions, decisions, strict=True):
                    self.assertEqual(allows(explanation, question), decision["Allow"], (question, token))

    def test_sameServiceTwice(self) -> None:
        """
        Two identities for one service are explained as merged: if one is limited to another datacenter, the token has
        no permissions here.
        """
        identities = [{"ServiceName": "web"}, {"ServiceName": "web", "Datacenters": ["dc2"]}]
        self.assertEqual(self.it.done("POST", PATH, {"Token": {"ServiceIdentities": identities}})["Permissions"], [])

    def test_unusableLinks(self) -> None:
        """A link without an ID is refused. An unknown template has a warning."""
        for field, name in (("Policies", "global-management"), ("Roles", "ops")):
            body = {"Token": {field: [{"Name": name}]}}
            self.refused(400, "Cannot explain a policy or role without its ID", "POST", PATH, body)
        explanation = self.it.done("POST", PATH, {"Token": {"TemplatedPolicies": [{"TemplateName": "new"}]}})
        self.assertEqual(explanation["Warnings"], ["template new has no effect in dc1"])

    def test_invalidStoredPolicy(self) -> None:
        """If one of several policies cannot be parsed, the explanation has one problem and no permissions."""
        explanation = explain([RuleSource("policy a", 'acl = "write"'), RuleSource("policy b", "key {")], "dc1")
        self.assertEqual((explanation.permissions, len(explanation.problems)), ((), 1))

    def test_permission(self) -> None:
        """Explaining a token's permissions needs C{acl:read}."""
        for rules, status in (('operator = "write"', 403), ('acl = "read"', 200)):
            token = self.it.done("PUT", "/v1/acl/token", {"Policies": [self.policy(f"p{status}", rules)]})
            body = {"Token": {"Policies": token["Policies"]}}
            self.assertEqual(self.it.say("POST", PATH, body, token["SecretID"])[0], status)

    @slow
    def test_limits(self) -> None:
        """Long rules and many links are refused. Permissions beyond the limit are counted."""
        refusal = f"Cannot explain rules with more than {CHARACTERS_MAX} characters"
        self.refused(400, refusal, "POST", PATH, {"Rules": " " * (CHARACTERS_MAX + 1)})
        refusal = f"Cannot explain more than {LINKS_MAX} policies, roles and identities"
        self.refused(400, refusal, "POST", PATH, {"Token": {"Roles": [{"ID": an_id(1)}] * (LINKS_MAX + 1)}})
        rules = "".join(f'key "{number}" {{ policy = "read" }}' for number in range(PERMISSIONS_MAX + 3))
        explanation = explain([RuleSource("", rules)], "dc1")
        self.assertEqual((len(explanation.permissions), explanation.omitted), (PERMISSIONS_MAX, 3))


class AgentTests(SynchronousTestCase):
    """Explanations at a whole agent."""

    def test_upperCaseLinks(self) -> None:
        """Policies and roles count with their IDs in any letter case, as they do for requests."""
        acl = {"enabled": True, "tokens": {"initial_management": "root", "default": "root"}}
        with MemoryCluster(configuration={"acl": acl}) as cluster:  # its IDs have letters
            cluster.advance(2)
            ask = cluster["server1"].ask
            policy = ask("PUT", "/v1/acl/policy", {"Name": "p", "Rules": 'acl = "write"'}).json()
            links = {"Policies": [{"ID": policy["ID"].upper()}]}
            role = ask("PUT", "/v1/acl/role", {"Name": "r", **links}).json()
            explanation = ask("POST", PATH, {"Token": {"Roles": [{"ID": role["ID"].upper()}], **links}}).json()
        expected = {"write acl": ["policy p", "policy p of role r"]}
        self.assertEqual((lines(explanation), explanation["Warnings"]), (expected, []))
