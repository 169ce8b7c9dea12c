"""Which authorities the doctor watches."""

from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from msgspec.structs import replace
from OpenSSL import crypto
from twisted.trial.unittest import SynchronousTestCase

from tests.net.tls.issued import CA, authority, certificate_pem
from txconsul.agent.listeners.https import ListenerCertificates
from txconsul.connect.ca.certificate_parsing import root_record, signing_key_id
from txconsul.features.doctor.reports.certificates import (
    authorities_in_use,
    file_certificates,
    lifetime,
    mesh_certificates,
)
from txconsul.net.tls.certificates import Identity
from txconsul.records.operator.doctor import AUTHORITY, MESH_INTERMEDIATE, MESH_ROOT

KEY = ec.generate_private_key(ec.SECP256R1())


def certificate(subject: str, issuer: str, year: int) -> x509.Certificate:
    """One that ends in a year."""
    builder = x509.CertificateBuilder(
        issuer_name=x509.Name.from_rfc4514_string(f"CN={issuer}"),
        subject_name=x509.Name.from_rfc4514_string(f"CN={subject}"),
        public_key=KEY.public_key(),
        serial_number=1,
    )
    builder = builder.not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
    return builder.not_valid_after(datetime(year, 1, 1, tzinfo=UTC)).sign(KEY, hashes.SHA256())


class AuthorityTests(SynchronousTestCase):
    """The authorities in C{ca_file}."""

    old, new = certificate("old", "old", 2010), certificate("new", "new", 2040)

    def test_issuers(self) -> None:
        """
        C{authorities_in_use} returns the issuers in the chain of the agent's certificate, and no other trusted
        authority.
        """
        middle = certificate("middle", "old", 2020)
        chain = [certificate("agent", "middle", 2030), middle]
        self.assertEqual(authorities_in_use(chain, [self.new, self.old]), [middle, self.old])
        self.assertEqual(authorities_in_use([certificate("agent", "new", 2030)], [self.new, self.old]), [self.new])

    def trusted_with(self, encoded_name: bytes) -> list[x509.Certificate]:
        """Return the authorities of a file that has the new one, and the old one with another name."""
        encoded = [one.public_bytes(serialization.Encoding.DER) for one in (self.new, self.old)]
        renamed = [one.replace(b"\x0c\x03old", encoded_name) for one in encoded]
        trusted = tuple(crypto.load_certificate(crypto.FILETYPE_ASN1, one) for one in renamed)
        return Identity(trusted=trusted).parsed_authorities()

    def test_unreadableName(self) -> None:
        """An authority whose name only OpenSSL can read does not hide the others."""
        for name in (b"\x14\x03\xf6ld", b"\x13\x03R&D"):  # Latin-1 in a T61String, and "&" in a PrintableString
            found = authorities_in_use([certificate("agent", "new", 2030)], self.trusted_with(name))
            self.assertEqual(found, [self.new])

    def test_unreadableIssuer(self) -> None:
        """An issuer whose name only OpenSSL can read is still returned as an authority in use."""
        own = self.trusted_with(b"\x14\x03\xf6ld")[1:]
        self.assertTrue(authorities_in_use(own, own) == own)

    def test_renewed(self) -> None:
        """Of two trusted authorities with the same name, only the one that expires later is in use."""
        renewed = certificate("old", "old", 2030)
        self.assertEqual(authorities_in_use([certificate("agent", "old", 2030)], [renewed, self.old]), [renewed])

    def test_noCertificate(self) -> None:
        """For an agent without a certificate, the authority in use is the trusted one that expires last."""
        self.assertEqual(authorities_in_use([], [self.new, self.old]), [self.new])
        self.assertEqual(authorities_in_use([], []), [])

    def test_listeners(self) -> None:
        """A listener depends on its issuers, and on C{ca_file} if it verifies clients. None is named twice."""
        public, name = certificate("public", "unknown", 2020), "certificate of the HTTPS authority"
        chain = [certificate("agent", "public", 2030), public]
        for verifies, internal, expected in (
            (False, [], [lifetime(name, public)]),
            (True, [], [lifetime(name, public), lifetime(name, self.new)]),
            (True, [self.new], [lifetime(AUTHORITY, self.new), lifetime(name, public)]),
        ):
            listener = ListenerCertificates("HTTPS", chain, [self.new, self.old], verifies)
            found = [*file_certificates([], internal, [listener])]
            self.assertEqual(found, [lifetime("HTTPS certificate", chain[0]), *expected])

    def test_mesh(self) -> None:
        """
        The doctor watches the active root of the service mesh, and an intermediate certificate only if that is the
        signing one.
        """
        middle = authority("middle", CA, ca=True)[0]
        root = root_record(certificate_pem(CA[0]).decode(), "consul", "cluster")
        root = replace(root, active=True, intermediate_certs=(certificate_pem(middle).decode(),))
        self.assertEqual([*mesh_certificates([replace(root, active=False), root])], [lifetime(MESH_ROOT, CA[0])])
        signing = replace(root, signing_key_id=signing_key_id(middle))
        self.assertEqual([*mesh_certificates([signing])][1:], [lifetime(MESH_INTERMEDIATE, middle)])
