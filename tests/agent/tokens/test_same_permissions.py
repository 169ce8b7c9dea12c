"""Agents that request a token from the primary datacenter decide as its servers do."""

from tests import slow
from tests.agent.cache.streaming.watching import ACL, ROOT, StreamsTestCase
from txconsul.api.methods.acl import queries
from txconsul.door.leader_context import LeaderContext

ID = "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"


@slow
class SamePermissionsTests(StreamsTestCase):
    """Two datacenters without replication, each with a server and a client agent."""

    def setUp(self) -> None:
        self.start(datacenters=("dc1", "dc2"), primary_datacenter="dc1", acl=ACL)
        self.allow = {"ID": self.create("policy", Name="allow", Rules='agent_prefix "" { policy = "read" }')}

    def create(self, kind: str, **body: object) -> str:
        """Create an object, and return its ID, or the secret of a token."""
        return str(self.put(f"acl/{kind}", body).json()["SecretID" if kind == "token" else "ID"])

    def statuses(self, secret: str, path: str = "agent/self") -> set[int]:
        """Return the statuses with which the agents respond."""
        headers = {"X-Consul-Token": secret}
        return {agent.ask("GET", f"/v1/{path}", headers=headers).status for agent in self.cluster.agents.values()}

    def test_spellingOfLinks(self) -> None:
        """
        A denying policy applies at all agents even if the links to it and to its role spell the IDs in upper case or
        with misplaced hyphens.
        """
        deny = self.create("policy", Name="deny", Rules='agent_prefix "" { policy = "deny" }')
        for number, spell in enumerate((str.upper, lambda id: id.replace("-", "") + "----")):
            links = [{"ID": spell(deny)}]
            role = self.create("role", Name=f"role{number}", Policies=links)
            for body in (
                {"Policies": [self.allow, *links]},
                {"Policies": [self.allow], "Roles": [{"ID": spell(role)}]},
            ):
                secret = self.create("token", **body)
                self.assertEqual((self.statuses(secret), self.statuses(secret, "agent/services")), ({403}, {200}))

    def test_secretOfExpiredToken(self) -> None:
        """A new token works although an agent has cached an expired one with the same secret."""
        self.create("token", SecretID=ID, ExpirationTTL="1m", Policies=[self.allow])
        self.assertEqual(self.statuses(ID), {200})
        self.cluster.advance(70)
        self.create("token", SecretID=ID, Policies=[self.allow])
        self.statuses(ID)  # they request it in the background
        self.cluster.advance(1)
        self.assertEqual(self.statuses(ID), {200})

    def test_accessorInUpperCase(self) -> None:
        """
        A token with an upper-case accessor ID is refused by all agents as soon as it is deleted through the secondary
        datacenter.
        """
        secret = self.create("token", AccessorID=ID.upper(), Policies=[self.allow])
        self.assertEqual(self.statuses(secret, "catalog/nodes"), {200})
        self.cluster["dc2-server1"].ask("DELETE", f"/v1/acl/token/{ID.upper()}", headers={"X-Consul-Token": ROOT})
        self.assertEqual(self.statuses(secret, "catalog/nodes"), {403})

    def test_roleKeepsIdentity(self) -> None:
        """A role's service identity for one datacenter does not narrow the token's own, unlike in Consul."""
        role = self.create("role", Name="web", ServiceIdentities=[{"ServiceName": "web", "Datacenters": ["dc3"]}])
        secret = self.create("token", Roles=[{"ID": role}], ServiceIdentities=[{"ServiceName": "web"}])
        self.assertEqual(self.statuses(secret, "discovery-chain/web"), {200})

    def create_in_upper_case(self, access: str) -> None:
        """Store a policy with its ID in upper case, as an update by Consul or an earlier release can."""
        patch = self.patch(LeaderContext, "fresh_id", lambda *_: ID.upper())
        self.create("policy", Name="upper", Rules=f'agent_prefix "" {{ policy = "{access}" }}')
        patch.restore()

    def test_policyStoredInUpperCase(self) -> None:
        """A policy whose stored ID is in upper case denies, also through a link in lower case."""
        self.create_in_upper_case("deny")
        secret = self.create("token", Policies=[self.allow, {"ID": ID}])
        self.assertEqual((self.statuses(secret), self.statuses(secret, "agent/services")), ({403}, {200}))

    def test_serversThatCompareSpellings(self) -> None:
        """
        A policy with an upper-case ID works with servers that return it only for that spelling, as earlier releases do.
        """
        self.create_in_upper_case("read")
        self.patch(queries, "digits", str)
        self.patch(queries, "policies_of", lambda token, role, policy, datacenter: [policy(ID.replace("-", ""))])
        secret = self.create("token", Policies=[{"Name": "upper"}])
        self.assertEqual(self.statuses(secret), {200})
