"""Certificates and permissions that a client agent has stored: whole agents with TLS and ACLs, and restarts."""

from unittest.mock import patch

from cryptography import x509
from twisted.internet.defer import maybeDeferred

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.issued import BEHIND, CA, SERVER, VERIFIED, Files
from tests.net.tls.issued import authority
from txconsul.agent.certificates.automatic import CHECK_SECONDS
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk
from txconsul.testing.memory_agent import BEGAN_UTC

ROOT = {"X-Consul-Token": "root"}
SECRET = "7d1c0e0a-3b0e-4f0b-9a53-0c9d8f6f1a11"
WEB = {"X-Consul-Token": SECRET}
ACL = {"enabled": True, "default_policy": "deny", "token_ttl": "5s"}
OTHER_CA = authority("Another CA")
NEW_ROOT = {"Provider": "consul", "Config": {"PrivateKeyBits": 384}}


class _Restarts(Files):
    """A client with a disk for its cache."""

    def make(self, servers=1):
        self.cluster = MemoryCluster(servers, 1)
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]
        self.disk = self.client.cache_disk = CacheDisk()
        for agent in self.cluster.agents.values():
            agent.wall_offset = openssl_time() - BEHIND - BEGAN_UTC - self.cluster.clock.now

    def start(self):
        self.cluster.start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(3)

    def reboot(self, downtime=0.0):
        """The client loses power, and starts again."""
        self.client.kill(silent=True)
        self.client.wall_offset += downtime
        self.client.start()

    def wait_for_ports(self, seconds=0.2):
        self.cluster.result(self.client.agent.listening, seconds)

    def rebuild_server(self):
        self.server.kill()
        self.server.rebuild("11111111-2222-3333-4444-555555555555")
        self.server.start()
        self.cluster.until(lambda: self.server.leads)
        self.cluster.advance(1)

    def stored(self, kind):
        return [name for name in self.disk.contents if name.startswith(kind)]


