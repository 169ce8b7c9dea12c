"""The manual's procedure "After a leak", for a management token of a secured cluster with two datacenters."""

import json
from pathlib import Path
from random import Random

import jwt

from tests import long_search
from tests.agent.certificates.lockout import use_cluster_time
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.mesh_trust import chain_problem
from tests.agent.secure.leak_commands import use_cluster_clock
from tests.agent.secure.operated import OperatedTestCase
from tests.cli.invoking import invoke
from tests.providers.jwt_keys import KEY, PUBLIC
from txconsul.cli.commands.operator import rotate_gossip_key
from txconsul.connect.ca.signing import new_key
from txconsul.testing.memory_agent import BEGAN_UTC

DATACENTERS = ("dc1", "dc2")
MANAGEMENT = {"Policies": [{"Name": "global-management"}]}
READER = {"Policies": [{"Name": "builtin/global-read-only"}]}
ANONYMOUS = "00000000-0000-0000-0000-000000000002"
LOGIN = {"AuthMethod": "door", "BearerToken": jwt.encode({"nbf": 1, "exp": 4102444800}, KEY, "ES256")}
PAGE = Path(__file__).parents[2].joinpath("docs/secure.md").read_text()
SECTION = PAGE.partition("## After a leak")[2].partition("\n## ")[0]


