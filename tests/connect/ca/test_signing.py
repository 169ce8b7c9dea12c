"""Keys and certificates."""

from datetime import UTC, datetime
from ipaddress import ip_address
from random import Random
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from twisted.trial.unittest import SynchronousTestCase

from tests import vectors
from tests.connect.making import CLUSTER, NOW, TRUST, authority, key, request
from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import (
    BadCertificate,
    extension,
    is_consistent,
    read_certificate,
    read_key,
    read_request,
    root_record,
)
from txconsul.connect.ca.spiffe import AgentID, AuthorityID, ServiceID
from txconsul.language.go.time import pack_time
from txconsul.records.codec.gomsgpack import decode, unpack_first
from txconsul.records.mesh.certificate_requests import CASignRequest, SignedResponse


def leaf(csr: str, signer: Any, issuer: x509.Certificate, lifetime: float = 600) -> x509.Certificate:
    """Return the certificate for a request."""
    wanted = read_request(csr)
    names = extension(wanted, x509.SubjectAlternativeName)
    assert names is not None
    public: Any = wanted.public_key()
    return read_certificate(signing.leaf(names, public, issuer, signer, 7, NOW, lifetime))


class KeyTests(SynchronousTestCase):
    """L{issuing.new_key}."""

    def test_kinds(self) -> None:
        """Every configurable type of key is created, and read from the files of Go programs."""
        for kind, bits, begins in (
            *(("ec", bits, "-----BEGIN EC PRIVATE KEY-----") for bits in (224, 256, 384, 521)),
            ("rsa", 2048, "-----BEGIN RSA PRIVATE KEY-----"),
        ):
            made, pem = signing.new_key(kind, bits, Random(1).randbytes)
            self.assertTrue(pem.startswith(begins))
            self.assertEqual((made.key_size, read_key(pem).public_key()), (bits, made.public_key()))

    def test_chance(self) -> None:
        """The same random bytes give the same key and the same root certificate; others give another key."""
        self.assertEqual(key(1).public_key(), key(1).public_key())
        self.assertNotEqual(key(1).public_key(), key(2).public_key())
        self.assertEqual(authority(1)[1].tbs_certificate_bytes, authority(1)[1].tbs_certificate_bytes)


class CertificateTests(SynchronousTestCase):
    """Signed certificates."""

    def test_leaf(self) -> None:
        """A leaf certificate has the requested names, is valid from a minute ago, and is signed by the CA."""
        signer, issuer = authority(1)
        made = leaf(request(ServiceID(TRUST, "dc1", "web"), "web.example"), signer, issuer)
        made.verify_directly_issued_by(issuer)
        self.assertRaises((ValueError, InvalidSignature), made.verify_directly_issued_by, authority(2)[1])
        begins = datetime.fromtimestamp(NOW - 60, UTC)
        self.assertEqual((made.not_valid_before_utc, (made.not_valid_after_utc - begins).seconds), (begins, 600))
        names = extension(made, x509.SubjectAlternativeName)
        assert names is not None
        self.assertEqual(names.get_values_for_type(x509.DNSName), ["web.example"])
        self.assertEqual(
            names.get_values_for_type(x509.UniformResourceIdentifier), [f"spiffe://{TRUST}/ns/default/dc/dc1/svc/web"]
        )

    def test_crossSigned(self) -> None:
        """A client that trusts only the old root can verify a leaf certificate of the new one."""
        (old_key, old), (new_key, new) = authority(1), authority(2, bits=384)
        crossed = read_certificate(signing.cross_sign(new, old, old_key, 9, NOW))
        crossed.verify_directly_issued_by(old)
        leaf(request(ServiceID(TRUST, "dc1", "web")), new_key, new).verify_directly_issued_by(crossed)
        self.assertEqual((crossed.subject, crossed.public_key()), (new.subject, new.public_key()))

    def test_record(self) -> None:
        """
        The record of a root certificate has its serial number, key type, key size and expiry, is active, and has
        Consul's name.
        """
        record = root_record(signing.root(key(1), 12, "n", AuthorityID(TRUST), NOW, 3600), "consul", CLUSTER)
        self.assertEqual(
            (record.serial_number, record.private_key_type, record.private_key_bits, record.active, record.name),
            (12, "ec", 256, True, "Consul CA Primary Cert"),
        )
        self.assertEqual(record.not_after, pack_time(int(NOW + 3600) * 1_000_000_000))

    def test_unreadable(self) -> None:
        """Reading damaged text, or PEM of another kind, as a certificate, request or key raises L{BadCertificate}."""
        pem = request(ServiceID(TRUST, "dc1", "web"))
        for read in (read_certificate, read_request, read_key):
            for text in ("", "soon", "-----BEGIN X-----", pem[:100], pem.replace("M", "N"), "\udcff" + pem[:60]):
                self.assertRaises(BadCertificate, read, text)
        self.assertRaises(BadCertificate, read_certificate, pem)
        self.assertRaises(BadCertificate, read_key, pem)