@slow
class OwnCertificateTests(_Restarts):
    """The certificate from C{auto_encrypt}."""

    def setUp(self):
        self.make()
        self.server.configuration["tls"] = {"defaults": {**self.files(SERVER), **VERIFIED}}
        self.server.configuration["auto_encrypt"] = {"allow_tls": True}
        self.client.configuration["tls"] = {"defaults": {**self.files(), "verify_outgoing": True}}
        self.client.configuration["auto_encrypt"] = {"tls": True}

    def start(self):
        super().start()
        self.first = self.certificate()

    def certificate(self):
        return self.client.agent.tls.certificate

    def assert_writes(self):
        self.assertEqual(self.client.ask("PUT", "/v1/kv/a", "1").text, "true")

    def assert_replaced(self, seconds):
        """The client gets another certificate in time, and has that after the next restart."""
        self.cluster.advance(seconds)
        second = self.certificate()
        self.assertNotIn(second, (None, self.first))
        self.assert_writes()
        self.reboot()
        self.cluster.advance(15)
        self.assertEqual(self.certificate(), second)

    def test_withoutServers(self):
        """
        A client that restarts while the server is down opens its ports at once with its stored certificate, and keeps
        that certificate when the server returns.
        """
        self.start()
        self.server.kill()
        self.reboot()
        self.wait_for_ports()
        self.cluster.advance(20)
        self.assertEqual(self.client.agent.stored.in_use, 2)  # with the roots
        self.server.start()
        self.cluster.advance(40)
        self.assert_writes()
        self.assertEqual((self.certificate(), self.client.agent.stored.in_use), (self.first, 0))

    def test_poolNotOpen(self):
        """The time over which certificate requests are spread is 0 while the gossip pool has no node yet."""
        self.start()
        with patch.object(self.client.agent.pools.lan, "node", None):
            self.assertEqual(self.client.agent._requests.signing.spread(), 0)

    def test_expired(self):
        """An expired certificate is not used. A new one comes within ten seconds after the servers."""
        self.server.configuration["connect"] = {"ca_config": {"leaf_cert_ttl": "1h"}}
        self.start()
        self.server.kill()
        self.reboot(3601)
        self.cluster.advance(200)
        self.assertIsNone(self.certificate())
        self.assertEqual(self.stored("agent"), [])
        self.server.start()
        self.cluster.until(lambda: self.server.leads)
        self.cluster.until(lambda: self.certificate() is not None, 10)

    def test_names(self):
        """
        After a change of C{dns_san}, a client starts with its stored certificate while the server is down, and gets one
        with the new name when the server returns.
        """
        self.start()
        self.server.kill()
        self.client.configuration["auto_encrypt"]["dns_san"] = ["web.example"]
        for _ in range(2):
            self.reboot()
            self.wait_for_ports()
            self.cluster.advance(3)
        self.server.start()
        self.assert_replaced(20)
        names = self.certificate().extensions.get_extension_for_class(x509.SubjectAlternativeName)
        self.assertIn("web.example", names.value.get_values_for_type(x509.DNSName))

    def test_renamed(self):
        """A client that restarts under another node name does not use its stored certificate."""
        self.start()
        self.server.kill()
        self.client.configuration["node_name"] = "other"
        self.reboot()
        self.cluster.advance(3)
        self.assertIsNone(self.certificate())

    def test_otherAuthority(self):
        """A CA that was removed from C{ca_file} is not trusted, although the servers had sent it."""
        self.start()
        self.client.configuration["tls"]["defaults"].update(self.files(trusted=OTHER_CA))
        self.reboot()
        self.cluster.advance(5)
        self.assertEqual(self.client.ask("GET", "/v1/kv/a").status, 500)

    @slow
    def test_refused(self):
        """
        A client replaces its stored certificate after its server was rebuilt without its data and refuses that
        certificate.
        """
        self.start()
        self.rebuild_server()
        self.reboot()
        self.assert_replaced(12)

    @slow
    def test_outdatedRoots(self):
        """
        After its server was rebuilt, a restarted client gets one new certificate, and does not replace it again because
        of the old cluster's stored roots.
        """
        self.start()
        self.rebuild_server()
        self.reboot()
        self.cluster.until(lambda: self.certificate() not in (None, self.first))
        second = self.certificate()
        self.cluster.advance(40)
        self.assertEqual(self.certificate(), second)

    def test_otherCluster(self):
        """
        A client replaces its stored certificate after its server was rebuilt, even if the server does not verify the
        certificates of clients.
        """
        self.server.configuration["tls"]["defaults"]["verify_incoming"] = False
        self.start()
        self.rebuild_server()
        self.reboot()
        self.assert_replaced(3)

    @slow
    def test_storedAuthority(self):
        """
        A client without C{ca_file} gets a new certificate after a restart, although its rebuilt server has another CA
        than the stored one.
        """
        self.client.configuration["tls"] = {}
        self.start()
        self.server.configuration["tls"]["defaults"].update(
            self.files(authority("server.dc1.consul", OTHER_CA), OTHER_CA)
        )
        self.rebuild_server()
        self.reboot()
        self.assert_replaced(12)

    @slow
    def test_receivedAuthority(self):
        """Without C{ca_file}, a running client with an expired certificate asks only servers of its known CA."""
        self.client.configuration["tls"] = {}
        self.start()
        self.server.configuration["tls"]["defaults"].update(
            self.files(authority("server.dc1.consul", OTHER_CA), OTHER_CA)
        )
        self.rebuild_server()
        self.client.wall_offset += 4 * 24 * 3600
        self.cluster.advance(CHECK_SECONDS + 10)
        self.assertEqual(self.certificate(), self.first)

    def test_settingsOfServers(self):
        """
        A client with a stored certificate learns that the server has turned C{verify_server_hostname} on at the next
        renewal, not at its restart.
        """
        self.server.configuration["tls"] = {"defaults": {**self.files(SERVER, CA), "verify_incoming": True}}
        self.start()
        self.server.kill()
        self.server.configuration["tls"]["defaults"].update(VERIFIED)
        self.server.start()
        self.reboot()
        self.cluster.advance(15)
        self.assertFalse(self.client.agent.tls.verify_server_hostname)
        self.server.ask("PUT", "/v1/connect/ca/configuration", NEW_ROOT)
        self.cluster.until(lambda: self.client.agent.tls.verify_server_hostname, 35)


