"""
Access control beside a real Consul server: what it writes while it leads servers of ours, and what it decides.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import json
from itertools import count
from typing import Any
from urllib.error import HTTPError

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from twisted.internet.defer import gatherResults
from twisted.internet.threads import deferToThread

from tests import tries
from tests.acl.strategies import QUESTIONS, rule_texts, valid_rules
from tests.interop.consul_server import ID, ConsulServerTestCase
from tests.state.acl_commands import uuid
from tests.waiting import eventually
from txconsul.acl.authorizer import authorizer
from txconsul.acl.rules import read_rules
from txconsul.acl.token_policies import policies_of
from txconsul.errors import InvalidRequest
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.acl.objects import (
    ACLLink,
    ACLNodeIdentity,
    ACLPolicy,
    ACLPolicyBatchSetRequest,
    ACLRole,
    ACLRoleBatchSetRequest,
    ACLServiceIdentity,
    ACLToken,
    ACLTokenBootstrapRequest,
)
from txconsul.records.command import Command
from txconsul.state.commands import encode_command

_ROOT = "4a8f2c11-7d3e-4b6a-9c55-0e1f2a3b4c5d"
#: A public key without a known private key, so that there can be an auth method.
_KEY = """-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEV8Cwo7lhaxmx1GbexJVV7EHDedQs
+epHbbyMRy42XqU4uxrfiPYGpYusyg/wx0nUF8QXiPKC+aLxd+iMpRqRrg==
-----END PUBLIC KEY-----
"""


class ConsulACLTests(ConsulServerTestCase):
    """A server of Consul with access control leads two of ours."""

    async def ask(self, method: str, path: str, **body: Any) -> Any:
        """A request of the ACL API."""
        return json.loads(await self.http(method, f"/v1/acl/{path}", json.dumps(body).encode() if body else None))

    async def test_written(self) -> None:
        """
        ACL objects of every kind that are written, changed and deleted under a Consul leader are the same at our
        servers.
        """
        ours = await self.start_ours()
        leader = await self.leader(ours)
        await self.start_real(bootstrap_expect=3, acl={"enabled": True, "default_policy": "deny"})
        await leader.put(b"before", b"1")
        await eventually(lambda: leader.consensus.leader_id is not None)
        await leader.consensus.transfer_leadership(ID)
        await eventually(lambda: {one.consensus.leader_id for one in ours} == {ID})
        await eventually(lambda: MANAGEMENT.replace("-", "") in ours[0].machine.store.tables.acl.policies.rows)

        first = await self.first_token()
        self.token = first["SecretID"]
        one = await self.ask("PUT", "policy", Name="one", Rules='key_prefix "" { policy = "read" }')
        two = await self.ask("PUT", "policy", Name="two", Rules='acl = "read"', Datacenters=["dc1"])
        role = await self.ask(
            *("PUT", "role"),
            Name="role",
            Policies=[{"Name": "one"}, {"ID": two["ID"]}],
            NodeIdentities=[{"NodeName": "n", "Datacenter": "dc1"}],
            TemplatedPolicies=[{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "web"}}],
        )
        token = await self.ask(
            *("PUT", "token"),
            Roles=[{"ID": role["ID"]}],
            Policies=[{"ID": two["ID"]}],
            ServiceIdentities=[{"ServiceName": "web", "Datacenters": ["dc1"]}],
            ExpirationTTL="1h",
        )
        config = {"JWTValidationPubKeys": [_KEY], "ClaimMappings": {"a": "b"}}
        await self.ask("PUT", "auth-method", Name="jwt", Type="jwt", MaxTokenTTL="5m", Config=config)
        rule = await self.ask("PUT", "binding-rule", AuthMethod="jwt", BindType="role", BindName="role")
        await self.ask("PUT", "auth-method", Name="gone", Type="jwt", Config=config)
        await self.ask("PUT", "binding-rule", AuthMethod="gone", BindType="service", BindName="web")
        await self.ask("PUT", f"token/{token['AccessorID']}/clone", Description="clone")
        await self.ask("PUT", f"policy/{one['ID']}", Name="uno", Rules="")
        await self.ask("DELETE", f"policy/{two['ID']}")
        await self.ask("DELETE", "auth-method/gone")
        builtin = BUILTIN_POLICIES[MANAGEMENT]
        await self.ask("PUT", f"policy/{MANAGEMENT}", Name="all", Rules=builtin.rules)
        await self.same_state(ours)

        for each in ours:
            acl, tokens = each.machine.store.tables.acl, each.machine.store.acl_tokens
            self.assertEqual([found.id for found in acl.binding_rules.rows.values()], [rule["ID"]])
            shown = await self.ask("GET", f"token/{token['AccessorID']}")
            held = tokens.with_secret(token["SecretID"])[1]
            assert held is not None
            self.assertEqual(
                [link.id for link in held.policies or ()], [link["ID"] for link in shown.get("Policies", [])]
            )
            self.assertEqual([link.name for link in held.roles or ()], [link["Name"] for link in shown["Roles"]])

    async def test_read(self) -> None:
        """Consul's server restores our ACL state from a snapshot, and accepts our tokens."""
        leader = await self.leader(await self.start_ours())
        manager = BUILTIN_POLICIES[MANAGEMENT]
        role = ACLRole(id=uuid(1), name="managers", policies=(ACLLink(id=MANAGEMENT),))
        token = ACLToken(accessor_id=uuid(2), secret_id=_ROOT, roles=(ACLLink(id=role.id),))
        for type_, record in (
            (Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=(manager,))),
            (Command.ACL_ROLE_SET, ACLRoleBatchSetRequest(roles=(role,))),
            (Command.ACL_BOOTSTRAP, ACLTokenBootstrapRequest(token=token)),
        ):
            await leader.consensus.propose(encode_command(type_, record))
        await gatherResults([leader.put(b"k%d" % n, b"v") for n in range(1500)])
        await eventually(lambda: leader.disk.snapshots)
        process = await self.start_real(bootstrap_expect=3, acl={"enabled": True, "default_policy": "deny"})
        self.token = _ROOT
        await self.real_has("k1499", b"v")
        self.assertIn("Installed remote snapshot", process.output)
        shown = await self.ask("GET", "token/self?stale")
        self.assertEqual(
            (shown["AccessorID"], shown["Roles"]), (token.accessor_id, [{"ID": role.id, "Name": role.name}])
        )
        self.token = "nobody's"
        refusal = await self.assertFailure(self.http("GET", "/v1/kv/k1?stale"), HTTPError)
        self.assertEqual(refusal.code, 403)

    async def first_token(self) -> Any:
        """Make it, once the new leader has settled."""
        found: list[Any] = []

        async def fact() -> bool:
            try:
                found.append(await self.ask("PUT", "bootstrap"))
            except OSError:
                return False
            return True

        await eventually(fact)
        return found[0]


