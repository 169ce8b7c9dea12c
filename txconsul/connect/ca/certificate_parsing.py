"""
Parses certificates, certificate signing requests and keys in PEM, and computes Consul's ids for them.

Source: RFC 5280; Consul's documentation of its certificate authority, and the captured certificates in the test vectors
of docs/internals/wire.
"""

from __future__ import annotations

import hashlib
from datetime import datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.mesh.ca import CARoot

PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey
PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey

_PRETTY = {"consul": "Consul", "vault": "Vault", "aws-pca": "Aws-Pca"}

#: The library's exceptions for invalid data.
UNREADABLE = (ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion)


class BadCertificate(InvalidRequest):
    """The text contains no valid certificate, request or key."""


def _first_block(pem: str, kind: str) -> bytes:
    """Return the bytes if the first block is of this kind. The parser reports other problems."""
    if "-----BEGIN " not in pem:
        raise BadCertificate("no PEM-encoded data found")
    if not pem.partition("-----BEGIN ")[2].startswith(kind):
        raise BadCertificate(f"first PEM-block should be {kind} type")
    return pem.encode("utf-8", "replace")


def read_certificate(pem: str) -> x509.Certificate:
    """
    Parse the first certificate.

    @raise BadCertificate: there is none, or it is invalid.
    """
    try:
        return x509.load_pem_x509_certificate(_first_block(pem, "CERTIFICATE"))
    except UNREADABLE as error:
        raise BadCertificate(f"x509: malformed certificate: {error}") from None


def read_request(pem: str) -> x509.CertificateSigningRequest:
    """
    Parse a certificate signing request.

    @raise BadCertificate: there is none, or it is invalid.
    """
    try:
        return x509.load_pem_x509_csr(_first_block(pem, "CERTIFICATE REQUEST"))
    except UNREADABLE as error:
        raise BadCertificate(f"x509: malformed certificate request: {error}") from None


def read_key(pem: str) -> PrivateKey:
    """
    Parse a private key of a supported type.

    @raise BadCertificate: there is none, or it is invalid.
    """
    if "-----BEGIN " not in pem:
        raise BadCertificate("no PEM-encoded data found")
    try:
        key = load_pem_private_key(pem.encode("utf-8", "replace"), None, unsafe_skip_rsa_key_validation=True)
    except UNREADABLE as error:
        raise BadCertificate(f"x509: malformed private key: {error}") from None
    if not isinstance(key, PrivateKey):
        raise BadCertificate("private key is not a valid format")
    if isinstance(key, rsa.RSAPrivateKey) and not is_consistent(key.private_numbers()):
        raise BadCertificate("x509: malformed private key: Invalid private key")
    return key


def is_consistent(key: rsa.RSAPrivateNumbers) -> bool:
    """Return whether the numbers of an RSA key fit together. OpenSSL also tests the primes, which can take seconds."""
    public = key.public_numbers
    if min(key.p, key.q) < 3 or key.p * key.q != public.n or key.iqmp * key.q % key.p != 1:
        return False
    halves = (key.p - 1, key.dmp1), (key.q - 1, key.dmq1)
    return all(key.d % order == exponent and exponent * public.e % order == 1 for order, exponent in halves)


def hex_text(data: bytes) -> str:
    """
    Format a fingerprint or a serial number.

    >>> hex_text(bytes((1, 171)))
    '01:ab'
    """
    return data.hex(":")


def key_id(key: PublicKey) -> bytes:
    """The key id in certificates. Consul uses SHA-256 of the whole public key; RFC 5280 suggests less."""
    return hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()


def extension[E: x509.ExtensionType](
    certificate: x509.Certificate | x509.CertificateSigningRequest, kind: type[E]
) -> E | None:
    """
    Return an extension; None if there is none of this type.

    @raise BadCertificate: the extensions cannot be parsed.
    """
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise BadCertificate(f"x509: malformed extensions: {error}") from None


def is_authority(certificate: x509.Certificate) -> bool:
    """Return whether a certificate is that of a CA."""
    constraints = extension(certificate, x509.BasicConstraints)
    return constraints is not None and constraints.ca


def uris_of(holder: x509.Certificate | x509.CertificateSigningRequest) -> list[str]:
    """
    The URIs among the alternative names.

    @raise BadCertificate: the extensions cannot be parsed.
    """
    names = extension(holder, x509.SubjectAlternativeName) or ()
    return [name.value for name in names if isinstance(name, x509.UniformResourceIdentifier)]


def signing_key_id(certificate: x509.Certificate) -> str:
    """The key id of an authority, from its certificate."""
    identifier = extension(certificate, x509.SubjectKeyIdentifier)
    return "" if identifier is None else hex_text(identifier.digest)


def authority_key_id(certificate: x509.Certificate) -> str:
    """The key id of the authority that signed a certificate; comparable with L{signing_key_id}."""
    identifier = extension(certificate, x509.AuthorityKeyIdentifier)
    return "" if identifier is None or identifier.key_identifier is None else hex_text(identifier.key_identifier)


def nanoseconds(moment: datetime) -> int:
    """Convert a certificate's time to ns since 1970."""
    return int(moment.timestamp()) * SECOND


def root_record(pem: str, provider: str, cluster_id: str) -> CARoot:
    """
    The record for a new active root certificate.

    @param provider: as in the configuration.
    @raise BadCertificate: invalid certificate or unsupported key type.
    """
    certificate = read_certificate(pem)
    key = certificate.public_key()
    if not isinstance(key, PublicKey):
        raise BadCertificate("error extracting root key info: unsupported key type")
    return CARoot(
        active=True,
        external_trust_domain=cluster_id,
        id=hex_text(hashlib.sha1(certificate.public_bytes(Encoding.DER)).digest()),
        name=f"{_PRETTY.get(provider, provider)} CA Primary Cert",
        not_after=pack_time(nanoseconds(certificate.not_valid_after_utc)),
        not_before=pack_time(nanoseconds(certificate.not_valid_before_utc)),
        private_key_bits=key.key_size,
        private_key_type="ec" if isinstance(key, ec.EllipticCurvePublicKey) else "rsa",
        root_cert=pem if pem.endswith("\n") else f"{pem}\n",
        serial_number=certificate.serial_number & (2**64 - 1),
        signing_key_id=signing_key_id(certificate),
    )
