"""A server process with a real Vault, and the policies and settings of docs/mesh/certificates.md."""

import json
import time
from ipaddress import ip_address
from itertools import count
from pathlib import Path
from typing import Any

import jwt
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.connect.making import key
from tests.interop.dev_vault import ROOT_TOKEN, dev_vault, unique
from tests.mesh.harness import Application, Cluster, Response, examples
from tests.mesh.harness.agent import new_directory
from tests.providers.vault.chains import verify
from txconsul.connect.ca.certificate_parsing import authority_key_id, extension, read_certificate, uris_of
from txconsul.language.hcl import values as hcl
from txconsul.net.reactor import ReactorNetwork
from txconsul.system.process.plugin_loading import CA_PROVIDERS
from txconsul.system.reactor_types import global_reactor
from txconsul.testing.contracts.authorities import CAProviderContract

CONFIGURATION = "/v1/connect/ca/configuration"


class ContractTests(CAProviderContract, TestCase):
    """The provider without a server."""

    invalid_config = {}

    def setUp(self) -> None:
        self.vault = dev_vault()
        common = {"Address": self.vault.url, "Token": ROOT_TOKEN}
        self.config, self.other_config, self.secondary_config = (
            {**common, "RootPKIPath": unique("root"), "IntermediatePKIPath": unique("signer")} for _ in range(3)
        )

    def make_factory(self) -> Any:
        return CA_PROVIDERS.get("vault")

    def make_network(self) -> Any:
        return ReactorNetwork(global_reactor())

    async def test_names(self) -> None:
        """
        Vault signs a certificate with all requested DNS, IP and URI names, but drops the request's subject, which could
        name a server.
        """
        provider = await self._primary.provider(self.config, await self._create_root(self.config))
        subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "server.dc1.consul")])
        request = x509.CertificateSigningRequestBuilder(subject).sign(key(1), SHA256())
        names = [
            *map(x509.DNSName, ("localhost", "*.ingress.dc1.consul", "Web.ingress.consul")),
            *(x509.IPAddress(ip_address(address)) for address in ("127.0.0.1", "::1")),
            x509.UniformResourceIdentifier("spiffe://a.consul/ns/default/dc/dc1/svc/web"),
        ]
        leaf = read_certificate(await provider.sign(request, x509.SubjectAlternativeName(names)))
        self.assertEqual((set(extension(leaf, x509.SubjectAlternativeName)), leaf.subject), (set(names), x509.Name([])))

    async def signed(self, *names: x509.GeneralName, **settings: str) -> x509.Certificate:
        """Have a request with these names signed."""
        config, requested = {**self.config, **settings}, x509.SubjectAlternativeName(names)
        provider = await self._primary.provider(config, await self._create_root(self.config))
        subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "server.dc1.consul")])
        request = x509.CertificateSigningRequestBuilder(subject).add_extension(requested, False).sign(key(1), SHA256())
        return read_certificate(await provider.sign(request, requested))

    async def test_underscore(self) -> None:
        """The names of a datacenter with an underscore are signed, also without the subject of the request."""
        names = {*map(x509.DNSName, ("server.us_east.peering.a.consul", "*.ingress.us_east.consul"))}
        leaf = await self.signed(*names)
        self.assertEqual((set(extension(leaf, x509.SubjectAlternativeName)), leaf.subject), (names, x509.Name([])))

    async def test_mappedAddress(self) -> None:
        """An IPv4 address that is mapped into IPv6 is signed as IPv4."""
        leaf = await self.signed(x509.IPAddress(ip_address("::ffff:192.0.2.1")))
        self.assertEqual([*extension(leaf, x509.SubjectAlternativeName)], [x509.IPAddress(ip_address("192.0.2.1"))])

    async def test_longerThanIssuer(self) -> None:
        """A certificate that would outlast the intermediate one is shortened."""
        self.config |= {"LeafCertTTL": "1h", "IntermediateCertTTL": "10h"}
        leaf = await self.signed(x509.DNSName("web"), LeafCertTTL="20h", IntermediateCertTTL="100h")
        self.assertEqual(round((leaf.not_valid_after_utc - leaf.not_valid_before_utc).total_seconds() / 3600), 10)

    async def test_socket(self) -> None:
        """The address may be that of a Unix socket."""
        leaf = await self.signed(x509.DNSName("web"), Address=self.vault.socket_url)
        self.assertEqual([*extension(leaf, x509.SubjectAlternativeName)], [x509.DNSName("web")])


