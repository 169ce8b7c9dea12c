"""The tokens of an agent and of its proxies get to each part that uses them."""

from tests import slow
from tests.agent.cluster.envoys import SECRET
from tests.agent.cluster.memory_mesh import ACL, MeshTestCase
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.agent.lifecycle.one_agent import OneAgentTestCase
from tests.agent.stored.restarting import WEB, RestartingTestCase
from txconsul.agent.stored.items import secret_hash
from txconsul.agent.stored.unconfirmed import TRY_SECONDS
from txconsul.agent.tokens.token_use_sender import GATHER_SECONDS
from txconsul.api.methods.acl.token_use import report_token_use
from txconsul.connect.proxies.envoy_protobuf import LISTENER
from txconsul.testing.cache_disk import CacheDisk

MAX_AGE = 20


@slow
class AgentTokenTests(RestartingTestCase):
    def set_token(self, agent, kind, secret):
        self.assertEqual(ask(agent, "PUT", f"agent/token/{kind}", {"Token": secret}).status, 200)

    def test_default(self):
        """
        A request without a token uses the configured default token, is denied once that token is cleared, and works
        when it is set again. An agent without C{secure} accepts even the root token as its default.
        """
        access = acl()
        access["tokens"]["default"] = ROOT
        server = self.start(acl=access)["server1"]
        statuses = [server.ask("PUT", "/v1/kv/a").status]
        for secret in ("", ROOT):
            self.set_token(server, "default", secret)
            statuses.append(server.ask("PUT", "/v1/kv/a").status)
        self.assertEqual(statuses, [200, 403, 200])

    def test_dns(self):
        """
        After the agent's DNS token is cleared, DNS no longer returns an address that it has answered with the former
        token.
        """
        self.begin()
        self.assertEqual([self.resolve("db.service") for _ in range(2)], [["10.9.0.1"]] * 2)
        self.set_token(self.client, "dns", "")
        self.assertEqual(self.resolve("db.service"), [])

    def test_agent(self):
        """
        Node metadata that the catalog has refused for lack of a token is registered soon after the agent token is set.
        """
        access = acl() | {"tokens": {"initial_management": ROOT}}
        server = self.start(acl=access, node_meta={"rack": "a"})["server1"]
        self.assertEqual(ask(server, "GET", "catalog/nodes?node-meta=rack:a").json(), [])
        self.set_token(server, "agent", ROOT)
        self.cluster.advance(4)
        self.assertEqual(len(ask(server, "GET", "catalog/nodes?node-meta=rack:a").json()), 1)

    def test_stored(self):
        """
        A token that becomes the default after the agent has already resolved it still works after a restart without
        servers.
        """
        self.begin()
        secret = self.token(WEB)["SecretID"]
        ask(self.client, "GET", "agent/services", secret=secret)
        self.cluster.advance(2)
        self.set_token(self.client, "default", secret)
        self.cluster.advance(2)
        self.stop_servers()
        self.reboot()
        self.assertIn("web", ask(self.client, "GET", "agent/services", secret=secret).json())

    def test_usesShareReport(self):
        """An agent reports the uses of three different tokens to the server in a single call."""
        self.begin()
        resolver, asked = self.client.agent.context.token_resolver, self.server.agent.server.door.asked
        before = asked[report_token_use.name]
        for _ in range(3):
            accessor = self.token("")["AccessorID"]
            resolver.on_unseen_use(accessor)
        self.cluster.advance(GATHER_SECONDS + 1)
        self.assertEqual(asked[report_token_use.name] - before, 1)

    def test_withoutACLs(self):
        """Stored permissions are deleted at a start without ACLs."""
        self.begin()
        self.cluster.advance(2)
        self.assertTrue(self.files("token"))
        self.client.configuration["acl"] = acl(enabled=False)
        self.reboot()
        self.assertEqual(self.files("token"), [])

    def test_waitsOnce(self):
        """
        When the server is silent, an authorization request succeeds from stored data after only one wait of
        C{TRY_SECONDS}, not one wait for the token and another for the data.
        """
        self.begin()
        secret = self.token(WEB)["SecretID"]
        self.intend("allow")
        self.authorize(secret)
        self.cluster.advance(2)
        self.reboot()
        self.cluster.advance(5)
        self.server.kill(silent=True)
        started = self.cluster.clock.now
        self.assertTrue(self.authorize(secret))
        self.assertLess(self.cluster.clock.now - started, 1.5 * TRY_SECONDS)

    def test_defaultsOfProxy(self):
        """
        After a restart without servers, a client agent without a gRPC port still returns its sidecar proxy with the
        values from C{proxy-defaults}.
        """
        self.begin()
        ask(self.server, "PUT", "config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"a": "b"}})
        web = {"name": "web", "port": 80, "connect": {"sidecar_service": {}}, "token": ROOT}
        self.client.configuration["services"] = [web]
        ask(self.client, "PUT", "agent/reload")
        self.cluster.advance(2)
        self.assertTrue(self.client.agent._basic.proxy_tokens.has(ROOT))
        self.stop_servers()
        self.client.kill()
        self.client.start()
        self.cluster.advance(0.5)
        self.assertEqual(ask(self.client, "GET", "agent/service/web-sidecar-proxy").json()["Proxy"]["Config"]["a"], "b")


@slow
class ProxyTokenTests(MeshTestCase):
    """An Envoy has another token than its registration."""

    def setUp(self):
        self.disk = CacheDisk()
        self.start(cache_disk=self.disk, acl={**ACL, "token_ttl": "1h"}, cache={"persist_max_age": f"{MAX_AGE}s"})
        self.sidecar()
        self.token = self.ask("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]}).json()
        self.secret, self.client = self.token["SecretID"], self.cluster["client1"]
        self.assertTrue(self.connect(token=self.secret)[0].has[LISTENER])

    def is_stored(self):
        hash = secret_hash(self.secret).encode()
        return any(name.startswith("token-") and hash in data for name, data in self.disk.contents.items())

    def test_kept(self):
        """
        An Envoy's token stays stored beyond C{persist_max_age} after the Envoy disconnects, even if the service's
        certificate has since been read with another token.
        """
        self.disconnect()
        self.ask("GET", "agent/connect/ca/leaf/web")
        self.cluster.advance(2 * MAX_AGE)
        self.assertTrue(self.is_stored())

    def test_withoutCertificate(self):
        """The token of a gateway that needs no certificate is stored too."""
        self.gateway("terminating-gateway")
        identities = [{"ServiceName": "terminating-gateway"}]
        self.secret = self.ask("PUT", "acl/token", {"ServiceIdentities": identities}).json()["SecretID"]
        self.connect("terminating-gateway", token=self.secret)
        self.assertTrue(self.is_stored())

    def test_deregistered(self):
        """
        An agent stops keeping an Envoy's token as soon as the proxy's service is deregistered, even without servers,
        and does not take it up again later.
        """
        tokens = self.client.agent._basic.proxy_tokens
        self.assertTrue(tokens.has(self.secret))
        self.cluster.part(["client1"], ["server1"])
        self.ask("PUT", "agent/service/deregister/web")
        self.assertFalse(tokens.has(self.secret))
        self.cluster.mend()
        self.cluster.until(lambda: not self.client.agent.local.services, 30)
        self.deny("api")
        self.assertFalse(tokens.has(self.secret))

    def test_narrowed(self):
        """
        After an Envoy's token has lost its permissions, an agent that restarts without servers denies that token a
        write.
        """
        self.ask("PUT", f"acl/token/{self.token['AccessorID']}", {})
        self.deny("api")
        self.disconnect()
        self.cluster["server1"].kill()
        self.client.kill()
        web = {"name": "web", "port": 80, "connect": {"sidecar_service": {}}, "token": SECRET}
        self.client.configuration["services"] = [web]
        self.client.start()
        self.cluster.advance(0.5)
        response = ask(self.client, "PUT", "agent/service/deregister/web", secret=self.secret)
        self.assertEqual(response.status, 403)


class StoredTokenTests(OneAgentTestCase):
    def test_withoutACLs(self):
        """A service of the mesh gets the stored default token, even if the agent's settings have no ACLs."""
        self.begin(acl={"enabled": True, "enable_token_persistence": True})
        self.cluster.result(self.host.request("PUT", "/v1/agent/token/default", {"Token": "stored"}))
        self.stop()
        self.begin(acl={"enable_token_persistence": True})
        service = {"Name": "web", "Port": 80, "Connect": {"Native": True}}
        self.cluster.result(self.host.request("PUT", "/v1/agent/service/register", service))
        self.assertEqual(self.host.agent.local.services["web"].token, "stored")
