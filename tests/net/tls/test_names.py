"""For which names a certificate is valid."""

import re
from ipaddress import ip_address
from types import SimpleNamespace

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from OpenSSL import _util, crypto
from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT, slow
from tests.net.tls.issued import CA, SERVER, as_older_java, is_readable
from txconsul.net.tls.names import has_name

USUAL = [x509.DNSName("server.dc1.consul"), x509.DNSName("*.server.dc1.consul"), x509.IPAddress(ip_address("10.0.0.1"))]
#: service-identity rejects a certificate that has one of these.
UNUSUAL = [
    *map(x509.DNSName, ("*.consul-server", "*.consul", "*", "a.*.consul", "*.*.consul", "*.a..b", "10.0.0.2", "7", "")),
    x509.DNSName("server.dc2.consul\0"),
    *map(x509.UniformResourceIdentifier, ("urn:a:b", "https://host:8501/", "spiffe://*", "plain")),
    x509.OtherName(x509.ObjectIdentifier("1.3.6.1.5.5.7.8.7"), b"\x16\x01x"),
]


def certificate(*names):
    """A certificate with these alternative names, and the common name C{common}."""
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "common")])
    dates = CA[0].not_valid_before_utc, CA[0].not_valid_after_utc
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(subject).public_key(CA[1].public_key())
    builder = builder.serial_number(1).not_valid_before(dates[0]).not_valid_after(dates[1])
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return crypto.X509.from_cryptography(builder.sign(CA[1], hashes.SHA256()))


class NameTests(SynchronousTestCase):
    certificate = staticmethod(certificate)

    def test_unusualNames(self):
        """
        An unusual alternative name in a certificate matches nothing, and the certificate's other names still match.
        """
        valid = ["server.dc1.consul", "SERVER.dc1.consul", "s1.server.dc1.consul", "10.0.0.1"]
        others = ["server.dc2.consul", "a.b.server.dc1.consul", "a.consul-server", "a.consul", "10.0.0.2", "host", ""]
        for unusual in UNUSUAL:
            presented = self.certificate(unusual, *USUAL)
            self.assertEqual([name for name in valid + others if has_name(presented, name)], valid, unusual)

    def test_finalDot(self):
        """A host name may have one final dot, and an address none."""
        valid = ["server.dc1.consul.", "s1.server.dc1.consul.", "dotted.consul."]
        others = ["server.dc1.consul..", "server.dc2.consul.", "10.0.0.1.", "."]
        presented = self.certificate(*USUAL, x509.DNSName("dotted.consul."))
        self.assertEqual([name for name in valid + others if has_name(presented, name)], valid)

    def test_noUsableName(self):
        """Without a usable name a certificate is valid for nothing, not even its common name."""
        for presented in None, self.certificate(), self.certificate(*UNUSUAL):
            self.assertFalse(has_name(presented, "common"))

    def test_commonName(self):
        """The common name does not count beside alternative names of any type."""
        for names in [x509.IPAddress(ip_address("10.0.0.1"))], USUAL:
            self.assertFalse(has_name(self.certificate(*names), "common"))

    def test_patternsAsNames(self):
        """A name that is itself a pattern does not match other names."""
        presented = self.certificate(USUAL[0])
        self.assertEqual([name for name in (".dc1.consul", "*.dc1.consul", "\0") if has_name(presented, name)], [])


class OlderJavaTests(NameTests):
    """The same rules hold for a certificate that only OpenSSL can parse."""

    @staticmethod
    def certificate(*names):
        return crypto.load_certificate(crypto.FILETYPE_PEM, as_older_java(certificate(*names).to_cryptography()))

    def test_finalDot(self):
        """A host name may have one final dot. OpenSSL finds no alternative name that has one."""
        names = ["server.dc1.consul.", "server.dc1.consul..", "10.0.0.1.", "."]
        self.assertEqual([name for name in names if has_name(self.certificate(*USUAL), name)], names[:1])

    def test_partialWildcard(self):
        """A wildcard must be a whole label."""
        pem = as_older_java(certificate(x509.DNSName("s*.dc1.consul")).to_cryptography())
        if is_readable(pem):
            self.skipTest("this release of cryptography reads the certificates of older Java")
        self.assertFalse(has_name(crypto.load_certificate(crypto.FILETYPE_PEM, pem), "server.dc1.consul"))

    def test_nameNotSet(self):
        """If OpenSSL fails to take the wanted name, it would compare none. So the certificate is not valid."""
        pem = as_older_java(SERVER[0])
        if is_readable(pem):
            self.skipTest("this release of cryptography reads the certificates of older Java")
        self.patch(_util, "lib", SimpleNamespace(**vars(_util.lib) | {"X509_STORE_set1_param": lambda *_: 0}))
        self.assertFalse(has_name(crypto.load_certificate(crypto.FILETYPE_PEM, pem), "other"))

    def test_issued(self):
        """The name of a certificate that a CA has issued matches without that CA."""
        self.assertTrue(has_name(crypto.load_certificate(crypto.FILETYPE_PEM, as_older_java(SERVER[0])), "localhost"))


@slow
class SourceTests(SynchronousTestCase):
    def test_onePlace(self):
        """Only C{names.py} imports service-identity or mentions Twisted's C{optionsForClientTLS}."""
        pattern = re.compile(r"import service_identity|from service_identity|optionsForClientTLS")
        users = [path.name for path in (ROOT / "txconsul").rglob("*.py") if pattern.search(path.read_text("utf-8"))]
        self.assertEqual(users, ["names.py"])
