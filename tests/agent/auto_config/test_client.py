"""A client agent with C{auto_config}: its start, its file, and its certificate over time."""

import json
from pathlib import Path

from cryptography import x509
from twisted.internet.defer import succeed
from zope.interface import implementer

from tests import slow
from tests.agent.auto_config.datacenter import GOSSIP_KEY, ROOT, DatacenterTestCase
from tests.agent.auto_config.intro_tokens import intro_token
from tests.agent.certificates.issued import CA, CLIENT, SERVER
from tests.idling import idle
from tests.net.tls.issued import STRANGER
from txconsul.agent.auto_config.messages import decode_file
from txconsul.errors import ConfigurationError
from txconsul.interfaces import IAddressProvider
from txconsul.testing.cache_disk import CacheDisk

_NEW_ROOT = {"Provider": "consul", "Config": {"PrivateKeyBits": 384}, "ForceWithoutCrossSigning": True}


@implementer(IAddressProvider)
class Cloud:
    """Finds the first server."""

    name = "cloud"

    def addresses(self, settings, network):
        return succeed(["10.0.0.1"])


@slow
class StartTests(DatacenterTestCase):
    def test_configured(self) -> None:
        """
        A client with C{auto_config} receives the server's gossip, ACL and TLS settings, a token for its node and a
        certificate with the requested names. No secret appears in the log or in C{/v1/agent/self}.
        """
        self.create(primary_datacenter="dc1")
        self.server.configuration["acl"] |= {"down_policy": "deny", "token_ttl": "7s", "enable_key_list_policy": True}
        self.server.configuration["tls"]["internal_rpc"]["tls_min_version"] = "TLSv1_3"
        self.settings |= {"dns_sans": ["web.example"], "ip_sans": ["192.0.2.1"]}
        self.start()
        self.assert_registers()
        self.assertEqual(self.client.ask("GET", "/v1/agent/self").status, 403)
        assert self.client.agent is not None
        configuration = self.client.agent.reloading.current
        acl, tls = configuration.acl, configuration.tls.internal_rpc
        self.assertEqual((configuration.encrypt, configuration.retry_join), (GOSSIP_KEY, ("10.0.0.1:8301",)))
        self.assertEqual((acl.down_policy, acl.token_ttl, acl.enable_key_list_policy), ("deny", 7, True))
        self.assertEqual((tls.tls_min_version, tls.verify_server_hostname), ("TLSv1_3", True))
        (token,) = self.node_tokens()
        self.assertEqual(token["NodeIdentities"], [{"NodeName": "client1", "Datacenter": "dc1"}])
        self.assertEqual((token["Local"], token["SecretID"]), (True, self.client.agent.tokens.agent))
        certificate = self.client.agent.tls.certificate
        assert certificate is not None
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        self.assertLessEqual({"web.example", "192.0.2.1"}, {str(name.value) for name in names})
        shown = json.dumps(self.get("/v1/agent/self")) + "".join(self.logged(""))
        for secret in (token["SecretID"], GOSSIP_KEY, self.settings["intro_token"]):
            self.assertNotIn(secret, shown)

    def test_plainDatacenter(self) -> None:
        """Without ACLs and gossip encryption, the client has neither, and keeps the defaults for them."""
        self.create(acl={}, encrypt="")
        self.start()
        self.assert_registers()
        assert self.client.agent is not None
        configuration = self.client.agent.reloading.current
        self.assertEqual((configuration.acl.enabled, configuration.acl.tokens, configuration.encrypt), (False, {}, ""))
        self.assertTrue(configuration.encrypt_verify_incoming)

    @slow
    def test_followerWithServerDown(self) -> None:
        """
        A client whose first server address is down gets its certificate from the second, a follower. After the leader
        fails, the client still registers, and still has only one token.
        """
        self.create(3)
        leader = self.start_servers()
        down, follower = [server for server in self.cluster.servers if server is not leader]
        down.kill()
        self.settings["server_addresses"] = [down.name, f"{follower.address}:8300"]
        self.start_client()
        self.cluster.advance(10)
        self.assert_registers()
        self.assertEqual(
            len(self.logged(f"received the agent's certificate from a server address={follower.address}")), 1
        )
        down.start()
        self.cluster.advance(20)
        leader.kill()
        self.cluster.advance(30)
        self.assert_registers("2")
        self.assertEqual(len(self.node_tokens()), 1)

    def test_waits(self) -> None:
        """Before servers and the token's file exist, the client retries, says why, and opens no port."""
        self.create()
        path = Path(self.mktemp())
        del self.settings["intro_token"]
        self.settings |= {"intro_token_file": str(path), "server_addresses": [self.server.address]}
        self.start_client()
        self.assertTrue(self.logged("Failed to read intro token from file"))
        self.assertTrue(self.logged("Attempt 3 has failed; the next one is in"))
        path.write_text("\n")
        self.cluster.advance(30)
        self.assertTrue(self.logged("did not contain any token"))
        path.write_text(intro_token("client1") + "\n", encoding="utf-16")
        self.cluster.advance(60)
        self.assertTrue(self.logged("address=10.0.0.1:8300: failed to get conn"))
        self.assertEqual((self.client.is_up, self.client.agent), (True, None))
        self.start_servers()
        self.cluster.advance(100)
        self.assert_registers()

    @slow
    def test_stopWhileWaiting(self) -> None:
        """
        Stopping a client that cannot reach the servers ends its attempts without a failure, both during a call (after 1
        second) and in the pause after a failed call (after 30.5 seconds).
        """
        self.create(3)
        self.start_servers()
        self.cluster.part(["client1"], [server.name for server in self.cluster.servers])
        for seconds, failed in ((1, 0), (30.5, 1)):
            self.client.start()
            self.cluster.advance(seconds)
            assert self.client._service is not None
            self.cluster.result(self.client._service.stopService())  # its clock continues
            attempts = self.logged("cannot get a certificate")
            self.cluster.advance(60)
            self.assertEqual(self.logged("cannot get a certificate"), attempts)
            self.assertEqual(len(self.logged("has failed; the next one")), failed)
            self.assertIsNone(self.client.failure)
            self.client.kill()

    def test_cloudAutoJoin(self) -> None:
        """A server address may name a cloud provider, and C{/v1/agent/self} hides the provider's secret key."""
        self.create(plugins=(Cloud(),))
        self.settings["server_addresses"] = ["provider=cloud secret_key=hush"]
        self.start()
        shown = self.get("/v1/agent/self")["DebugConfig"]["AutoConfig"]["ServerAddresses"]
        self.assertEqual(shown, ["provider=cloud secret_key=hidden"])

    def test_impostor(self) -> None:
        """The JWT is not sent to a server of another CA, nor to one with a client's certificate."""
        self.create()
        self.client.configuration["tls"]["internal_rpc"]["verify_server_hostname"] = True
        for identity in (STRANGER, CLIENT):
            self.server.kill()
            self.server.configuration["tls"] = {"internal_rpc": self.files(identity, CA)}
            self.start()
            self.assertIsNone(self.client.agent)
        self.assertEqual(self.logged("auto_config: configured") + self.logged("auto_config: refused"), [])

    def test_ownSettingsWin(self) -> None:
        """The user's settings override those of the servers, and lists are appended; also after a reload."""
        self.create()
        self.server.configuration["tls"]["internal_rpc"]["verify_server_hostname"] = False
        self.client.configuration |= {
            "acl": {"token_ttl": "1s", "tokens": {"agent": "root"}},
            "retry_join": ["server1"],
        }
        self.client.configuration["tls"]["defaults"] = {"verify_server_hostname": True}
        self.start()
        agent = self.client.agent
        assert agent is not None
        for _ in ("start", "reload"):
            current = agent.reloading.current
            self.assertEqual(
                (current.acl.token_ttl, current.acl.default_policy, agent.tokens.agent), (1, "deny", "root")
            )
            self.assertEqual(current.retry_join, ("10.0.0.1:8301", "server1"))
            self.assertTrue(agent.tls.verify_server_hostname)
            self.cluster.result(agent.reloading.reload())
        del self.client.configuration["acl"]
        self.assert_registers()
        self.assertEqual(agent.tokens.agent, self.node_tokens()[0]["SecretID"])

    def test_conflict(self) -> None:
        """
        A client fails to start if its minimum TLS version conflicts with the cipher suite from the servers. Once its
        setting is removed, it starts and registers without getting a second token.
        """
        self.create()
        suite = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
        self.server.configuration["tls"]["internal_rpc"]["tls_cipher_suites"] = suite
        self.client.configuration["tls"]["defaults"] = {"tls_min_version": "TLSv1_3"}
        self.start()
        assert self.client.failure is not None
        self.assertIsInstance(self.client.failure.value, ConfigurationError)
        self.assertIn("in the response of the servers", str(self.client.failure.value))
        del self.client.configuration["tls"]["defaults"]
        self.start_client()
        self.assert_registers()
        self.assertEqual(len(self.node_tokens()), 1)

    @slow
    def test_followerWithoutVerifyOutgoing(self) -> None:
        """A follower forwards with TLS even if its other calls have none."""
        self.create(3, tls={"internal_rpc": self.files(SERVER)})
        leader = self.start_servers()
        self.settings["server_addresses"] = [server.name for server in self.cluster.servers if server is not leader]
        self.start_client()
        self.assert_registers()

    def test_gossipWithTLS(self) -> None:
        """With the transport C{tls}, this client and one with certificate files accept each other."""
        self.create(transports={"lan": "tls"})
        self.client.configuration["transports"] = {"lan": "tls"}
        other = self.cluster.add(server=False)
        other.wall_offset = self.client.wall_offset
        tls = {"internal_rpc": {**self.files(CLIENT), "verify_outgoing": True}}
        other.configuration |= {"transports": {"lan": "tls"}, "tls": tls, "encrypt": GOSSIP_KEY}
        self.start()
        other.start()
        self.cluster.advance(10)
        self.assertEqual(other.ask("PUT", f"/v1/agent/join/{self.client.address}").status, 200)