@long_search
class AfterALeakTests(OperatedTestCase):
    def setUp(self):
        cluster = self.start(3, 1, datacenters=DATACENTERS)
        self.honest, self.random = [*cluster.agents.values()], Random(1)
        self.at = {"dc1": cluster["client1"], "dc2": cluster["dc2-client1"]}
        self.operator = cluster["client1"]
        use_cluster_time(self, cluster)
        use_cluster_clock(self, cluster)
        self.patch(rotate_gossip_key, "sleep", cluster.advance)
        cluster.advance(20)

    def call(self, method, path, body=b"", token=None, dc="dc1"):
        """Send a request to a datacenter, and return the JSON of its response."""
        response = self.ask(self.at[dc], method, f"/v1/{path}", body, token)
        self.assertEqual(response.status, 200, (path, response.text))
        return response.json() if response.body else None

    def run_command(self, *words, statuses=(0,)):
        """Run a command as the operator, and return its output."""
        outcome = invoke(*words, agent=Connected(self.operator), environment={"CONSUL_HTTP_TOKEN": self.token})
        self.assertIn(outcome.status, statuses, (words, outcome))
        return outcome.out.decode()

    def step(self, command, *arguments):
        """Run a command that the procedure names."""
        self.assertIn(f"`{command}`", SECTION)
        return self.run_command(*command.split(), *arguments)

    # ---- the use of the token ----

    def invitation(self, role, token=None, dc="dc1", **fields):
        return self.call("PUT", "invitation", {"Role": role, **fields}, token, dc)["Invitation"]

    def join(self, agent, invitation):
        agent.invitation = invitation
        agent.start()
        self.cluster.advance(20)
        return agent

    def use_for_everything(self, token):
        """Make and fetch all that a management token can, in both datacenters."""
        cluster, use = self.cluster, lambda *request, dc="dc1": self.call(*request, token=token, dc=dc)
        policy = use("PUT", "acl/policy", {"Name": "keys", "Rules": 'key_prefix "" { policy = "write" }'})
        use("PUT", f"acl/token/{ANONYMOUS}", {"Policies": [{"ID": policy["ID"]}]})
        use("PUT", "config", {"Kind": "service-intentions", "Name": "*", "Sources": [{"Name": "*", "Action": "allow"}]})
        child = use("PUT", "acl/token", MANAGEMENT)["SecretID"]
        self.call("PUT", "acl/token", MANAGEMENT, child)
        settings = use("GET", "connect/ca/configuration")
        settings["Config"]["PrivateKey"] = new_key("ec", 256, self.random.randbytes)[1]
        use("PUT", "connect/ca/configuration", settings)
        cluster.advance(5)
        self.chains, self.secrets = [], set()
        for dc in DATACENTERS:
            use("PUT", "acl/token", MANAGEMENT | {"Local": True}, dc=dc)
            method = {
                "Name": "door",
                "Type": "jwt",
                "Config": {"JWTValidationPubKeys": [PUBLIC], "JWTSupportedAlgs": ["ES256"]},
            }
            use("PUT", "acl/auth-method", method, dc=dc)
            rule = {"AuthMethod": "door", "BindType": "policy", "BindName": "global-management"}
            use("PUT", "acl/binding-rule", rule, dc=dc)
            self.call("POST", "acl/login", LOGIN, "", dc)
            use("POST", "query", {"Name": "all", "Token": token, "Service": {"Service": "db"}}, dc=dc)
            use("PUT", "catalog/register", {"Node": "own", "Address": "10.9.0.1", "Service": {"Service": "db"}}, dc=dc)
            use("PUT", "session/create", {}, dc=dc)
            use("POST", "peering/token", {"PeerName": "own"}, dc=dc)
            for role in ("client", "server"):
                self.invitation(role, token, dc)
            self.chains.append(use("GET", "agent/connect/ca/leaf/web", dc=dc)["CertPEM"])
        cluster._datacenters.append("dc3")
        self.admitted = [
            self.join(cluster.add(server=False), self.invitation("client", token)),
            self.join(cluster.add(datacenter="dc2"), self.invitation("server", token, "dc2")),
            self.join(cluster.add(datacenter="dc3"), self.invitation("datacenter", token, Datacenter="dc3")),
        ]
        self.chains.append(
            self.ask(self.admitted[2], "GET", "/v1/agent/connect/ca/leaf/web", token=token).json()["CertPEM"]
        )
        for dc in DATACENTERS:
            self.secrets |= {one["SecretID"] for one in use("GET", "acl/tokens", dc=dc)} - {"anonymous"}
        self.invitations = self.present_invitations()
        self.gossip_keys = self.present_gossip_keys()
        self.agents_roots = self.present_agents_roots()

    def present_invitations(self):
        return {one["ID"] for dc in DATACENTERS for one in self.call("GET", "invitations", dc=dc)}

    def present_gossip_keys(self):
        return {key for ring in self.call("GET", "operator/keyring") for key in ring["Keys"]}

    def present_agents_roots(self):
        return {
            root["Fingerprint"] for dc in DATACENTERS for root in self.call("GET", "operator/authority", dc=dc)["Roots"]
        }

    def secrets_that_write_acls(self):
        """Return the fetched secrets that can still create a token in the primary datacenter."""
        return [one for one in self.secrets if self.ask(self.at["dc1"], "PUT", "/v1/acl/token", {}, one).status == 200]

    def remaining_access(self):
        """Return what still works of all that was made or fetched."""
        cluster, found = self.cluster, []
        minute = int(BEGAN_UTC + cluster.clock.now + self.operator.wall_offset) // 60
        for dc, agent in self.at.items():
            roots = tuple(root["RootCert"] for root in self.call("GET", "agent/connect/ca/roots", dc=dc)["Roots"])
            tokens = [self.ask(agent, "GET", "/v1/acl/token/self", token=secret) for secret in self.secrets]
            found += ["token" for response in tokens if response.status == 200]
            found += ["certificate" for chain in self.chains if not chain_problem(chain, roots, minute)]
            found += ["anonymous"] * self.works(agent, "")
            found += ["login"] * (self.ask(agent, "POST", "/v1/acl/login", LOGIN, "").status == 200)
            found += ["intention"] * self.call("GET", "connect/intentions/check?source=a&destination=b", dc=dc)[
                "Allowed"
            ]
            paths = ("peerings", "query", "session/list", "catalog/service/db")
            found += [path for path in paths if self.call("GET", path, dc=dc)]
        found += [
            "agent" for one in self.admitted if one.is_up and self.ask(one, "PUT", "/v1/kv/a?dc=dc1").status == 200
        ]
        found += ["invitation"] * bool(self.invitations & self.present_invitations())
        found += ["gossip key"] * bool(self.gossip_keys & self.present_gossip_keys())
        found += ["agents' root"] * bool(self.agents_roots & self.present_agents_roots())
        return set(found)

    # ---- the procedure ----

    def read_secrets(self):
        """Let the thief read the tokens and the gossip keys, with each secret that it has."""
        for agent in self.at.values():
            for secret in [*self.secrets]:
                if (tokens := self.ask(agent, "GET", "/v1/acl/tokens", token=secret)).status == 200:
                    self.secrets |= {one["SecretID"] for one in tokens.json()} - {"anonymous", "<hidden>"}
                    keys = self.ask(agent, "GET", "/v1/operator/keyring", token=secret)
                    if keys.status == 200:
                        self.gossip_keys |= {key for ring in keys.json() for key in ring["Keys"]}

    def undo_changes_of(self, accessor):
        for dc in DATACENTERS:
            rows = self.run_command("history", "-limit=0", f"-by={accessor}", f"-datacenter={dc}", "-format=json")
            for row in sorted(json.loads(rows), key=lambda row: -row["Index"]):
                self.run_command("undo", f"-datacenter={dc}", str(row["Index"]), statuses=(0, 1, 2))
                if row["Kind"] == "token" and row["Action"] == "create":
                    self.undo_changes_of(row["ID"])

    def undo_and_remove(self, accessor):
        """Take step 2."""
        self.undo_changes_of(accessor)
        for dc in DATACENTERS:
            self.run_command("acl", "auth-method", "delete", "-name=door", f"-datacenter={dc}")
            self.call("PUT", "catalog/deregister", {"Node": "own"}, dc=dc)
            for query in self.call("GET", "query", dc=dc):
                self.call("DELETE", f"query/{query['ID']}", dc=dc)
            for session in self.call("GET", "session/list", dc=dc):
                self.call("PUT", f"session/destroy/{session['ID']}", dc=dc)
        for agent in self.admitted[:2]:
            self.step("operator remove-agent", f"-datacenter={agent.configuration['datacenter']}", agent.node_name)
        self.step("operator datacenter forget", "dc3")
        self.cluster.advance(2)

    def follow_procedure(self, accessor):
        self.undo_and_remove(accessor)
        self.read_secrets()
        file = Path(self.mktemp())
        self.step("operator replace-secrets", "-delete-writers", f"-output={file}")
        self.token = file.read_text().strip()
        self.assertEqual(self.secrets_that_write_acls(), [])
        self.step("acl token replace")
        self.read_secrets()
        self.run_command("acl", "token", "replace", "-delete", statuses=(2,))
        self.run_command("acl", "token", "replace", "-delete", "-datacenter=dc2")
        self.read_secrets()
        for dc in DATACENTERS:
            self.operator = self.at[dc]
            self.step("peering delete", "-name=own")
        self.step("operator rotate-gossip-key")
        self.step("connect ca replace-key -distrust")
        for dc in DATACENTERS:
            self.assertEqual(self.ask(self.operator, "GET", f"/v1/snapshot?dc={dc}").status, 200)

    def test_nothingGivesAccess(self):
        """Nothing that the token has made or fetched gives access afterwards, and the cluster's own agents work."""
        leaked = self.call("PUT", "acl/token", MANAGEMENT)
        self.call("PUT", "acl/token", READER)
        self.call("PUT", "acl/token", READER | {"Local": True}, dc="dc2")
        self.use_for_everything(leaked["SecretID"])
        self.assertEqual(len(self.remaining_access()), 13)
        self.follow_procedure(leaked["AccessorID"])
        self.cluster.advance(30)  # the agents' caches of tokens, and the former token for DNS between datacenters
        self.assertEqual(self.remaining_access(), set())
        self.assertEqual({self.works(agent) for agent in self.honest}, {True})