class CapturedTests(SynchronousTestCase):
    """Comparison with a real server's certificate."""

    def test_sameExtensions(self) -> None:
        """The same request gives the same extensions in the same order, except for the signing key's id."""
        asked, answered = (unpack_first(vectors.data(one))[1] for one in vectors.load("autoencrypt_captured")[:2])
        theirs = read_certificate(decode(SignedResponse, answered).issued_cert.cert_pem)
        wanted = read_request(decode(CASignRequest, asked).csr)
        names = extension(theirs, x509.SubjectAlternativeName)
        assert names is not None
        signer, issuer = authority(1)
        public: Any = wanted.public_key()
        ours = read_certificate(signing.leaf(names, public, issuer, signer, 10, NOW, 3 * 86400))
        own_key = x509.AuthorityKeyIdentifier
        self.assertEqual(
            [(one.oid, one.critical, one.value) for one in ours.extensions if not isinstance(one.value, own_key)],
            [(one.oid, one.critical, one.value) for one in theirs.extensions if not isinstance(one.value, own_key)],
        )
        self.assertEqual([one.oid for one in ours.extensions], [one.oid for one in theirs.extensions])

    def test_sameRecord(self) -> None:
        """The record of a real root is the same as on a real server."""
        answered = unpack_first(vectors.data(vectors.load("autoencrypt_captured")[1]))[1]
        (theirs,) = decode(SignedResponse, answered).connect_ca_roots.roots
        ours = root_record(theirs.root_cert, "consul", theirs.external_trust_domain)
        self.assertEqual((ours.id, ours.signing_key_id), (theirs.id, theirs.signing_key_id))
        for name in ours.__struct_fields__:
            if name not in ("create_index", "modify_index"):
                self.assertEqual(getattr(ours, name), getattr(theirs, name), name)

    def test_agentsRequest(self) -> None:
        """
        An agent's signing request has a valid signature, and the same kinds of extensions as one recorded from Consul.
        """
        ours = read_request(
            signing.new_request(AgentID("unknown", "dc1", "n"), key(1), ["localhost"] * 2, [ip_address("::1")])
        )
        asked = decode(CASignRequest, unpack_first(vectors.data(vectors.load("autoencrypt_captured")[0]))[1])
        theirs = read_request(asked.csr)
        self.assertEqual([one.oid for one in ours.extensions], [one.oid for one in theirs.extensions])
        self.assertTrue(ours.is_signature_valid)


class RSAKeyTests(SynchronousTestCase):
    """Reading private RSA keys."""

    def test_numbers(self) -> None:
        """
        An RSA key is read if its numbers fit together, even with the factor 15, which is not prime. A wrong private
        exponent is refused.
        """

        def pem(d: int) -> str:
            numbers = rsa.RSAPrivateNumbers(15, 11, d, 5, 7, 11, rsa.RSAPublicNumbers(3, 165))
            private = numbers.private_key(unsafe_skip_rsa_key_validation=True)
            return private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()

        self.assertIsInstance(read_key(pem(47)), rsa.RSAPrivateKey)
        self.assertRaises(BadCertificate, read_key, pem(49))

    def test_otherPublicExponent(self) -> None:
        """The private exponent must be the inverse of the public one."""
        keys = [rsa.RSAPrivateNumbers(15, 11, 47, 5, 7, 11, rsa.RSAPublicNumbers(e, 165)) for e in (3, 9)]
        self.assertEqual([*map(is_consistent, keys)], [True, False])

    def test_factorOne(self) -> None:
        """A factor of 1 is refused, and causes no division by zero."""
        self.assertFalse(is_consistent(rsa.RSAPrivateNumbers(11, 1, 7, 7, 0, 1, rsa.RSAPublicNumbers(3, 11))))
