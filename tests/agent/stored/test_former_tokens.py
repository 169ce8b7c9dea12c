"""A client agent drops a registration's former token, and finds out that a stored token was deleted."""

from unittest.mock import Mock

import msgspec
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ask
from tests.agent.stored.restarting import WEB, RestartingTestCase
from txconsul.agent.stored.items import secret_hash
from txconsul.agent.tokens.former_tokens import FormerTokens, TokenHolders

BOTH = WEB + ' service "api" { policy = "write" } service "web-sidecar-proxy" { policy = "write" }'
SIDECAR = {"port": 80, "connect": {"sidecar_service": {}}}


class _TokensTestCase(RestartingTestCase):
    """@ivar old: the secret that C{web} is registered with in a file, and has got its certificate with."""

    def setUp(self):
        self.begin()
        self.old, self.new, self.own = (self.token(BOTH)["SecretID"] for _ in range(3))
        self.restart(web=self.old)
        self.assertEqual(self.leaf(self.old), 200)
        self.cluster.advance(1)

    def restart(self, has_sidecar=False, **tokens):
        """Start the agent again, with a token for each of its services."""
        self.client.kill()
        fields = SIDECAR if has_sidecar else {}
        self.client.configuration["services"] = [{"name": name, "token": one, **fields} for name, one in tokens.items()]
        self.client.start()
        self.cluster.advance(5)

    def register(self, secret, name="web", **fields):
        response = ask(self.client, "PUT", "agent/service/register", {"Name": name, **fields}, secret)
        self.assertEqual(response.status, 200)
        self.cluster.advance(1)

    def leaf(self, secret, name="web"):
        return ask(self.client, "GET", f"agent/connect/ca/leaf/{name}", secret=secret).status

    def is_stored(self, secret):
        self.cluster.advance(1)
        return any(secret_hash(secret).encode() in self.disk.contents[name] for name in self.files("token"))

    def delete(self, secret):
        accessor = ask(self.server, "GET", "acl/token/self", secret=secret).json()["AccessorID"]
        self.assertEqual(ask(self.server, "DELETE", f"acl/token/{accessor}").status, 200)


