"""Intermediate certificates from the primary datacenter."""

import contextlib

from cryptography import x509
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import NOW, TRUST, authority, key, request
from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import BadCertificate, extension, read_certificate
from txconsul.connect.ca.intermediate_certificates import (
    check_intermediate,
    is_past_half_life,
    read_intermediate_request,
)
from txconsul.connect.ca.spiffe import AuthorityID, ServiceID
from txconsul.errors import InvalidRequest

OWN = AuthorityID(TRUST)
HOUR = 3600


def signed(by: int = 1, wanted: int = 2, id: AuthorityID = OWN) -> str:
    """Return the certificate of one CA, signed by another."""
    signer, issuer = authority(by)
    csr, names = read_intermediate_request(signing.new_intermediate_request(id, key(wanted), "sec-1"), id.host)
    return signing.intermediate(csr, names, issuer, signer, 7, NOW, HOUR)


def pem(certificate: x509.Certificate) -> str:
    """Return the PEM of a certificate."""
    return certificate.public_bytes(signing.Encoding.PEM).decode()


class RequestTests(SynchronousTestCase):
    """L{read_intermediate_request}."""

    def test_refused(self) -> None:
        """Requests of another cluster, and requests that are not for a CA, are refused."""
        other = signing.new_intermediate_request(AuthorityID("other.consul"), key(2), "sec-1")
        for text, words in (
            (other, '"spiffe://other.consul" is not valid for our domain'),
            (request(ServiceID(TRUST, "dc2", "web")), "is not valid for our domain"),
        ):
            with self.assertRaises(BadCertificate) as caught:
                read_intermediate_request(text, TRUST)
            self.assertIn(words, str(caught.exception))

    @given(st.integers(0), st.binary(max_size=8))
    def test_damaged(self, place: int, change: bytes) -> None:
        """Reading a damaged request for an intermediate certificate raises no other error than L{InvalidRequest}."""
        good = signing.new_intermediate_request(OWN, key(2), "sec-1")
        place %= len(good)
        with contextlib.suppress(InvalidRequest):
            read_intermediate_request(good[:place] + change.decode("latin-1") + good[place + len(change) :], TRUST)


class CertificateTests(SynchronousTestCase):
    """L{check_intermediate} and L{is_past_half_life}."""

    def test_good(self) -> None:
        """A requested certificate is accepted. It can only sign leaf certificates."""
        text = signed()
        check_intermediate(text, pem(authority(1)[1]), key(2), OWN)
        self.assertEqual(extension(read_certificate(text), x509.BasicConstraints), x509.BasicConstraints(True, 0))

    def test_refused(self) -> None:
        """Certificates from another root, for another key, of another cluster, or not for a CA are refused."""
        root = pem(authority(1)[1])
        signer, issuer = authority(1)
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(str(OWN))])
        leaf = signing.leaf(names, key(2).public_key(), issuer, signer, 8, NOW, HOUR)
        for text, words in (
            (signed(by=3), "could not verify intermediate cert against root"),
            (signed(wanted=3), "for a different private key"),
            (signed(id=AuthorityID("other.consul")), "does not match current URI"),
            (leaf, "is not a CA certificate"),
            ("", "no PEM-encoded data found"),
        ):
            with self.assertRaises(BadCertificate) as caught:
                check_intermediate(text, root, key(2), OWN)
            self.assertIn(words, str(caught.exception))

    def test_half(self) -> None:
        """An intermediate certificate is due for renewal after half its lifetime."""
        made = read_certificate(signed())
        self.assertEqual(
            [is_past_half_life(made, NOW + minutes * 60) for minutes in (0, 28, 29, 60)], [False, False, True, True]
        )