class _WithService(_Restarts):
    """The service C{web} has a token and a leaf certificate."""

    def start(self, servers=1, **acl):
        self.make(servers)
        for server in self.cluster.servers:
            server.configuration["acl"] = {**ACL, "tokens": {"initial_management": "root"}}
            server.configuration["connect"] = {"enabled": True, "ca_config": {"leaf_cert_ttl": "1h"}}
        self.client.configuration["acl"] = {**ACL, **acl}
        self.client.configuration["services"] = [{"name": "web", "port": 80, "connect": {"native": True}}]
        super().start()
        self.accessor = self.make_token()
        self.first = self.leaf().json()["CertPEM"]
        self.cluster.advance(1)

    def make_token(self, secret=SECRET, service="web", **fields):
        token = {"SecretID": secret, "ServiceIdentities": [{"ServiceName": service}], **fields}
        return self.server.ask("PUT", "/v1/acl/token", token, ROOT).json()["AccessorID"]

    def leaf(self, name="web", headers=WEB):
        return self.client.ask("GET", f"/v1/agent/connect/ca/leaf/{name}", headers=headers)

    def reboot_alone(self, downtime=0.0, silent=False):
        for server in self.cluster.servers:
            server.kill(silent=silent)
        self.reboot(downtime)
        self.wait_for_ports()

    def sees_service(self, headers=WEB):
        response = self.client.ask("GET", "/v1/agent/services", headers=headers)
        return response.status == 200 and "web" in response.json()