@slow
class FormerTokenTests(_TokensTestCase):
    """The token of a registration is replaced."""

    def test_replaced(self):
        """The former token gets no private key after a restart without servers."""
        self.register(self.new)
        self.leaf(self.new)
        self.cluster.advance(1)
        self.stop_servers()
        self.restart(web=self.new)
        self.assertEqual([self.leaf(secret) == 200 for secret in (self.old, self.new)], [False, True])

    def test_replacedInFile(self):
        """A token that was replaced in a file across a restart is dropped."""
        self.restart(web=self.new)
        self.assertFalse(self.is_stored(self.old))

    def test_outage(self):
        """The former token is dropped only when a server responds."""
        self.stop_servers()
        self.restart(web=self.new)
        self.cluster.advance(20)
        self.assertTrue(self.is_stored(self.old))
        self.server.start()
        self.cluster.advance(60)
        self.assertFalse(self.is_stored(self.old))

    def test_sameToken(self):
        """A registration with the same token drops nothing."""
        self.register(self.old, Port=81)
        self.restart(web=self.old)
        self.assertTrue(self.is_stored(self.old))

    def test_otherInstance(self):
        """Another instance of the service, with a token of its own, does not keep the former token."""
        self.register(self.own, ID="web2")
        self.register(self.new)
        self.assertFalse(self.is_stored(self.old))

    def roll(self, secret):
        """Add a second instance with a token, while the first one still asks for its certificate."""
        self.register(secret, ID="web2")
        self.assertEqual([self.leaf(secret), self.leaf(self.old)], [200, 200])
        self.cluster.advance(1)

    def restart_with_instance(self, secret):
        """Start the agent again, with only the second instance."""
        self.client.kill()
        self.client.configuration["services"] = [{"name": "web", "id": "web2", "token": secret}]
        self.client.start()
        self.cluster.advance(5)

    def deregister(self, id):
        self.assertEqual(ask(self.client, "PUT", f"agent/service/deregister/{id}", secret=self.own).status, 200)
        self.cluster.advance(1)

    def test_replacedInstance(self):
        """The token of a deregistered instance gets no private key without servers, and that of its successor does."""
        self.roll(self.new)
        self.deregister("web")
        self.stop_servers()
        self.restart_with_instance(self.new)
        self.assertEqual([self.leaf(secret) == 200 for secret in (self.old, self.new)], [False, True])

    def test_instanceReplacedInFile(self):
        """The token of an instance that is gone after a restart is dropped."""
        self.roll(self.new)
        self.restart_with_instance(self.new)
        self.assertFalse(self.is_stored(self.old))

    def test_successorWithSameToken(self):
        """The token of a deregistered instance stays if one of the remaining instances has it."""
        self.register(self.own, ID="web3")
        self.roll(self.old)
        self.deregister("web")
        self.assertTrue(self.is_stored(self.old))

    def test_successorUsesToken(self):
        """The token of a deregistered instance stays across a restart if an application goes on using it."""
        self.roll(self.new)
        self.deregister("web")
        self.leaf(self.old)
        self.cluster.advance(1)
        self.restart_with_instance(self.new)
        self.assertTrue(self.is_stored(self.old))

    def test_shared(self):
        """A token of two registrations is dropped with the second, also if that has used it in between."""
        self.register(self.old, "api")
        self.register(self.new)
        self.leaf(self.old, "api")
        self.assertTrue(self.is_stored(self.old))
        self.register(self.new, "api")
        self.assertFalse(self.is_stored(self.old))

    def test_otherApplication(self):
        """A former token stays if the application of another service has used it."""
        self.register(self.own, "api")
        self.leaf(self.old, "api")
        self.cluster.advance(1)
        self.restart(web=self.new, api=self.own)
        self.assertTrue(self.is_stored(self.old))

    def test_agent(self):
        """A former token stays if the agent itself uses it."""
        ask(self.client, "PUT", "agent/token/default", {"Token": self.old})
        self.register(self.new)
        self.assertTrue(self.is_stored(self.old))

    def test_proxy(self):
        """A former token stays until the proxy that has presented it presents another, also across a restart."""
        self.restart(has_sidecar=True, web=self.old)
        self.connect_proxy(self.old)
        self.restart(has_sidecar=True, web=self.new)
        self.assertTrue(self.is_stored(self.old))
        self.connect_proxy(self.new)
        self.cluster.advance(300)
        self.assertFalse(self.is_stored(self.old))

    def test_usedAfterProxy(self):
        """A former token that was dropped after a proxy had kept it is stored again by its next use."""
        self.register(self.old, Port=80, Connect={"SidecarService": {}})
        self.connect_proxy(self.old)
        self.register(self.new, Port=80, Connect={"SidecarService": {}})
        for secret in (self.old, self.new):
            self.connect_proxy(secret)
        self.cluster.advance(300)
        self.assertEqual((self.is_stored(self.old), self.leaf(self.old), self.is_stored(self.old)), (False, 200, True))

    def test_unusedSidecar(self):
        """A sidecar that was registered with the former token does not keep it."""
        for secret in (self.old, self.new):
            self.register(secret, Port=80, Connect={"SidecarService": {}})
        self.assertFalse(self.is_stored(self.old))

    def connect_proxy(self, secret):
        path = "agent/connect/ca/leaf/web?proxy-id=web-sidecar-proxy"
        self.assertEqual(ask(self.client, "GET", path, secret=secret).status, 200)
        self.cluster.advance(1)

    def test_cachedCertificate(self):
        """A request for a cached certificate stores the former token again, and it stays after a restart."""
        self.register(self.new)
        self.assertEqual((self.is_stored(self.old), self.leaf(self.old), self.is_stored(self.old)), (False, 200, True))
        self.restart(web=self.new)
        self.assertTrue(self.is_stored(self.old))

    def test_otherUse(self):
        """Any other request that the agent authorizes stores it again, also if the replacement was in a file."""
        self.restart(web=self.new)
        ask(self.client, "GET", "agent/service/web", secret=self.old)
        self.assertTrue(self.is_stored(self.old))

    def test_heartbeat(self):
        """An application that only updates its check with the former token keeps it."""
        self.register(self.new, Check={"CheckID": "alive", "TTL": "1h"})
        self.assertEqual(ask(self.client, "PUT", "agent/check/pass/alive", secret=self.old).status, 200)
        self.assertTrue(self.is_stored(self.old))

    def test_usedInOutage(self):
        """A former token that was used before a server has responded is not dropped."""
        self.stop_servers()
        self.restart(web=self.new)
        self.assertEqual(self.leaf(self.old), 200)
        self.server.start()
        self.cluster.advance(60)
        self.assertTrue(self.is_stored(self.old))


@slow
class VerificationTests(_TokensTestCase):
    """An application has a token of its own."""

    def test_knownSecret(self):
        """A deleted token is dropped within six minutes, although it is not the one that was used last."""
        for secret in (self.own, self.new):
            self.leaf(secret)
        self.delete(self.own)
        self.cluster.advance(360)
        self.assertEqual([*map(self.is_stored, (self.own, self.new))], [False, True])

    def test_unknownSecret(self):
        """A token whose secret is not known since a restart stays."""
        self.leaf(self.own)
        self.cluster.advance(1)
        self.restart(web=self.new)
        self.cluster.advance(360)
        self.assertTrue(self.is_stored(self.own))


class CheckTests(SynchronousTestCase):
    def test_onlyForLostRegistration(self):
        """The cluster is checked early for a stored token only once its service has another one."""
        item = Mock(key=secret_hash("old"), data=msgspec.msgpack.encode(TokenHolders(registrations=("web",))))
        stored, owners, checks = Mock(items=lambda kind: [item]), Mock(), []
        for owners.token_of.return_value in ("old", "new"):
            FormerTokens(stored, owners, Mock()).request_check()
            checks.append(stored.ask_server.call_count)
        self.assertEqual(checks, [0, 1])
