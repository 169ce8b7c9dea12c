"""Whole clusters with a mock of Vault."""

import json
from datetime import timedelta
from pathlib import Path

from cryptography import x509
from twisted.internet.defer import Deferred, gatherResults

from tests import slow
from tests.agent.cluster.job_statuses import statuses
from tests.providers.vault.chains import verify
from tests.providers.vault.mock_vault import MockVault, refusing
from tests.providers.vault.vault_case import CONFIGURATION, VAULT, VaultCase, settings
from txconsul.connect.ca.certificate_parsing import read_certificate, signing_key_id
from txconsul.connect.ca.spiffe import ServerID
from txconsul.errors import ConfigurationError
from txconsul.leader.mesh import ca
from txconsul.providers.vault.client import REQUEST_SECONDS
from txconsul.records.secure.invitation import Invitation
from txconsul.testing import MemoryCluster

APPROLE = {"Token": "", "AuthMethod": {"Type": "approle", "Params": {"role_id": "a-role", "secret_id": "a-secret"}}}


@slow
class CertificateTests(VaultCase):
    """Roots and intermediate certificates."""

    def test_newCluster(self) -> None:
        """
        A new cluster's root lists Vault's intermediate certificate, and no private key is in the replicated state. Each
        server gets a certificate under that root, as does a client agent after a change of leader.
        """
        self.start(3, 1, {})
        root, engine = self.root(), self.vault.engines["dc1"]
        self.assertEqual(root["Name"], "Vault CA Primary Cert")
        self.assertEqual(root["IntermediateCerts"], [engine.issuers[engine.default]])
        self.assertEqual(root["SigningKeyID"], signing_key_id(read_certificate(root["IntermediateCerts"][0])))
        self.assertEqual(self.leader.agent.server.store.tables.ca_builtin.rows, {})
        for server in self.cluster.servers:
            vouching = server.agent.server.mesh.authority.vouch(ServerID("x.consul", "dc1"), "server.example")
            verify(self.cluster.result(Deferred.fromCoroutine(vouching))[0], root["RootCert"], self.now())
        self.leader.kill()
        self.cluster.until(self.cluster.leader)  # an election may take longer than a request waits
        pem = self.assert_signs(agent=self.cluster["client1"])
        self.assertEqual((self.root(), len(x509.load_pem_x509_certificates(pem.encode()))), (root, 2))

    def test_switches(self) -> None:
        """
        After each change to Vault, between its engines and back, new certificates are also valid under the previous
        root. An intermediate engine that is no longer used is removed.
        """
        self.start()
        for body, engines in (
            (settings(), {"root", "dc1"}),
            (settings(RootPKIPath="second"), {"root", "second", "dc1"}),
            (settings(IntermediatePKIPath="other"), {"root", "second", "other"}),
            ({"Provider": "consul"}, {"root", "second"}),
        ):
            old = self.root()
            self.done("PUT", CONFIGURATION, body)
            self.assertNotEqual(self.root()["ID"], old["ID"])
            self.assert_signs(old)
            self.assertEqual(set(self.vault.engines), engines)

    def test_operatorsEngine(self) -> None:
        """
        An intermediate engine that txconsul did not mount gets a higher maximum lease. When the CA leaves Vault, the
        engine stays, with the issuer that it had before.
        """
        self.start(vault={"RootPKIPath": "dc1", "IntermediatePKIPath": "first"})
        engine = self.vault.engines["dc1"]
        engine.description, engine.max_lease_ttl, foreign = "", 60, engine.default
        self.configure()
        self.cluster.advance(1)
        self.assertEqual(engine.max_lease_ttl, 8760 * 3600)
        self.done("PUT", CONFIGURATION, {"Provider": "consul"})
        self.assertIn(foreign, self.vault.engines["dc1"].issuers)

    def test_sameRoot(self) -> None:
        """
        Changing C{LeafCertTTL} keeps the root and its intermediate certificate. Another key size or intermediate engine
        adds a new intermediate certificate under the same root.
        """
        self.start(vault={})
        first = self.root()
        self.configure(LeafCertTTL="2h")
        leaf = read_certificate(self.assert_signs())
        self.assertEqual((self.root(), (leaf.not_valid_after_utc - leaf.not_valid_before_utc).seconds), (first, 7200))
        for changes in ({"PrivateKeyBits": 384}, {"PrivateKeyBits": 384, "IntermediatePKIPath": "other"}):
            before = self.root()
            self.configure(**changes)
            self.assert_signs(first)
            self.assertEqual(
                (self.root()["ID"], self.root()["IntermediateCerts"][:-1]), (first["ID"], before["IntermediateCerts"])
            )
            self.assertEqual(read_certificate(self.root()["IntermediateCerts"][-1]).public_key().key_size, 384)

    def test_storedNames(self) -> None:
        """
        Vault's settings in the spelling of configuration files are stored under the names that Consul's servers read.
        The log names a setting without effect.
        """
        self.start()
        config = {"address": VAULT["Address"], "root_pki_path": "root", "intermediate_pki_path": "dc1", "colour": "x"}
        login = {"auth_method": APPROLE["AuthMethod"]}
        self.done("PUT", CONFIGURATION, {"Provider": "vault", "Config": {**config, **login, "leaf_cert_ttl": "2h"}})
        self.assertEqual(
            set(self.done("GET", CONFIGURATION)["Config"]),
            {"address", "auth_method", "RootPKIPath", "IntermediatePKIPath", "LeafCertTTL", "colour"},
        )
        self.assert_logged("Settings of the CA provider vault without effect: colour")

    def test_renewal(self) -> None:
        """
        The intermediate certificate is renewed after half of its lifetime, and a failed renewal is repeated. Vault
        keeps only the current issuer, and the root drops expired intermediate certificates.
        """
        self.patch(ca, "CHECK_SECONDS", 20)
        self.start(vault={"LeafCertTTL": "1h", "IntermediateCertTTL": "10h"})
        first, engine = self.root(), self.vault.engines["dc1"]
        self.skip_hours(4.9)
        self.cluster.advance(21)
        self.assertEqual(self.root(), first)
        self.vault.before = refusing("sign-intermediate", 500, "the disk is full")
        self.skip_hours(0.2)
        self.cluster.advance(21)
        self.assert_logged("refused POST root/root/sign-intermediate: the disk is full")
        self.assert_signs()
        self.vault.before = lambda request: None
        for _ in range(2):
            before = self.root()
            self.cluster.advance(ca.CHECK_RETRY_SECONDS)
            self.assertEqual(self.root()["IntermediateCerts"][:-1], before["IntermediateCerts"][-1:])
            self.assertEqual((len(engine.issuers), len(engine.keys), self.root()["ID"]), (1, 1, first["ID"]))
            self.assert_signs()
            self.skip_hours(5.1)

    def test_raisedLifetimes(self) -> None:
        """
        After the lifetimes are raised, a leaf certificate ends shortly before the existing intermediate certificate.
        Once that is renewed, a leaf gets its whole lifetime.
        """
        self.patch(ca, "CHECK_SECONDS", 20)
        self.start(vault={"LeafCertTTL": "1h", "IntermediateCertTTL": "10h"})
        self.configure(LeafCertTTL="20h", IntermediateCertTTL="100h")
        leaf, issuer = x509.load_pem_x509_certificates(self.assert_signs().encode())
        self.assertLess(timedelta(0), issuer.not_valid_after_utc - leaf.not_valid_after_utc)
        self.assertLess(issuer.not_valid_after_utc - leaf.not_valid_after_utc, timedelta(minutes=10))
        self.skip_hours(5.1)
        self.cluster.advance(21)
        leaf = read_certificate(self.assert_signs())
        self.assertEqual(leaf.not_valid_after_utc - leaf.not_valid_before_utc, timedelta(hours=20))

    def test_shortenedCertificateStays(self) -> None:
        """
        An agent still serves the same certificate four hours after it was issued with a lifetime that the intermediate
        certificate has shortened.
        """
        self.start(vault={"LeafCertTTL": "1h", "IntermediateCertTTL": "10h"})
        self.configure(LeafCertTTL="20h", IntermediateCertTTL="100h")
        issued = self.done("GET", target := next(self.services))
        self.skip_hours(4)
        self.cluster.advance(70)
        self.assertEqual(self.done("GET", target), issued)

    def test_leaderDiesInRenewal(self) -> None:
        """
        If the leader dies after Vault has got a new intermediate certificate, the next leader stores that one instead
        of making another.
        """
        self.patch(ca, "CHECK_SECONDS", 20)
        self.start(3, vault={})
        before, engine = self.root(), self.vault.engines["dc1"]
        default = engine.default
        self.skip_hours(5000)
        self.cluster.until(lambda: engine.default != default)
        self.leader.kill()
        self.cluster.until(lambda: self.root() != before, 15)
        self.assert_signs()
        self.assertEqual(len(self.vault.requests("set-signed")), 2)

    def test_replacedInVault(self) -> None:
        """After Vault has lost its data, a failed signature makes the leader set it up again."""
        self.start(vault={})
        before = self.root()
        self.vault.engines.clear()
        self.assertIn("no handler for route", self.refused("GET", next(self.services)))
        self.cluster.advance(ca.RETRY_SECONDS + 1)
        self.assertNotEqual(self.root()["ID"], before["ID"])
        self.assert_signs()
        self.assert_logged("The root was replaced at the CA provider")

    def test_signingDuringRotation(self) -> None:
        """
        A request for a certificate succeeds in the middle of a root rotation, when Vault has the new issuer and the
        state does not have it yet.
        """
        self.start(vault={})
        old = self.root()
        self.vault.delay = lambda request: 2.0 * request.path.endswith("auto-tidy")
        self.vault.received.clear()
        rotation = self.leader.request("PUT", CONFIGURATION, settings(RootPKIPath="second"))
        self.cluster.until(lambda: bool(self.vault.requests("auto-tidy")))
        self.assert_signs(old)
        self.assertEqual(self.cluster.result(rotation).status, 200)

    def test_failedChange(self) -> None:
        """
        A change of the CA's settings that Vault refuses or that cannot reach Vault fails with the cause. The present
        root keeps its key and still signs.
        """
        self.start(vault={})
        before = self.root()
        for suffix, body, words in (
            ("sign-self-issued", {"Provider": "consul"}, "ForceWithoutCrossSigning"),
            ("sign-self-issued", settings(RootPKIPath="second"), "refused POST root/root/sign-self-issued: denied"),
            ("sign-intermediate", settings(RootPKIPath="second"), "refused POST second/root/sign-intermediate"),
            ("sys/mounts/third", settings(RootPKIPath="third"), "error generating CA root certificate"),
            ("none", settings(Token="hvs.wrong"), "the token has expired, was revoked, or is wrong"),
            ("none", settings(Address="http://me:a-secret@vault:1"), "cannot reach Vault at http://vault:1: dial tcp"),
        ):
            self.vault.before = refusing(suffix, 403, "denied")
            self.assertIn(words, self.refused("PUT", CONFIGURATION, body))
            self.assertEqual((self.root(), len(self.vault.engines["dc1"].keys)), (before, 1))
            self.assert_signs()
        self.assertEqual(self.leader.agent.server.store.tables.ca_builtin.rows, {})

    def test_secondaryDatacenter(self) -> None:
        """Either datacenter may use Vault. The secondary one follows rotations, and renews its certificate."""
        self.patch(ca, "CHECK_SECONDS", 20)
        self.start(datacenters=("dc1", "dc2"))
        secondary = self.cluster["dc2-server1"]
        self.cluster.advance(10)
        for agent, body in (
            (secondary, settings(RootPKIPath=None, IntermediatePKIPath="dc2")),
            (self.leader, settings()),
            (secondary, {"Provider": "consul"}),
            (secondary, settings(IntermediatePKIPath="dc2")),
        ):
            old = self.root()
            self.done("PUT", CONFIGURATION, body, agent)
            self.cluster.advance(6)
            self.assert_signs(old, self.root(), agent=secondary)
            self.assertNotEqual(self.root(secondary)["SigningKeyID"], self.root()["SigningKeyID"])
            self.assertEqual("dc2" in self.vault.engines, body["Provider"] == "vault")
        before = self.root(secondary)
        self.skip_hours(5000)
        self.cluster.advance(21)
        self.assertNotEqual(self.root(secondary)["SigningKeyID"], before["SigningKeyID"])
        self.assert_signs(agent=secondary)
        self.assertEqual(len(self.vault.engines["dc2"].keys), 1)

    def test_namespaces(self) -> None:
        """Each request has the namespace of its engine, or that of the token."""
        self.start(vault={**APPROLE, "Namespace": "a", "RootPKINamespace": "b", "IntermediatePKINamespace": "c"})
        self.assert_signs()
        used = {
            (request.path.removeprefix("sys/mounts/").partition("/")[0], request.headers["x-vault-namespace"])
            for request in self.vault.received
        }
        self.assertEqual(used, {("auth", "a"), ("root", "b"), ("dc1", "c")})

    def test_unsupportedLogin(self) -> None:
        """
        A server does not start with an unsupported Vault auth method, while a client agent with the same settings does.
        """
        config = {**VAULT, "Token": "", "auth_method": {"type": "aws"}}
        cluster = MemoryCluster(1, 1, configuration={"connect": {"ca_provider": "vault", "ca_config": config}})
        error = self.assertRaises(ConfigurationError, cluster["server1"].start)
        self.assertIn('the Vault auth method "aws" is not supported', str(error))
        cluster["client1"].start()
        cluster["client1"].kill()