@slow
class FileTests(DatacenterTestCase):
    def setUp(self) -> None:
        self.create()
        self.start()

    def test_restart(self) -> None:
        """
        A client restarts from its stored response while the server is down and its JWT is invalid, and keeps its
        certificate and token. Only the owner can read the file.
        """
        self.assertEqual(self.file.stat().st_mode & 0o777, 0o600)
        before = self.serial_number()
        self.server.kill()
        self.settings["intro_token"] = "expired"
        self.start_client()
        self.assertEqual(self.client.ask("GET", "/v1/agent/version").status, 200)
        self.start_servers()
        self.cluster.advance(30)
        self.assert_registers()
        self.assertEqual((self.serial_number(), len(self.node_tokens())), (before, 1))

    @slow
    def test_damaged(self) -> None:
        """A damaged file is replaced, and its content is not logged."""
        stored = json.loads(self.file.read_text())
        program = json.loads(self.file.read_text())
        program["Config"]["Gossip"]["RetryJoinLAN"] = ["exec=hush"]
        keyless = stored | {"Certificate": stored["Certificate"] | {"PrivateKeyPEM": "hush"}}
        contents = [b"", b"\xff", b"[]", b"{}", b'{"Config": {"ACL": {"Enabled": "hush"}}}']
        for number, content in enumerate([*contents, json.dumps(program).encode(), json.dumps(keyless).encode()], 1):
            self.file.write_bytes(content)
            self.start_client()
            self.assertEqual(len(self.logged("ignoring a damaged file")), number)
            self.assertEqual(decode_file(self.file.read_bytes()).settings["retry_join"], ["10.0.0.1:8301"])
        self.assertEqual(self.logged("hush"), [])

    def test_renamed(self) -> None:
        """A node with a new name does not use the token and the certificate of the old one."""
        self.client.kill()
        self.client.rebuild("0e0f3a52-5a5c-4f5b-8f0e-2f3a525a5c4f")
        self.client.configuration["node_name"] = "Web-1.example"
        self.settings["intro_token"] = intro_token("web-1.example")
        self.client.start("10.0.1.9")
        self.cluster.advance(10)
        self.assert_registers()
        self.assertEqual(decode_file(self.file.read_bytes()).signed.issued_cert.agent, "Web-1.example")
        self.assertEqual(self.logged("restart"), [])

    def test_newRoot(self) -> None:
        """After a change of the CA's root, the file has the new roots and a new certificate."""
        before = self.serial_number()
        self.assertEqual(self.client.ask("PUT", "/v1/connect/ca/configuration", _NEW_ROOT, ROOT).status, 200)
        self.cluster.advance(35)
        after = self.serial_number()
        self.assertNotEqual(after, before)
        self.assertEqual(len(decode_file(self.file.read_bytes()).signed.connect_ca_roots.roots), 2)
        self.start_client()
        self.assert_registers()
        self.assertEqual(self.serial_number(), after)

    def test_otherCluster(self) -> None:
        """A client with a stored response registers again after its server was rebuilt without its data."""
        self.server.kill()
        self.server.rebuild("0e0f3a52-5a5c-4f5b-8f0e-2f3a525a5c4f")
        self.start()
        self.cluster.advance(5)
        self.assert_registers()

    def test_changedNames(self) -> None:
        """
        A restart with changed C{dns_sans} replaces the certificate, and a further restart with the same names keeps it.
        No second token is created.
        """
        self.client.cache_disk = CacheDisk()
        serial_numbers = []
        for names in ([], ["a.example"], ["a.example"]):
            self.settings["dns_sans"] = names
            self.start_client()
            serial_numbers.append(self.serial_number())
        self.assertNotEqual(serial_numbers[0], serial_numbers[1])
        self.assertEqual((serial_numbers[2], len(self.node_tokens())), (serial_numbers[1], 1))

    def test_newRootWhileOff(self) -> None:
        """A stored certificate of an old root is renewed, without the JWT."""
        before = self.serial_number()
        self.client.kill()
        self.server.ask("PUT", "/v1/connect/ca/configuration", _NEW_ROOT, ROOT)
        self.start_client()
        self.cluster.advance(40)
        self.assertNotEqual(self.serial_number(), before)
        self.assertEqual(len(self.logged("auto_config: configured")), 1)


