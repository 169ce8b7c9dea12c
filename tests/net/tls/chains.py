"""Certificates that an intermediate authority has signed."""

from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from tests.net.tls.issued import authority, certificate_pem, key_pem
from txconsul.net.tls.certificates import Identity, certificates, pair

ROOT = authority("Root")
INTERMEDIATE = authority("Intermediate", ROOT, ca=True)
SERVER, CLIENT = authority("server", INTERMEDIATE), authority("client", INTERMEDIATE)
STRANGER = authority("stranger", authority("Other"))


def identity(who: Any, *trusted: Any) -> Identity:
    """An identity with a certificate and trusted authorities."""
    found = pair(certificate_pem(who[0]), key_pem(who[1]))
    return found._replace(trusted=tuple([one for it in trusted for one in certificates(certificate_pem(it[0]))]))


def with_wrong_signature(certificate: x509.Certificate) -> x509.Certificate:
    """Return a copy of a certificate with one bit of its signature changed."""
    der = certificate.public_bytes(Encoding.DER)
    return x509.load_der_x509_certificate(der[:-1] + bytes([der[-1] ^ 1]))