@slow
class LeafTests(_WithService):
    """Leaf certificates."""

    def test_withoutServers(self):
        """
        While the server is down, a restarted client returns the stored certificate and its age, but only to the token
        that had fetched it. The certificate stays when the server returns, and the token's secret is not on the disk.
        """
        self.start()
        self.reboot_alone(100)
        response = self.leaf()
        self.assertEqual(response.json()["CertPEM"], self.first)
        self.assertApproximates(int(response.headers["age"]), 103, 3)
        self.assertEqual(self.leaf(headers={}).status, 403)
        self.assertEqual(self.leaf(headers=ROOT).status, 403)
        self.server.start()
        self.cluster.advance(45)
        response = self.leaf()
        self.assertEqual((response.json()["CertPEM"], response.headers["x-cache"]), (self.first, "MISS"))
        self.assertEqual(self.client.agent.stored.in_use, 0)
        self.assertNotIn(SECRET.encode(), b"".join(self.disk.contents.values()))

    def test_expired(self):
        """A stored leaf certificate is not used after it has expired."""
        self.start()
        self.reboot_alone(3601)
        self.assertEqual(self.leaf().status, 500)

    def test_maximumAge(self):
        """
        While the server is down, a client stops returning a stored certificate once C{cache.persist_max_age} has
        passed.
        """
        self.start(down_policy="allow")
        self.client.configuration["cache"] = {"persist_max_age": "30s"}
        self.reboot_alone()
        self.assertEqual(self.leaf().status, 200)
        self.cluster.advance(30)
        self.assertEqual(self.leaf().status, 500)

    def test_newRoot(self):
        """A stored leaf outlasts a root change, and a restarted agent returns it without waiting for silent servers."""
        self.change_root_while_unused()
        self.reboot_alone(silent=True)
        self.cluster.advance(3)
        self.assertTrue(self.sees_service())
        started = self.cluster.clock.now
        self.assertEqual(self.leaf().json()["CertPEM"], self.first)
        self.assertLess(self.cluster.clock.now - started, 0.5)

    def change_root_while_unused(self):
        self.start()
        self.reboot()
        self.cluster.advance(3)
        self.server.ask("PUT", "/v1/connect/ca/configuration", NEW_ROOT, ROOT)
        self.cluster.advance(1)

    def test_renewedEarly(self):
        """
        A stored leaf certificate that is first requested after a change of the root is renewed, and the new one
        replaces it on the disk.
        """
        self.change_root_while_unused()
        self.leaf()
        self.cluster.advance(1)
        self.reboot_alone()
        self.assertNotEqual(self.leaf().json()["CertPEM"], self.first)

    def test_droppedRoot(self):
        """A stored leaf is deleted with its root, even if nothing has asked for it since the start."""
        self.change_root_while_unused()
        with patch("txconsul.leader.mesh.ca.CertificateAuthority._leaf_seconds", return_value=0):
            self.server.kill()
            self.server.start()
            self.cluster.advance(20)
        self.assertEqual(len(self.server.ask("GET", "/v1/connect/ca/roots").json()["Roots"]), 1)
        self.assertEqual(self.stored("leaf"), [])

    def test_beforeItsRoot(self):
        """A certificate that arrives before its root replaces the stored one when the root arrives."""
        self.start()
        leaves, change = self.client.agent.leaves, {**NEW_ROOT, "ForceWithoutCrossSigning": True}
        leaves._watching.cancel()
        self.server.ask("PUT", "/v1/connect/ca/configuration", change, ROOT)
        self.client.wall_offset += 3400
        self.leaf()
        self.cluster.advance(1)
        leaves._watching = None
        leaves._follow_roots()
        self.cluster.advance(1)
        self.reboot_alone()
        self.assertNotEqual(self.leaf().json()["CertPEM"], self.first)

    def test_otherCluster(self):
        """
        After its server was rebuilt, a restarted client answers even the first request with a certificate from the new
        root.
        """
        self.start()
        self.rebuild_server()
        self.make_token()
        self.reboot()
        self.wait_for_ports()
        root = self.server.ask("GET", "/v1/connect/ca/roots").json()["Roots"][0]["RootCert"]
        read_certificate(self.leaf().json()["CertPEM"]).verify_directly_issued_by(read_certificate(root))

    def test_gateways(self):
        """
        The certificates of a mesh gateway and of a terminating gateway's service, and the token that the gateway used,
        still work after a restart while the server is down.
        """
        self.start()
        for kind in ("mesh-gateway", "terminating-gateway"):
            self.client.configuration["services"].append({"name": kind, "kind": kind, "port": 8443})
        self.reboot()
        self.cluster.advance(3)
        self.client.agent._requests.on_proxy_authorized("terminating-gateway", "root")
        self.client.agent.leaves.keep_for("terminating-gateway", "legacy")

        def certificates():
            leaves = self.client.agent.leaves
            asked = [leaves.of_mesh_gateway("root", 0, 0.0), leaves.of_service("legacy", "root", 0, 0.0)]
            return [self.cluster.result(maybeDeferred(lambda one=one: one)).value.cert_pem for one in asked]

        before = certificates()
        self.assertTrue(self.sees_service(ROOT))
        self.cluster.advance(1)
        self.reboot_alone()
        self.assertTrue(self.sees_service(ROOT))
        self.assertEqual(certificates(), before)

    def test_owners(self):
        """A certificate and its token are stored from the registration of the service to its removal."""
        self.start()
        secret = SECRET.replace("7", "8")
        self.make_token(secret, "db")
        headers, before = {"X-Consul-Token": secret}, self.stored(("leaf", "token"))
        self.assertEqual(self.leaf("db", headers).status, 200)
        self.cluster.advance(1)
        self.assertEqual(self.stored(("leaf", "token")), before)
        self.client.ask("PUT", "/v1/agent/service/register", {"Name": "db"}, headers)
        self.cluster.advance(1)
        self.assertEqual(len(self.stored(("leaf", "token"))), len(before) + 2)
        self.client.ask("PUT", "/v1/agent/service/deregister/db", headers=headers)
        self.cluster.advance(1)
        self.assertEqual(self.stored(("leaf", "token")), before)