@slow
class ExpiryTests(DatacenterTestCase):
    """Certificates that are valid for an hour."""

    def setUp(self) -> None:
        quiet = {"gossip_interval": "30s", "probe_interval": "60s"}
        self.create(connect={"ca_config": {"leaf_cert_ttl": "1h"}}, gossip_lan=quiet)
        self.client.configuration["gossip_lan"] = quiet
        self.start()
        self.first, (self.token,) = self.serial_number(), self.node_tokens()
        assert self.client.agent is not None
        self.agent = self.client.agent

    def test_renewed(self) -> None:
        """The certificate is renewed in time, without the JWT."""
        idle(self.cluster, 0.91 * 3600)
        self.assertNotEqual(self.serial_number(), self.first)
        self.assertEqual(len(self.logged("auto_config: configured")), 1)
        self.assert_registers()

    def test_expiredWhileOff(self) -> None:
        """An agent that starts with an expired certificate asks again, and keeps its token."""
        self.client.kill()
        idle(self.cluster, 3550)
        self.client.wall_offset += 100
        self.start_client()
        self.assertNotEqual(self.serial_number(), self.first)
        self.assertEqual(len(self.logged("auto_config: configured")), 2)
        self.assertEqual(self.node_tokens(), [self.token])

    def test_tokenDeleted(self) -> None:
        """
        A client whose token was deleted cannot replace its certificate while its JWT is expired. After a reload with a
        valid JWT, it gets a new certificate and a new token, and stores the token.
        """
        self.server.ask("DELETE", f"/v1/acl/token/{self.token['AccessorID']}", headers=ROOT)
        self.settings["intro_token"] = intro_token("client1", exp=1)
        self.cluster.result(self.agent.reloading.reload())
        idle(self.cluster, 3620)
        self.assertEqual(self.serial_number(), self.first)
        self.assertTrue(self.logged("token is expired"))
        self.settings["intro_token"] = intro_token("client1")
        self.cluster.result(self.agent.reloading.reload())
        self.cluster.advance(90)
        self.assertNotEqual(self.serial_number(), self.first)
        (token,) = self.node_tokens()
        self.assertEqual(self.agent.tokens.agent, token["SecretID"])
        self.assertEqual(decode_file(self.file.read_bytes()).settings["acl.tokens.agent"], token["SecretID"])

    def test_wrongClock(self) -> None:
        """
        If the client's clock is so far ahead that even new certificates seem expired, the client requests its
        configuration about once a minute and keeps its one token.
        """
        self.client.wall_offset += 7200
        self.cluster.advance(300)
        self.assertIn(len(self.logged("auto_config: configured")), (5, 6))
        self.assertEqual(len(self.node_tokens()), 1)