class ServerTests(SynchronousTestCase):
    """Each test has its own server and engines."""

    def setUp(self) -> None:
        self.vault, self.prefix = dev_vault(), unique("mesh")
        self.root_path, self.signer_path = f"{self.prefix}-root", f"{self.prefix}-dc1"
        self.services = (f"/v1/agent/connect/ca/leaf/web{number}" for number in count())

    def documented(self, heading: str) -> list[str]:
        """The files of a section, with the paths of this test."""
        return examples("certificates.md", heading).replace("mesh-", f"{self.prefix}-").files()

    def start(self, **configuration: Any) -> None:
        cluster = Cluster(server=configuration, client=None)
        self.addCleanup(cluster.stop)
        cluster.start()
        self.server = cluster.server

    def configure(self, **changes: Any) -> str:
        """Change the configuration, and return the error."""
        paths = {"RootPKIPath": self.root_path, "IntermediatePKIPath": self.signer_path}
        body = {"Provider": "vault", "Config": {"Address": self.vault.url, **paths, **changes}}
        return self.server.request("PUT", CONFIGURATION, body).body.decode()

    def root(self) -> Any:
        return next(root for root in self.server.call("GET", "/v1/connect/ca/roots")["Roots"] if root["Active"])

    def assert_signs(self, *trusted: str) -> None:
        pem, root = self.server.call("GET", next(self.services))["CertPEM"], self.root()
        self.assertEqual(root["Name"], "Vault CA Primary Cert")
        self.assertEqual(authority_key_id(read_certificate(pem)), root["SigningKeyID"])
        for certificates in (root["RootCert"], *trusted):
            verify(pem, certificates)

    def test_appRoleInFiles(self) -> None:
        """
        A server with the documented AppRole configuration signs certificates through Vault, and logs in again after its
        token is revoked. Its log contains no secret.
        """
        vault, directory, auth = self.vault, new_directory(), f"auth/{self.prefix}"
        text, policy, _ = self.documented("Set up")
        vault.call("POST", f"sys/{auth}", type="approle")
        vault.call("POST", f"{auth}/role/ca", token_policies=[vault.policy(policy)], token_no_default_policy=True)
        (directory / "role-id").write_text(vault.call("GET", f"{auth}/role/ca/role-id")["role_id"] + "\n")
        (directory / "secret-id").write_text(secret := vault.call("POST", f"{auth}/role/ca/secret-id")["secret_id"])
        (directory / "vault-ca.pem").write_text(Path(vault.files["ca_file"]).read_text())
        text = text.replace("/etc/consul.d", str(directory)).replace("https://vault.example.com:8200", vault.tls_url)
        self.start(**hcl.parse(text.replace('"approle"', f'"approle"\nmount_path = "{self.prefix}"')))
        self.assert_signs()
        vault.call("PUT", f"sys/leases/revoke-prefix/{auth}", sync=True)
        self.assert_signs()
        self.server.process.wait_for("Logged in to Vault", times=2)
        self.assertNotRegex(self.server.log, rf"{secret}|hvs\.|(WARN|ERROR).*Vault")

    def test_jwtAndKubernetes(self) -> None:
        """
        The server logs in to Vault with the JWT and the Kubernetes auth method, and then signs certificates. A
        configuration with an unknown role is refused.
        """
        vault, path = self.vault, new_directory() / "token"
        account = {"namespace": "mesh", "serviceaccount": {"name": "server", "uid": "1"}}
        claims = {
            "sub": "system:serviceaccount:mesh:server",
            "aud": ["vault"],
            "nbf": 1,
            "exp": int(time.time()) + 3600,
        }
        path.write_text(jwt.encode({**claims, "kubernetes.io": account}, key(1), "ES256"))
        public = key(1).public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        kubernetes = Application("kubernetes")
        self.addCleanup(kubernetes.stop)
        review = {
            "status": {"authenticated": True, "audiences": ["vault"], "user": {"username": claims["sub"], "uid": "1"}}
        }
        kubernetes.respond = lambda request: Response(200, {}, json.dumps(review).encode())
        policies = [vault.policy(self.documented("Set up")[1])]
        self.start()
        for kind, config, role, file_param in (
            (
                "jwt",
                {"jwt_validation_pubkeys": [public]},
                {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["vault"]},
                "path",
            ),
            (
                "kubernetes",
                {"kubernetes_host": f"http://{kubernetes.address}", "disable_local_ca_jwt": True},
                {"bound_service_account_names": ["server"], "bound_service_account_namespaces": ["mesh"]},
                "token_path",
            ),
        ):
            mount = unique(kind)
            vault.call("POST", f"sys/auth/{mount}", type=kind)
            vault.call("POST", f"auth/{mount}/config", **config)
            vault.call("POST", f"auth/{mount}/role/ca", token_policies=policies, **role)
            method = {"Type": kind, "MountPath": mount, "Params": {"role": "other", file_param: str(path)}}
            self.assertIn(f"refused POST auth/{mount}/login", self.configure(AuthMethod=method, PrivateKeyBits=384))
            method["Params"]["role"] = "ca"
            self.assertEqual(self.configure(AuthMethod=method), "")
            self.assert_signs()
            self.server.process.wait_for(f"Logged in to Vault path=auth/{mount}/login")

    def test_externalRoot(self) -> None:
        """
        With Vault engines that the operator manages and the documented minimal policy, the server signs under a root
        that another authority issued, and replaces its key. A switch to the built-in provider is refused, because Vault
        refuses to cross-sign.
        """
        vault, company = self.vault, unique("company")
        for path in (company, self.root_path, self.signer_path):
            vault.call("POST", f"sys/mounts/{path}", type="pki", config={"max_lease_ttl": "20000h"})
        new_key = {"key_type": "ec", "ttl": "20000h"}
        top = vault.call("POST", f"{company}/root/generate/internal", common_name="company", **new_key)["certificate"]
        csr = vault.call("POST", f"{self.root_path}/intermediate/generate/internal", key_type="ec")["csr"]
        signed = vault.call("POST", f"{company}/root/sign-intermediate", csr=csr, common_name="mesh", ttl="10000h")
        chain = f"{signed['certificate']}\n{top}\n"
        vault.call("POST", f"{self.root_path}/intermediate/set-signed", certificate=chain)
        token = vault.token(*self.documented("Engines that you manage"))
        self.start()
        old = self.root()["RootCert"]
        self.assertEqual(self.configure(Token=token), "")
        self.assertEqual(self.root()["RootCert"], chain)
        self.assert_signs(old)
        first = vault.call("LIST", f"{self.signer_path}/keys")["keys"]
        self.assertEqual(self.configure(Token=token, PrivateKeyType="rsa", PrivateKeyBits=2048), "")
        self.assert_signs(old)
        (second,) = vault.call("LIST", f"{self.signer_path}/keys")["keys"]
        self.assertNotIn(second, first)
        self.assertEqual(len(vault.call("LIST", f"{self.signer_path}/issuers")["keys"]), 1)
        self.assertTrue(vault.call("GET", f"{self.signer_path}/config/auto-tidy")["tidy_expired_issuers"])
        error = self.server.request("PUT", CONFIGURATION, {"Provider": "consul"}).body.decode()
        self.assertIn(f"refused POST {self.root_path}/root/sign-self-issued", error)
        self.assert_signs()

    def test_tls(self) -> None:
        """Vault's certificate is verified, and Vault may require one."""
        vault, files, directory = self.vault, self.vault.files, new_directory()
        (directory / "ca.pem").write_text(Path(files["ca_file"]).read_text())
        trusting, own = {"CAFile": files["ca_file"]}, {"CertFile": files["cert_file"], "KeyFile": files["key_file"]}
        self.start()
        for address, settings, error in (
            (vault.tls_url, {}, "unknown authority"),
            (vault.tls_url, {"CAFile": "/missing"}, "/missing: No such file"),
            (vault.tls_url, {**trusting, "TLSServerName": "other.example"}, "not valid for other.example"),
            (vault.mutual_url, trusting, "cannot reach Vault"),
            (vault.tls_url, {"TLSSkipVerify": True}, "^$"),
            (vault.tls_url, {"CAPath": str(directory), "TLSServerName": "vault.example"}, "^$"),
            (vault.mutual_url, {**trusting, **own}, "^$"),
        ):
            self.assertRegex(self.configure(Address=address, Token=ROOT_TOKEN, **settings), error)
        self.assert_signs()

    def test_agentsAndPeers(self) -> None:
        """A client agent without files joins by C{auto_encrypt}, and a peer connects to the server."""
        paths = {"root_pki_path": self.root_path, "intermediate_pki_path": self.signer_path}
        config = {"address": self.vault.url, "token": ROOT_TOKEN, **paths}
        without_files = {"defaults": {"cert_file": None, "key_file": None}, "internal_rpc": {"verify_incoming": False}}
        cluster = Cluster(
            server={"connect": {"ca_provider": "vault", "ca_config": config}, "auto_encrypt": {"allow_tls": True}},
            client={"auto_encrypt": {"tls": True}, "tls": without_files, "ports": {"grpc_tls": -1}},
        )
        peer = Cluster("dc3", client=None)
        for one in (cluster, peer):
            self.addCleanup(one.stop)
            one.start()
        cluster.peer_with(peer)
        leaf = cluster.agent.call("GET", "/v1/agent/connect/ca/leaf/a_b.c%20d,e")
        self.assertEqual(uris_of(read_certificate(leaf["CertPEM"])), [leaf["ServiceURI"]])
