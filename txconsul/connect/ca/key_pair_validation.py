"""
Checks whether a certificate and its key, as PEM, belong together and can be used by a gateway.

Source: Consul's documentation of the C{inline-certificate} configuration entry; RFC 7468.
"""

from __future__ import annotations

import re
from base64 import b64decode
from contextlib import suppress
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_der_private_key
from cryptography.x509.oid import NameOID

from txconsul.connect.ca.certificate_parsing import UNREADABLE, BadCertificate, extension, is_consistent
from txconsul.language.go.quote import quote
from txconsul.language.pem import PEM_BLOCK
from txconsul.records.config_entry.domain_names import is_domain_name

#: Envoy refuses smaller RSA keys without an explanation.
RSA_BITS_MIN = 2048

#: The content of a block that Go reads: the end of the first line, headers, and Base64.
_CONTENT = re.compile(r"[ \t\r]*\n(?:[^\n:]+:[^\n]*\n)*(?P<data>[A-Za-z0-9+/=\s]*)")
_CURVES = ("secp256r1", "secp384r1", "secp521r1")
_KEYS = (rsa.RSAPrivateKey, ec.EllipticCurvePrivateKey, ed25519.Ed25519PrivateKey)


class _Block(NamedTuple):
    kind: str
    data: bytes


def _pem_blocks(pem: str) -> list[_Block]:
    """The blocks of a PEM text; other text is skipped."""
    blocks = []
    for block in PEM_BLOCK.finditer(pem):
        starts_line = block.start() == 0 or pem[block.start() - 1] == "\n"
        if starts_line and (content := _CONTENT.fullmatch(block["content"])):
            with suppress(ValueError):
                blocks.append(_Block(block["kind"], b64decode("".join(content["data"].split()), validate=True)))
    return blocks


def check_key_pair(certificate: str, key: str) -> None:
    """Raise L{BadCertificate} if the PEM certificate or key is invalid, or if they do not belong together."""
    keys = _pem_blocks(key)
    if not keys:
        raise BadCertificate("failed to parse private key PEM")
    if keys[0].kind == "RSA PRIVATE KEY":
        first = _read_key(keys[0])
        if isinstance(first, rsa.RSAPrivateKey) and first.key_size < RSA_BITS_MIN:
            raise BadCertificate("key length must be at least 2048 bits")
    certificates = _pem_blocks(certificate)
    if not certificates:
        raise BadCertificate("failed to parse certificate PEM")
    first_certificate = _read_certificate(certificates[0])
    leaf = next((certificate for certificate in certificates if certificate.kind == "CERTIFICATE"), None)
    if leaf is None:
        skipped = " ".join([certificate.kind for certificate in certificates])
        raise BadCertificate(
            'tls: failed to find "CERTIFICATE" PEM block in certificate input after skipping PEM blocks of the '
            f"following types: [{skipped}]"
        )
    own = next((key for key in keys if key.kind.endswith("PRIVATE KEY")), None)
    if own is None:
        raise BadCertificate("tls: found a certificate rather than a key in the PEM for the private key")
    certificate_key, own_key = _read_certificate(leaf).public_key(), _read_key(own).public_key()
    if type(certificate_key) is not type(own_key):
        raise BadCertificate("tls: private key type does not match public key type")
    if _public_key_bytes(certificate_key) != _public_key_bytes(own_key):
        raise BadCertificate("tls: private key does not match public key")
    for host in _host_names(first_certificate):
        if not is_domain_name(host):
            raise BadCertificate(f"host {quote(host)} must be a valid DNS hostname")


def public_key_problem(certificate: str) -> str:
    """Why Envoy cannot serve a certificate with this type of key; empty if it can."""
    leaf = next((block for block in _pem_blocks(certificate) if block.kind == "CERTIFICATE"), _Block("", b""))
    try:
        key = x509.load_der_x509_certificate(leaf.data).public_key()
    except UNREADABLE:
        return "Certificate cannot be parsed"
    is_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size >= RSA_BITS_MIN
    if is_rsa or (isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES):
        return ""
    return f"Envoy needs an RSA key of at least {RSA_BITS_MIN} bits, or an ECDSA key with P-256, P-384 or P-521"


def certificate_hosts(certificate: str) -> list[str]:
    """The host names of a certificate that has no L{public_key_problem}."""
    leaf = next(block for block in _pem_blocks(certificate) if block.kind == "CERTIFICATE")
    return _host_names(_read_certificate(leaf))


def _read_certificate(block: _Block) -> x509.Certificate:
    try:
        return x509.load_der_x509_certificate(block.data)
    except UNREADABLE:
        raise BadCertificate("failed to parse certificate: x509: malformed certificate") from None


def _read_key(block: _Block) -> rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey:
    try:
        key = load_der_private_key(block.data, None, unsafe_skip_rsa_key_validation=True)
    except UNREADABLE:
        raise BadCertificate("tls: failed to parse private key") from None
    if not isinstance(key, _KEYS):
        raise BadCertificate("tls: found unknown private key type in PKCS#8 wrapping")
    if isinstance(key, rsa.RSAPrivateKey) and not is_consistent(key.private_numbers()):
        raise BadCertificate("tls: failed to parse private key")
    return key


def _public_key_bytes(key: CertificatePublicKeyTypes) -> bytes:
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _host_names(certificate: x509.Certificate) -> list[str]:
    """Return a certificate's common name, and the DNS names and IP addresses among its alternative names."""
    names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    hosts = [str(names[-1].value) if names else ""]
    others = extension(certificate, x509.SubjectAlternativeName)
    if others is not None:
        hosts += others.get_values_for_type(x509.DNSName)
        hosts += [str(address) for address in others.get_values_for_type(x509.IPAddress)]
    return hosts
