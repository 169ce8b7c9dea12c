"""txconsul tls: an authority, and the certificates that it signs."""

import os
import stat
from datetime import timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import Outcome, invoke
from txconsul.net.tls.certificates import identity


def extension[E: x509.ExtensionType](certificate: x509.Certificate, kind: type[E]) -> E:
    """The value of a certificate's extension."""
    return certificate.extensions.get_extension_for_class(kind).value


class TLSTests(SynchronousTestCase):
    """Files are written into the folder that the command runs in."""

    def setUp(self) -> None:
        """A folder of its own."""
        folder = Path(self.mktemp())
        folder.mkdir()
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(folder)

    def made(self, *words: str) -> Outcome:
        """Run a command that must succeed."""
        outcome = invoke("tls", *words)
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        return outcome

    def refused(self, *words: str) -> str:
        """The error of a command that must fail, and write nothing."""
        before = set(os.listdir("."))
        outcome = invoke("tls", *words)
        self.assertEqual(outcome.status, 1)
        self.assertEqual(set(os.listdir(".")), before)
        return outcome.err

    def certificate(self, name: str) -> x509.Certificate:
        """The content of a file."""
        return x509.load_pem_x509_certificate(Path(name).read_bytes())

    def test_authority(self) -> None:
        """
        C{tls ca create} writes a CA certificate that may sign for five years, and a key that only its owner can read.
        The command refuses to run again while either file exists.
        """
        outcome = self.made("ca", "create")
        self.assertEqual(outcome.out, b"==> Saved consul-agent-ca.pem\n==> Saved consul-agent-ca-key.pem\n")
        ca = self.certificate("consul-agent-ca.pem")
        self.assertTrue(extension(ca, x509.BasicConstraints).ca)
        self.assertTrue(extension(ca, x509.KeyUsage).key_cert_sign)
        lifetime = ca.not_valid_after_utc - ca.not_valid_before_utc
        self.assertEqual(round(lifetime / timedelta(days=1)), 1825)
        self.assertEqual(stat.S_IMODE(os.stat("consul-agent-ca-key.pem").st_mode), 0o600)
        self.assertEqual(self.refused("ca", "create"), "consul-agent-ca.pem already exists.\n")
        os.unlink("consul-agent-ca.pem")
        self.assertEqual(self.refused("ca", "create"), "consul-agent-ca-key.pem already exists.\n")

    def test_invalidNames(self) -> None:
        """A name that a certificate cannot have is an error message. A common name may have 64 characters."""
        for words in (["-common-name=" + "a" * 65], ["-cluster-id=ä"], ["-name-constraint", "-domain=ä"]):
            self.assertIn("Error creating the CA: ", self.refused("ca", "create", *words))
        self.made("ca", "create", "-common-name=" + "a" * 64)
        for word in ("-dc=" + "a" * 60, "-additional-dnsname=ä"):
            self.assertIn("Error creating the certificate: ", self.refused("cert", "create", "-client", word))

    def test_names(self) -> None:
        """
        Server, client and CLI certificates each get the DNS names, addresses and common name of their kind, and those
        from the flags. Server and client certificates are valid for both ends of a TLS connection.
        """
        self.made("ca", "create")
        for kind, words, names, addresses, calls in (
            ("server", ["-node=n1"], ["n1.server.dc2.consul", "server.dc2.consul", "localhost"], ["127.0.0.1"], True),
            ("client", ["-additional-dnsname=web"], ["web", "client.dc2.consul", "localhost"], ["127.0.0.1"], True),
            ("cli", ["-additional-ipaddress=::1"], ["cli.dc2.consul", "localhost"], ["::1"], False),
        ):
            self.made("cert", "create", f"-{kind}", "-dc=dc2", *words)
            made = self.certificate(f"dc2-{kind}-consul-0.pem")
            known = extension(made, x509.SubjectAlternativeName)
            self.assertEqual(known.get_values_for_type(x509.DNSName), names)
            self.assertEqual(known.get_values_for_type(x509.IPAddress), [ip_address(one) for one in addresses])
            common_name = made.subject.get_attributes_for_oid(NameOID.COMMON_NAME)[0].value
            self.assertEqual(common_name, f"{kind}.dc2.consul")
            if calls:
                usages = {ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH}
                self.assertEqual(set(extension(made, x509.ExtendedKeyUsage)), usages)

    def test_usable(self) -> None:
        """
        The files of C{tls cert create} load as an agent's TLS identity, and only the owner can read the key. A second
        run writes files with the next number in their names.
        """
        self.made("ca", "create")
        for number in range(2):
            outcome = self.made("cert", "create", "-client")
            self.assertIn(f"==> Saved dc1-client-consul-{number}-key.pem\n".encode(), outcome.out)
            found = identity(
                f"dc1-client-consul-{number}.pem", f"dc1-client-consul-{number}-key.pem", "consul-agent-ca.pem", ""
            )
            self.assertEqual((len(found.chain), len(found.trusted)), (1, 1))
            self.assertEqual(stat.S_IMODE(os.stat(f"dc1-client-consul-{number}-key.pem").st_mode), 0o600)

    def test_constraints(self) -> None:
        """A constrained authority signs only for names in its domains."""
        self.made("ca", "create", "-domain=corp", "-name-constraint", "-additional-name-constraint=example.org")
        own = ["-domain=corp", "-server"]
        self.made("cert", "create", *own, "-additional-dnsname=web.example.org")
        why = self.refused("cert", "create", *own, "-additional-dnsname=web.example.com")
        self.assertIn("the CA cannot sign this certificate: permitted subtree violation", why)
        domains = extension(self.certificate("corp-agent-ca.pem"), x509.NameConstraints).permitted_subtrees
        self.assertEqual([one.value for one in domains or ()], ["example.org", "corp", "localhost"])

    def test_federated(self) -> None:
        """
        C{tls ca create} puts C{-cluster-id} in lower case into a SPIFFE URI, and C{-common-name} into the subject.
        """
        self.made("ca", "create", "-cluster-id=ABC", "-common-name=Mine")
        ca = self.certificate("consul-agent-ca.pem")
        uris = extension(ca, x509.SubjectAlternativeName).get_values_for_type(x509.UniformResourceIdentifier)
        self.assertEqual(uris, ["spiffe://abc.consul"])
        self.assertEqual(ca.subject.rfc4514_string(), "CN=Mine")

    def test_refused(self) -> None:
        """Wrong arguments are reported, and nothing is written."""
        self.assertEqual(
            self.refused("cert", "create", "-server"),
            "Error reading CA: open consul-agent-ca.pem: no such file or directory\n",
        )
        self.made("ca", "create")
        self.made("ca", "create", "-domain=other")
        Path("text").write_text("text")
        for words, why in (
            ([], "Please provide either -server, -client, or -cli"),
            (["-server", "-cli"], "Please provide either -server, -client, or -cli"),
            (["-client", "-node=n"], "-node requires -server"),
            (["-client", "-ca="], "Please provide the ca"),
            (["-client", "-days=0"], "-days must be at least 1"),
            (["-client", "-days=99999999999"], "-days=99999999999: no certificate can be valid for so long"),
            (["-client", "-additional-ipaddress=x"], '-additional-ipaddress: "x" is no IP address'),
            (["-client", "-ca=text"], "text holds no certificate"),
            (["-client", "-key=text"], "text holds no usable key"),
            (["-client", "-key=other-agent-ca-key.pem"], "is not the key of consul-agent-ca.pem"),
            (["-client", "-dc=a/b"], "open a/b-client-consul-0.pem: no such file or directory"),
        ):
            self.assertIn(why, self.refused("cert", "create", *words))
        self.assertIn("must not be negative", self.refused("ca", "create", "-domain=x", "-days=-1"))