@slow
class TokenTests(_WithService):
    """The permissions of tokens."""

    def assert_waits(self, seconds):
        started = self.cluster.clock.now
        self.assertTrue(self.sees_service())
        self.assertApproximates(self.cluster.clock.now - started, seconds, 0.3)

    def test_silentServers(self):
        """
        If the servers do not respond after a restart, the first request with a stored token succeeds after two seconds,
        and later ones succeed at once.
        """
        self.start()
        self.reboot_alone(silent=True)
        self.assert_waits(2)
        for _ in range(8):
            self.cluster.advance(1.5)
            self.assert_waits(0)

    @slow
    def test_noLeader(self):
        """
        A stored token keeps working while the servers have no leader. Once they have one, deleting the token takes
        effect.
        """
        self.start(3)
        self.reboot_alone()
        self.server.start()
        for _ in range(4):
            self.assertTrue(self.sees_service())
            self.cluster.advance(5)
        for server in self.cluster.servers[1:]:
            server.start()
        self.cluster.until(lambda: self.cluster.leader() is not None)
        self.server.ask("DELETE", f"/v1/acl/token/{self.accessor}", headers=ROOT)
        self.cluster.advance(8)
        self.assertFalse(self.sees_service())

    def revoke(self):
        self.server.ask("DELETE", f"/v1/acl/token/{self.accessor}", headers=ROOT)

    def narrow(self):
        self.server.ask("PUT", f"/v1/acl/token/{self.accessor}", {"Description": "none"}, ROOT)

    def assert_not_undone(self, change, room=None):
        """The power fails in the turn in which the change applies; the disk is slow."""
        self.start()
        self.disk.seconds = 0.15
        if room is not None:
            self.disk.files.room = room
        change()
        self.cluster.advance(6)
        self.assertFalse(self.sees_service())
        self.disk.seconds = 0.002
        self.reboot_alone()
        self.assertFalse(self.sees_service())

    def test_revoked(self):
        """A revocation is not undone by a power failure."""
        self.assert_not_undone(self.revoke)

    def test_narrowed(self):
        """Narrower permissions of a token are not undone by a power failure, even if the disk is full."""
        self.assert_not_undone(self.narrow, room=0)

    def test_hangingDisk(self):
        """
        If the client's disk hangs, a request with a token that has lost its permissions waits for one second, and then
        no longer sees the service.
        """
        self.start()
        self.disk.hangs = True
        self.narrow()
        self.cluster.advance(6)
        started = self.cluster.clock.now
        self.assertFalse(self.sees_service())
        self.assertApproximates(self.cluster.clock.now - started, 1, 0.1)
        self.disk.hangs = False

    def test_ended(self):
        """
        While the server is down, a stored token stops working at its own expiration time, or else at
        C{cache.persist_max_age}.
        """
        self.start()
        brief = {"X-Consul-Token": SECRET.replace("7", "8")}
        self.make_token(brief["X-Consul-Token"], ExpirationTTL="1m")
        self.leaf(headers=brief)
        self.cluster.advance(1)
        self.client.configuration["cache"] = {"persist_max_age": "80s"}
        self.reboot_alone(45)
        self.assertTrue(self.sees_service(brief))
        self.cluster.advance(15)
        self.assertEqual((self.sees_service(brief), self.sees_service()), (False, True))
        self.cluster.advance(20)
        self.assertFalse(self.sees_service())

    def test_downPolicy(self):
        """
        A stored token is used with the down policy C{async-cache}. With C{deny}, it is not used and its file is
        deleted.
        """
        self.start(down_policy="async-cache")
        self.reboot_alone()
        self.assert_waits(2)
        self.client.configuration["acl"]["down_policy"] = "deny"
        self.reboot()
        self.wait_for_ports()
        self.assertFalse(self.sees_service())
        self.assertEqual(self.stored("token"), [])

    def test_replaced(self):
        """
        The agent's former default token no longer works after a restart without servers. Of many tokens that fetched a
        service's certificate, only a few stay stored, including the newest.
        """
        self.start(tokens={"default": "root"})
        self.assertTrue(self.sees_service({}))
        self.cluster.advance(1)
        self.assertEqual(len(self.stored("token")), 2)
        self.client.ask("PUT", "/v1/agent/token/default", {"Token": SECRET}, ROOT)
        with (
            patch("txconsul.agent.stored.owners.TOKENS_MAX", 1),
            patch("txconsul.agent.tokens.stored_tokens.TOKENS_MAX", 1),
        ):
            for digit in "1234":
                self.make_token(secret := SECRET.replace("7", digit))
                self.leaf(headers={"X-Consul-Token": secret})
                self.cluster.advance(1)
        self.assertLessEqual(len(self.stored("token")), 4)
        self.reboot_alone()
        self.assertEqual((self.sees_service(ROOT), self.sees_service({"X-Consul-Token": secret})), (False, True))
