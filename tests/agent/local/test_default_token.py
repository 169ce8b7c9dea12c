"""What was registered without a token follows the agent's default token."""

from __future__ import annotations

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, acl, ask

RULES = 'service_prefix "" { policy = "write" } node_prefix "" { policy = "write" }'


@slow
class DefaultTokenTests(LoggingTestCase):
    def setUp(self):
        super().setUp()
        self.client = self.start(1, 1, acl=acl())["client1"]
        self.old, self.new = self.token(RULES), self.token(RULES)
        self.put("agent/token/agent", {"Token": self.token('node "client1" { policy = "write" }')["SecretID"]})
        self.put("agent/token/default", {"Token": self.old["SecretID"]})

    def put(self, path, body=b"", **secret):
        response = ask(self.client, "PUT", path, body, **secret)
        self.assertEqual(response.status, 200, response.text)

    def get(self, path):
        return ask(self.client, "GET", path).json()

    def rotate(self):
        self.put("agent/token/default", {"Token": self.new["SecretID"]})
        self.assertEqual(ask(self.client, "DELETE", f"acl/token/{self.old['AccessorID']}").status, 200)

    def resync(self):
        """Remove the node from the catalog, and let the agent register it again."""
        self.put("catalog/deregister", {"Node": "client1"})
        self.put("agent/token/dns", {"Token": "any"})  # each new token starts a comparison
        self.cluster.advance(10)

    def test_withoutToken(self):
        """Services and checks return to the catalog with the new default token."""
        self.put("agent/service/register", {"Name": "web"}, secret="")
        self.put("agent/check/register", {"Name": "disk", "TTL": "1h", "Status": "passing"}, secret="")
        self.rotate()
        self.resync()
        self.assertEqual([*self.get("catalog/node/client1")["Services"]], ["web"])
        self.assertIn("disk", [check["CheckID"] for check in self.get("health/node/client1")])

    def test_revokedToken(self):
        """A request's own token is never replaced, even if it was the default token too."""
        self.put("agent/service/register", {"Name": "header"}, secret=self.old["SecretID"])
        self.put(f"agent/service/register?token={self.old['SecretID']}", {"Name": "query"}, secret="")
        self.rotate()
        self.resync()
        self.assertEqual(self.get("catalog/node/client1")["Services"], {})

    def test_sidecar(self):
        """A sidecar gets its config entries with the new default token."""
        self.put("agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}, secret="")
        self.rotate()
        self.put("config", {"Kind": "service-defaults", "Name": "web", "Protocol": "http"})
        self.cluster.advance(2)
        self.assertEqual(self.get("agent/service/web-sidecar-proxy")["Proxy"]["Config"], {"protocol": "http"})

    def test_alias(self):
        """An alias of another node does not fail when the old token is deleted."""
        self.put("agent/check/register", {"Name": "alias", "AliasNode": "server1"}, secret="")
        self.cluster.advance(2)
        self.rotate()
        for _ in range(10):
            self.cluster.advance(0.2)
            self.assertEqual(self.get("agent/checks")["alias"]["Status"], "passing")