@slow
class TokenTests(VaultCase):
    """Tokens live for 60 seconds, and can be renewed until they are 300 seconds old."""

    def test_fixedToken(self) -> None:
        """
        An idle leader renews a fixed Vault token. When the token reaches its maximum age, the log, the errors and the
        job's status say so, and setting a new token restores signing.
        """
        self.start()
        self.configure(Token=self.vault.new_token())
        self.cluster.advance(200)
        self.assertEqual(len(self.vault.requests("renew-self")), 7)
        self.assertNotIn("cannot be renewed", "\n".join(self.log))
        self.assert_signs()
        self.cluster.advance(110)
        self.assert_logged("and cannot be renewed")
        self.assertIn("the token has expired", self.refused("GET", next(self.services)))
        self.cluster.advance(20)
        job = statuses(self.leader)["ca_provider", ""]
        self.assertTrue(job.is_failing, job)
        self.configure(Token=self.vault.new_token())
        self.assert_signs()
        self.cluster.advance(1)
        self.assertEqual(statuses(self.leader)["ca_provider", ""].state, "ok")

    def test_tokenOfProxy(self) -> None:
        """A Vault token whose lookup has no ID, as that of a proxy, is not renewed, and its end causes no warning."""
        self.start()
        body = json.dumps({"data": {"ttl": 10, "creation_ttl": 60, "renewable": True}}).encode()
        response = b"HTTP/1.1 200 X\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
        self.vault.before = lambda request: response if request.path.endswith("lookup-self") else None
        self.configure()
        self.cluster.advance(20)
        self.assertEqual(self.vault.requests("renew-self"), [])
        self.assertNotIn("token for Vault", "\n".join(self.log))

    def test_logsInAgain(self) -> None:
        """
        The leader logs in to Vault again when its token expires or is revoked, once for all waiting requests. A missing
        permission causes no new login.
        """
        self.start(vault=APPROLE)
        self.cluster.advance(290)
        self.assertEqual(len(self.vault.requests("login")), 1)
        self.cluster.advance(20)
        self.assertEqual(len(self.vault.requests("login")), 2)
        self.vault.tokens.clear()
        self.vault.delay = lambda request: 0.2
        responses = self.cluster.result(gatherResults([self.leader.request("GET", next(self.services)) for _ in "abc"]))
        self.assertEqual([response.status for response in responses], [200] * 3)
        self.vault.before = refusing("txconsul-leaf", 403, "permission denied")
        self.assertIn("permission denied", self.refused("GET", next(self.services)))
        self.assertEqual(len(self.vault.requests("login")), 3)

    def test_files(self) -> None:
        """
        Each login to Vault reads the token file again. A file that is missing or has no JWT gives an error, and nothing
        is sent.
        """
        path = Path(self.mktemp())
        path.write_text("a.b.c\n")
        login = {"Type": "kubernetes", "Params": {"role": "ca", "token_path": str(path)}}
        self.start(vault={"Token": "", "AuthMethod": login})
        path.write_text("d.e.f")
        self.vault.tokens.clear()
        self.assert_signs()
        self.vault.tokens.clear()
        path.write_text('token = "a-secret"')
        self.assertIn(f"{path} contains something else", self.refused("GET", next(self.services)))
        path.unlink()
        self.assertIn(f"{path}: No such file", self.refused("GET", next(self.services)))
        sent = [request.document for request in self.vault.requests("login")]
        self.assertEqual(sent, [{"role": "ca", "jwt": "a.b.c"}, {"role": "ca", "jwt": "d.e.f"}])

    def test_secretsOfTheCluster(self) -> None:
        """
        A login to Vault is refused, and sends nothing, if its credentials file links to the cluster's management token
        or to an invitation.
        """
        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        path = folder / "role"
        path.write_text("a")
        self.start(vault={"Token": "", "AuthMethod": {"Type": "approle", "Params": {"role_id_file_path": str(path)}}})
        for name, text in (("management.token", "b"), ("invitation", Invitation(role="server").line())):
            (folder / name).write_text(text)
            path.unlink()
            path.symlink_to(folder / name)
            self.vault.tokens.clear()
            self.assertIn("has a secret of this cluster", self.refused("GET", next(self.services)))
        self.assertEqual([request.document for request in self.vault.requests("login")], [{"role_id": "a"}])

    def test_tokenDirs(self) -> None:
        """
        A login to Vault is refused if its credentials file links to a place outside C{token_dirs}, even to a directory
        whose name begins with an allowed one.
        """
        folder = Path(self.mktemp()).absolute()
        path, other = folder / "allowed" / "role", folder / "allowed-not" / "role"
        for file in (path, other):
            file.parent.mkdir(parents=True)
            file.write_text(file.parent.name)
        method = {"Type": "approle", "Params": {"role_id_file_path": str(path)}}
        self.start(vault={"Token": "", "AuthMethod": method}, configuration={"token_dirs": f"/none, {path.parent}"})
        path.unlink()
        path.symlink_to(other)
        self.vault.tokens.clear()
        self.assertIn("is not in a directory of token_dirs", self.refused("GET", next(self.services)))
        self.assertEqual([request.document for request in self.vault.requests("login")], [{"role_id": "allowed"}])

    def test_quotedSecret(self) -> None:
        """A secret in Vault's error is not passed on."""
        self.start()
        self.vault.before = refusing("login", 400, 'invalid secret_id\n"a-secret"')
        self.assertIn('invalid secret_id "[hidden]"', self.refused("PUT", CONFIGURATION, settings(**APPROLE)))

    def test_connections(self) -> None:
        """The leader reuses connections. It closes them and ends the renewals when Vault is not used any more."""
        self.start(vault=APPROLE)
        before = self.vault.connections
        for _ in range(3):
            self.assert_signs()
        self.assertEqual(self.vault.connections, before)
        self.done("PUT", CONFIGURATION, {"Provider": "consul"})
        self.vault.received.clear()
        self.cluster.advance(100)
        self.assertEqual((self.vault.open_connections, self.vault.received), (0, []))


