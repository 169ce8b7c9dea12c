"""Access control across whole agents: a token has the same permissions at all agents and in all datacenters."""

from typing import Any

from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, ask
from txconsul.testing import MemoryAgent, MemoryCluster

#: Agents keep for so many seconds what they know of a token (C{acl.token_ttl}).
TOKEN_SECONDS = 30


class AccessTests(SynchronousTestCase):
    """Two datacenters with a server and a client agent each; tokens are made in the first."""

    def start(self, **acl: Any) -> MemoryCluster:
        """Start both datacenters."""
        tokens = {"initial_management": ROOT, "agent": ROOT, "replication": ROOT}
        keys = {"enabled": True, "default_policy": "deny", "tokens": tokens, **acl}
        configuration = {"primary_datacenter": "dc1", "acl": keys}
        cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2"), configuration=configuration).start()
        self.addCleanup(cluster.stop)
        cluster.advance(10)
        return cluster

    def check_everywhere(self, **acl: Any) -> None:
        """The permissions of a token's policies and roles apply at every agent, until the token is deleted."""
        cluster = self.start(**acl)
        server = cluster["server1"]
        policy = {
            "Name": "shop",
            "Rules": 'key_prefix "shop/" { policy = "write" } agent_prefix "" { policy = "read" }',
        }
        self.assertEqual(ask(server, "PUT", "acl/policy", policy).status, 200)
        self.assertEqual(ask(server, "PUT", "acl/role", {"Name": "shop", "Policies": [{"Name": "shop"}]}).status, 200)
        made = [ask(server, "PUT", "acl/token", {kind: [{"Name": "shop"}]}).json() for kind in ("Policies", "Roles")]
        cluster.advance(5)

        def statuses() -> set[tuple[int, ...]]:
            """The statuses of an allowed write, a forbidden write, and a read that the agent itself authorizes."""
            asked = (("PUT", "kv/shop/a"), ("PUT", "kv/b"), ("GET", "agent/self"))
            return {
                tuple([ask(agent, method, path, "", token["SecretID"]).status for method, path in asked])
                for agent in cluster.agents.values()
                for token in made
            }

        self.assertEqual(statuses(), {(200, 403, 200)})
        for token in made:
            self.assertEqual(ask(cluster["dc2-client1"], "DELETE", f"acl/token/{token['AccessorID']}").status, 200)
        cluster.advance(TOKEN_SECONDS + 5)
        self.assertEqual(statuses(), {(403, 403, 403)})

    def test_notToldEverywhere(self) -> None:
        """Servers log a warning if only some of them have access control enabled."""
        logged: list[str] = []

        def observe(event: Any) -> None:
            logged.append(formatEvent(event))

        globalLogPublisher.addObserver(observe)
        self.addCleanup(globalLogPublisher.removeObserver, observe)
        cluster = self.start()
        self.assertFalse([line for line in logged if "acl.enabled" in line])
        other = cluster.add(server=True)
        other.configuration["acl"] = {}
        other.start()
        cluster.advance(10)
        said = {line for line in logged if "acl.enabled" in line}
        self.assertEqual(
            {line.partition(":")[0].replace(".dc1", "") for line in said},
            {
                f"acl.enabled is false at server {other.name}, and true here",
                "acl.enabled is true at server server1, and false here",
            },
        )

    def test_leafOfRevokedToken(self) -> None:
        """An agent returns no cached certificate to a token that has lost its permission."""
        cluster = self.start()
        agents = [cluster["server1"], cluster["client1"]]
        policy = {"Name": "web", "Rules": 'service "web" { policy = "write" }'}
        id = ask(agents[0], "PUT", "acl/policy", policy).json()["ID"]
        secret = ask(agents[0], "PUT", "acl/token", {"Policies": [{"Name": "web"}]}).json()["SecretID"]
        path = "agent/connect/ca/leaf/web"
        self.assertEqual([ask(one, "GET", path, secret=secret).status for one in agents], [200, 200])
        changed = {**policy, "Rules": 'service "web" { policy = "read" }'}
        self.assertEqual(ask(agents[0], "PUT", f"acl/policy/{id}", changed).status, 200)
        cluster.advance(TOKEN_SECONDS + 5)
        self.assertEqual([ask(one, "GET", path, secret=secret).status for one in agents], [403, 403])

    def test_limitedPolicy(self) -> None:
        """
        A policy that is limited to one datacenter grants its permissions only at the agents of that datacenter,
        although the token was created in dc1.
        """
        cluster = self.start()
        for where in ("dc1", "dc2"):
            rules = f'key_prefix "{where}/" {{ policy = "write" }}'
            policy = {"Name": where, "Datacenters": [where], "Rules": rules}
            self.assertEqual(ask(cluster["server1"], "PUT", "acl/policy", policy).status, 200)
        links = [{"Name": "dc1"}, {"Name": "dc2"}]
        secret = ask(cluster["server1"], "PUT", "acl/token", {"Policies": links}).json()["SecretID"]
        cluster.advance(5)
        for name, agent in cluster.agents.items():
            here = "dc2" if name.startswith("dc2") else "dc1"
            statuses = {key: ask(agent, "PUT", f"kv/{key}/a", "", secret).status for key in ("dc1", "dc2")}
            self.assertEqual(statuses, {"dc1": 403, "dc2": 403, here: 200}, name)

    def test_tokensThere(self) -> None:
        """
        Without token replication, a token has the same permissions at every agent of both datacenters until it is
        deleted.
        """
        self.check_everywhere()

    @slow
    def test_tokensReplicated(self) -> None:
        """
        With token replication, a token has the same permissions at every agent of both datacenters until it is deleted.
        """
        self.check_everywhere(enable_token_replication=True)


class NewClusterTests(SynchronousTestCase):
    """A first leader with a slow disk writes the initial ACL objects one after the other."""

    def start(self, **tokens: str) -> MemoryAgent:
        """Start a server, and return as soon as it leads."""
        cluster = MemoryCluster(1, configuration={"acl": {"enabled": True, "default_policy": "deny", "tokens": tokens}})
        cluster["server1"].disk.sync_seconds = lambda: 0.5
        self.cluster = cluster.start()
        self.addCleanup(cluster.stop)
        return cluster["server1"]

    def assert_complete(self, server: MemoryAgent, secret: str) -> None:
        """The first request with a management token sees the anonymous token."""
        tokens = ask(server, "GET", "acl/tokens", secret=secret).json()
        self.assertIn("Anonymous Token", [token["Description"] for token in tokens])

    def test_initialToken(self) -> None:
        """
        The first request with the initial management token already sees the anonymous token, even if the disk is slow.
        """
        server = self.start(initial_management=ROOT)
        assert server.agent is not None
        tokens = server.agent.server.store.acl_tokens
        self.cluster.until(lambda: tokens.with_secret(ROOT)[1] is not None)
        self.assert_complete(server, ROOT)

    def test_bootstrap(self) -> None:
        """
        The first request with the token from an ACL bootstrap already sees the anonymous token, even if the disk is
        slow.
        """
        server = self.start()
        self.assert_complete(server, ask(server, "PUT", "acl/bootstrap", secret="").json()["SecretID"])

    def test_bootstrapWithInitialToken(self) -> None:
        """A bootstrap cannot come before the configured token, which would give anybody a management token."""
        server = self.start(initial_management=ROOT)
        self.assertEqual(ask(server, "PUT", "acl/bootstrap", secret="").status, 403)
