"""Cached responses and waiting requests follow the permissions of their token, with the default ACL settings."""

from tests import slow
from tests.clusters import MemoryClusterTestCase

ROOT, APP = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a", "00000000-aaaa-4aaa-8aaa-000000000002"
RULES = """
node_prefix "" { policy = "read" }
service "db" { policy = "read" }
event_prefix "" { policy = "read" }
peering = "read"
"""
CACHED = "catalog/service/db?cached"


@slow
class ChangedPermissionsTests(MemoryClusterTestCase):
    """A server and a client agent, and a token that may read the service C{db}."""

    def setUp(self):
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}
        self.start(1, 1, configuration={"acl": acl})
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]
        self.cluster.advance(5)
        self.write("catalog/register", {"Node": "box", "Address": "192.0.2.1", "Service": {"Service": "db"}})
        self.policy = self.write("acl/policy", {"Name": "app", "Rules": RULES})["ID"]
        self.accessor = self.write("acl/token", {"SecretID": APP, "Policies": [{"Name": "app"}]})["AccessorID"]

    def write(self, path, body=b"", method="PUT"):
        """Make a change at the server."""
        response = self.server.ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.text)
        return response.json()

    def read(self, agent, path):
        """Start a read with the token."""
        return agent.request("GET", f"/v1/{path}", b"", {"X-Consul-Token": APP})

    def get(self, agent, path):
        """Read with the token."""
        return self.cluster.result(self.read(agent, path))

    def wait(self, agent, path):
        """Start a blocking query."""
        waiting = self.read(agent, f"{path}?index={self.get(agent, path).index}")
        self.cluster.advance(1)
        self.assertNoResult(waiting)
        return waiting

    def revoke(self):
        """Take all permissions away."""
        self.write(f"acl/policy/{self.policy}", {"Name": "app", "Rules": ""})

    def counts(self):
        """How many instances the token gets from the cache of each agent."""
        return [len(self.get(agent, CACHED).json()) for agent in (self.server, self.client)]

    def test_cached(self):
        """
        Cached responses follow a revoked permission at once, without waiting for C{acl.token_ttl}. A deleted token gets
        status 403 and is no longer watched.
        """
        self.assertEqual(self.counts(), [1, 1])
        self.cluster.advance(1)
        self.revoke()
        self.cluster.advance(0.1)
        self.assertEqual(self.counts(), [0, 0])
        self.write(f"acl/token/{self.accessor}", method="DELETE")
        self.cluster.advance(0.1)
        self.assertEqual([self.get(agent, CACHED).status for agent in (self.server, self.client)], [403, 403])
        self.assertEqual(len(self.client.agent.delegate.door.token_watches), 0)

    def test_ownToken(self):
        """A blocking query for the token itself waits until the token changes."""
        waiting = self.wait(self.client, "acl/token/self")
        self.write(f"acl/token/{self.accessor}", {"Description": "changed"})
        self.assertEqual(self.cluster.result(waiting).json()["Description"], "changed")

    def test_otherServers(self):
        """
        If the server does not end queries when a token changes, like Consul and earlier releases, the client agent's
        cached response still follows a revocation within about 35 seconds.
        """
        self.patch(self.server.agent.delegate.door.token_watches, "watch", lambda secret, callback: None)
        self.assertEqual(len(self.get(self.client, CACHED).json()), 1)
        self.cluster.advance(1)
        self.revoke()
        self.cluster.advance(1)
        self.assertEqual(len(self.get(self.client, CACHED).json()), 1)
        self.cluster.advance(35)
        self.assertEqual(self.get(self.client, CACHED).json(), [])

    def test_blocking(self):
        """
        All blocking queries with a token end when its permissions are revoked. Creating other tokens and policies ends
        none of them.
        """
        waiting = [self.wait(agent, "catalog/service/db") for agent in (self.server, self.client, self.client)]
        peerings = self.wait(self.server, "peerings")
        self.write("acl/policy", {"Name": "other", "Rules": RULES})
        self.write("acl/token", {"Policies": [{"Name": "app"}]})
        self.cluster.advance(5)
        for query in (*waiting, peerings):
            self.assertNoResult(query)
        self.revoke()
        self.cluster.advance(0.1)
        self.assertEqual([self.successResultOf(query).json() for query in waiting], [[], [], []])
        self.assertEqual(self.successResultOf(peerings).status, 403)
        self.assertEqual(len(self.server.agent.delegate.door.token_watches), 0)

    def test_events(self):
        """A request that waits for user events gets none that its token may no longer read."""
        waiting = self.wait(self.server, "event/list")
        self.revoke()
        self.write("event/fire/deploy")
        self.cluster.advance(5)
        self.assertNoResult(waiting)
        waiting.addErrback(lambda _: None).cancel()

    def test_preparedQuery(self):
        """A prepared query's cached result is fetched again after five seconds, but stays while no server responds."""
        self.write("query", {"Name": "db", "Service": {"Service": "db"}}, "POST")
        path = "query/db/execute?cached"
        self.get(self.client, path)
        self.cluster.advance(1)
        self.write("catalog/register", {"Node": "two", "Address": "192.0.2.2", "Service": {"Service": "db"}})
        self.assertEqual(len(self.get(self.client, path).json()["Nodes"]), 1)
        self.cluster.advance(5)
        self.assertEqual(len(self.get(self.client, path).json()["Nodes"]), 2)
        self.cluster.part(["server1"], ["client1"])
        for _ in range(3):
            self.cluster.advance(40)
            self.assertEqual(len(self.cluster.result(self.read(self.client, path), 0.6).json()["Nodes"]), 2)
        self.cluster.mend()