@slow
class OutageTests(VaultCase):
    """Vault does not work."""

    def test_sealed(self) -> None:
        """
        While Vault is sealed, a new leader's errors and log say so, and a client agent keeps its certificate. Leaving
        Vault needs C{ForceWithoutCrossSigning}, and signing resumes when Vault is unsealed.
        """
        self.start(3, 1, {})
        client, target = self.cluster["client1"], next(self.services)
        issued = self.done("GET", target, agent=client)
        self.vault.before = refusing("", 503, "Vault is sealed")
        self.leader.kill()
        self.cluster.until(lambda: self.cluster.leader() is not None)
        self.assertIn("Vault at http://vault:8200 is sealed", self.refused("GET", next(self.services), agent=client))
        self.assertEqual(self.done("GET", target, agent=client), issued)
        self.assert_logged("Cannot check and renew the certificate authority: Vault at http://vault:8200 is sealed")
        self.assertIn("ForceWithoutCrossSigning", self.refused("PUT", CONFIGURATION, {"Provider": "consul"}))
        self.vault.before = lambda request: None
        self.assert_signs(agent=client)

    def test_sealedAtFirst(self) -> None:
        """A new cluster gets its root when Vault is unsealed."""
        refuse = refusing("", 503, "Vault is sealed")
        sealed = self.patch(MockVault, "_serve", lambda vault, request: refuse(request))
        self.start(vault={})
        self.assert_logged("Cannot initialize the certificate authority: Vault at http://vault:8200 is sealed")
        sealed.restore()
        self.cluster.advance(ca.RETRY_SECONDS)
        self.assert_signs()

    def test_hangs(self) -> None:
        """
        While Vault hangs, a key is still written at once, and 40 waiting requests for certificates end after one
        timeout. The CA can be changed to the built-in one with C{ForceWithoutCrossSigning}.
        """
        self.start(vault={"CSRMaxPerSecond": 0})
        self.vault.delay = lambda request: 1000
        began = self.cluster.clock.now
        pending = gatherResults([self.leader.request("GET", next(self.services)) for _ in range(40)])
        self.done("PUT", "/v1/kv/a", b"1")
        self.assertLess(self.cluster.clock.now - began, 1)
        errors = {response.text for response in self.cluster.result(pending)}
        self.assertIn("Vault at http://vault:8200 did not respond within 10 s", errors)
        self.assertLess(self.cluster.clock.now - began, REQUEST_SECONDS + 1)
        self.done("PUT", CONFIGURATION, {"Provider": "consul", "ForceWithoutCrossSigning": True})
        self.assert_signs()

    def test_standby(self) -> None:
        """A redirect to the active server is followed."""
        self.start()
        standby = MockVault(self.cluster.wire.host("standby", "10.9.0.2"), self.now)
        moved = "HTTP/1.1 307 X\r\nLocation: http://vault:8200/v1/{}\r\nContent-Length: 0\r\n\r\n"
        standby.before = lambda request: moved.format(request.path).encode()
        self.configure(Address="http://standby:8200")
        self.assert_signs()

    def test_otherServer(self) -> None:
        """The responses of something that is not Vault are refused, and not shown."""
        self.start()
        for status, words in ((b"200", "is not one of Vault"), (b"500", "refused GET root/ca/pem: (status 500)")):
            self.vault.before = lambda _, status=status: b"HTTP/1.1 %b X\r\nContent-Length: 8\r\n\r\na-secret" % status
            self.assertIn(words, self.refused("PUT", CONFIGURATION, settings()))
