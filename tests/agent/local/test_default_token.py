"""What was registered without a token follows the agent's default token, or else uses the stored one."""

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
        """
        A service and a check that were registered without a token are synced with the new default token after the old
        one is deleted.
        """
        self.put("agent/service/register", {"Name": "web"}, secret="")
        self.put("agent/check/register", {"Name": "disk", "TTL": "1h", "Status": "passing"}, secret="")
        self.rotate()
        self.resync()
        self.assertEqual([*self.get("catalog/node/client1")["Services"]], ["web"])
        self.assertIn("disk", [check["CheckID"] for check in self.get("health/node/client1")])

    def test_revokedToken(self):
        """
        Services that were registered with an explicit token are no longer synced after that token is deleted, even if
        it was also the default token and a new default exists.
        """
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
        """
        An alias check of another node that was registered without a token keeps passing when the default token is
        replaced and the old one deleted.
        """
        self.put("agent/check/register", {"Name": "alias", "AliasNode": "server1"}, secret="")
        self.cluster.advance(2)
        self.rotate()
        for _ in range(10):
            self.cluster.advance(0.2)
            self.assertEqual(self.get("agent/checks")["alias"]["Status"], "passing")

    def register_all(self):
        """Register one object of each kind without a token, and return what the catalog then has."""
        web = {"Name": "web", "Port": 80, "Check": {"TTL": "1h"}, "Connect": {"SidecarService": {}}}
        self.put("agent/service/register", web, secret="")
        self.put("agent/check/register", {"Name": "disk", "TTL": "1h", "Status": "passing"}, secret="")
        self.put("agent/service/maintenance/web?enable=true", secret="")
        self.put("agent/maintenance?enable=true", secret="")
        self.cluster.advance(2)
        self.assertEqual(len(self.listed()), 8)
        return self.listed()

    def listed(self):
        checks = {check["CheckID"] for check in self.get("health/node/client1")}
        return {*self.get("catalog/node/client1")["Services"], *checks} - {"serfHealth"}

    def set_default(self, secret):
        self.put("agent/token/default", {"Token": secret})

    def test_storedToken(self):
        """
        Services and checks that were registered without a token are synced with the default token of that time if the
        present default token is empty, too narrow or unknown.
        """
        expected = self.register_all()
        for secret in ("", self.token('key "a" { policy = "read" }')["SecretID"], "unknown"):
            self.set_default(secret)
            self.resync()
            self.assertEqual(self.listed(), expected)

    def test_secret(self):
        """
        The former default token that is stored with a registration appears in no log line and no response of the agent,
        even when syncing with it is denied.
        """
        self.register_all()
        self.rotate()
        self.set_default("")
        self.resync()
        self.assertTrue(self.lines("blocked by ACLs"))
        paths = ("services", "checks", "self", "service/web-sidecar-proxy", "health/service/id/web")
        self.assertNotIn(self.old["SecretID"], repr([self.lines(), *(self.get(f"agent/{path}") for path in paths)]))

    def test_ownTokenDeleted(self):
        """A sidecar whose own token was deleted is not synced with the default token, while its service still is."""
        sidecar = {"SidecarService": {"Token": self.new["SecretID"]}}
        self.put("agent/service/register", {"Name": "web", "Port": 80, "Connect": sidecar}, secret="")
        ask(self.client, "DELETE", f"acl/token/{self.new['AccessorID']}")
        self.resync()
        self.assertEqual(self.listed(), {"web"})

    def test_anonymous(self):
        """A service whose stored default token was deleted is still synced if the anonymous token may register it."""
        self.put("agent/service/register", {"Name": "web"}, secret="")
        self.put("acl/token/00000000-0000-0000-0000-000000000002", {"Policies": self.old["Policies"]})
        self.rotate()
        self.set_default("")
        self.resync()
        self.assertEqual(self.listed(), {"web"})

    def test_reads(self):
        """Sidecars and aliases read with the stored token if the default token is denied or empty."""
        self.register_all()
        self.put("agent/check/register", {"Name": "alias", "AliasNode": "server1"}, secret="")
        for secret, protocol in (("unknown", "http"), ("", "grpc")):
            self.set_default(secret)
            self.cluster.advance(2)
            self.put("config", {"Kind": "service-defaults", "Name": "web", "Protocol": protocol})
            self.cluster.advance(2)
            self.assertEqual(self.get("agent/service/web-sidecar-proxy")["Proxy"]["Config"], {"protocol": protocol})
            self.assertEqual(self.get("agent/checks")["alias"]["Status"], "passing")

    def test_customizations(self):
        """
        A proxy's custom Envoy JSON reaches the catalog if the stored default token has C{mesh:write}, although the
        present one does not. If neither has it, the proxy is registered without that JSON.
        """
        wide, config = self.token(RULES + ' mesh = "write"'), {"envoy_local_cluster_json": "{}"}
        self.set_default(wide["SecretID"])
        proxy = {"DestinationServiceName": "web", "Config": config}
        self.put("agent/service/register", {"Name": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy}, secret="")
        for stored, present, expected in ((wide, self.new["SecretID"], config), (self.old, "unknown", {})):
            self.put(f"acl/token/{wide['AccessorID']}", {"Policies": stored["Policies"]})
            self.set_default(present)
            self.resync()
            self.assertEqual(self.get("catalog/service/p")[0]["ServiceProxy"].get("Config", {}), expected)