#: So many questions are answered at once.
_QUESTIONS_MAX = 64


class ConsulDecisionsTests(ConsulServerTestCase):
    """The rules that a server of Consul accepts, and its decisions."""

    token = _ROOT

    async def start(self) -> None:
        """Start a server with access control, and wait until it has our token."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": _ROOT}}
        await self.start_real(bootstrap=True, acl=acl)
        await self.put("settled", b"1")

    def ask(self, method: str, path: str, body: Any, token: str = _ROOT) -> Any:
        """A request, from a thread: what is answered, or the words of a refusal."""
        try:
            return json.loads(self.asked(method, f"/v1/{path}", json.dumps(body).encode(), token))
        except HTTPError as refusal:
            return refusal.read().decode()

    async def test_rules(self) -> None:
        """Consul and C{read_rules} both accept a generated policy text, or both refuse it with the same message."""
        await self.start()
        numbers = count()

        @settings(max_examples=tries(40), database=None, suppress_health_check=list(HealthCheck))
        @given(rule_texts)
        def same(text: str) -> None:
            theirs = self.ask("PUT", "acl/policy", {"Name": f"p{next(numbers)}", "Rules": text})
            try:
                read_rules(text)
            except InvalidRequest as refusal:
                self.assertEqual(str(refusal), theirs)
            else:
                self.assertIsInstance(theirs, dict, theirs)

        await deferToThread(same)

    async def test_decisions(self) -> None:
        """
        Any policies and identities, of a token and of its role, lead to the same decisions.

        Identities have names that no other token has: 1.21.4 caches parsed policies, and changes them when it merges
        them, so that their rules for services also apply to later tokens.
        """
        await self.start()
        numbers = count()

        @settings(max_examples=tries(6), database=None, suppress_health_check=list(HealthCheck))
        @given(
            st.lists(valid_rules, min_size=1, max_size=3),
            st.integers(0, 3),
            st.sets(st.sampled_from(["service", "node"])),
        )
        def same(texts: list[str], own: int, identities: set[str]) -> None:
            only = f"only{next(numbers)}"
            policies = {}
            for at, text in enumerate(texts):
                made = self.ask("PUT", "acl/policy", {"Name": f"{only}-{at}", "Rules": text})
                policies[made["ID"]] = ACLPolicy(id=made["ID"], name=made["Name"], rules=text)
            links = tuple([ACLLink(id=id) for id in policies])
            services = (ACLServiceIdentity(service_name=only),) if "service" in identities else None
            nodes = (ACLNodeIdentity(node_name=only, datacenter="dc1"),) if "node" in identities else None
            role = ACLRole(name=only, policies=links[own:], service_identities=services)
            token = ACLToken(policies=links[:own], roles=(ACLLink(id="role"),), node_identities=nodes)
            ours = authorizer(policies_of(token, {"role": role}.get, policies.get, "dc1"), default=False)
            secret = self.secret_of(token, role)
            questions = [*QUESTIONS, *((about, only, "write") for about in ("service", "node", "intention"))]
            for at in range(0, len(questions), _QUESTIONS_MAX):
                some = questions[at : at + _QUESTIONS_MAX]
                asked = [{"Resource": about, "Segment": name, "Access": verb} for about, name, verb in some]
                answers = self.ask("POST", "internal/acl/authorize", asked, secret)
                theirs = [(*one, answer["Allow"]) for one, answer in zip(some, answers, strict=True)]
                self.assertEqual(
                    [(about, name, verb, ours.may(verb, about, name)) for about, name, verb in some], theirs
                )

        await deferToThread(same)

    def secret_of(self, token: ACLToken, role: ACLRole) -> str:
        """Make the same role and token there. @return: the token's secret."""
        services = [{"ServiceName": one.service_name} for one in role.service_identities or ()]
        body = {"Name": role.name, "Policies": _links(role), "ServiceIdentities": services}
        made = self.ask("PUT", "acl/role", body)
        nodes = [{"NodeName": one.node_name, "Datacenter": one.datacenter} for one in token.node_identities or ()]
        body = {"Policies": _links(token), "Roles": [{"ID": made["ID"]}], "NodeIdentities": nodes}
        secret: str = self.ask("PUT", "acl/token", body)["SecretID"]
        return secret


def _links(holder: ACLToken | ACLRole) -> list[dict[str, str]]:
    return [{"ID": link.id} for link in holder.policies or ()]
