"""
Creates keys, certificates and signing requests.

Time, serial numbers and randomness are arguments. Storing keys and authorizing requests is done elsewhere. Creating an
RSA key takes seconds, signing with one takes milliseconds; call these functions in a thread if that would block others.

Source: RFC 5280; the certificates have the same extensions as Consul's.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address, IPv6Address
from typing import Any

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from txconsul.connect.ca.certificate_parsing import PrivateKey, PublicKey, extension, key_id
from txconsul.connect.ca.spiffe import AuthorityID, SpiffeID
from txconsul.errors import InvalidRequest

#: Certificates are valid from this many seconds before their creation, because clocks differ.
DRIFT_SECONDS = 60
#: The lifetime of a cross-signed root, in seconds: by default, twice the lifetime of leaf certificates.
CROSS_SIGNED_SECONDS = 7 * 86400
_CURVES: dict[int, type[ec.EllipticCurve]] = {
    224: ec.SECP224R1,
    256: ec.SECP256R1,
    384: ec.SECP384R1,
    521: ec.SECP521R1,
}
_BASE36 = "0123456789abcdefghijklmnopqrstuvwxyz"
_RSA_BITS_MIN, _RSA_BITS_MAX = 2048, 8192


def new_key(kind: str, bits: int, entropy: Callable[[int], bytes]) -> tuple[PrivateKey, str]:
    """
    Create a private key.

    @return: the key, and its PEM in the form of Go programs.

    @param kind: C{ec} or C{rsa}.
    @param entropy: returns this many unpredictable bytes. RSA keys use the operating system's randomness instead.
    @raise InvalidRequest: there is no such key. Only C{SkipValidate} lets such settings pass.
    """
    key: PrivateKey
    if kind.lower() == "rsa" and _RSA_BITS_MIN <= bits <= _RSA_BITS_MAX:
        key = rsa.generate_private_key(65537, bits)
    elif kind.lower() != "ec" or bits not in _CURVES:
        raise InvalidRequest(
            f"cannot create a key of the type {kind!r} with {bits} bits: use ec with 224, 256, 384 or 521 bits,"
            f" or rsa with {_RSA_BITS_MIN} to {_RSA_BITS_MAX}"
        )
    else:
        # The order of each of these curves is larger than half of the numbers with this many bits.
        number = 1 + int.from_bytes(entropy((bits + 7) // 8), "big") % 2 ** (bits - 1)
        key = ec.derive_private_key(number, _CURVES[bits]())
    return key, key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()).decode()


def authority_name(provider: str, cluster_id: str, entropy: Callable[[int], bytes], primary: bool = True) -> str:
    """
    The common name for a new CA certificate. It is unique, because some software identifies CAs by name.

    @param primary: whether it is a root certificate.
    """
    number = int.from_bytes(entropy(8), "big")
    letters = "".join(_BASE36[number // 36**place % 36] for place in range(8))
    return f"{'pri' if primary else 'sec'}-{letters}.{provider}.ca.{cluster_id[:8]}.consul"


def root(key: PrivateKey, serial: int, name: str, id: AuthorityID, now: float, lifetime: float) -> str:
    """
    Create a self-signed CA certificate, as PEM.

    @param now: seconds since 1970; C{lifetime} also in seconds.
    """
    public = key.public_key()
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    usage = key_usage(digital_signature=True, key_cert_sign=True, crl_sign=True)
    builder = (
        certificate_builder(subject, subject, public, serial, now, lifetime)
        .add_extension(usage, critical=True)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier(key_id(public)), critical=False)
        .add_extension(_authority_key(key), critical=False)
        .add_extension(x509.SubjectAlternativeName([x509.UniformResourceIdentifier(str(id))]), critical=False)
    )
    return sign(builder, key)


def cross_sign(
    certificate: x509.Certificate,
    issuer: x509.Certificate,
    key: PrivateKey,
    serial: int,
    now: float,
    lifetime: float = CROSS_SIGNED_SECONDS,
) -> str:
    """
    Sign another CA's certificate, so that clients that only trust this CA accept its leaf certificates.

    @param issuer: the certificate of C{key}.
    """
    public: Any = certificate.public_key()
    builder = certificate_builder(certificate.subject, issuer.subject, public, serial, now - DRIFT_SECONDS, lifetime)
    for copied in certificate.extensions:
        if not isinstance(copied.value, x509.AuthorityKeyIdentifier):
            builder = builder.add_extension(copied.value, copied.critical)
    return sign(builder.add_extension(_issuer_key(issuer, key), critical=False), key)


def intermediate(
    request: x509.CertificateSigningRequest,
    names: x509.SubjectAlternativeName | None,
    issuer: x509.Certificate,
    key: PrivateKey,
    serial: int,
    now: float,
    lifetime: float,
) -> str:
    """
    Create the intermediate CA certificate of another datacenter, as PEM. It can sign leaf certificates, but no further
    CAs.

    @param names: its identity.
    @param issuer: the certificate of C{key}.
    """
    public: Any = request.public_key()
    usage = key_usage(digital_signature=True, key_cert_sign=True, crl_sign=True)
    builder = (
        certificate_builder(request.subject, issuer.subject, public, serial, now - DRIFT_SECONDS, lifetime)
        .add_extension(usage, critical=True)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(x509.SubjectKeyIdentifier(key_id(public)), critical=False)
        .add_extension(_issuer_key(issuer, key), critical=False)
    )
    if names is not None:
        builder = builder.add_extension(names, critical=False)
    return sign(builder, key)


def leaf(
    names: x509.SubjectAlternativeName,
    public: PublicKey,
    issuer: x509.Certificate,
    key: PrivateKey,
    serial: int,
    now: float,
    lifetime: float,
) -> str:
    """
    Create a leaf certificate, as PEM, for both ends of a connection.

    @param names: its identity.
    @param issuer: the certificate of C{key}.
    """
    builder = (
        certificate_builder(_NO_NAME, issuer.subject, public, serial, now - DRIFT_SECONDS, lifetime)
        .add_extension(_LEAF_USAGE, critical=True)
        .add_extension(_BOTH_ENDS, critical=False)
        .add_extension(_NO_CA, critical=True)
        .add_extension(x509.SubjectKeyIdentifier(key_id(public)), critical=False)
        .add_extension(_issuer_key(issuer, key), critical=False)
        .add_extension(names, critical=True)  # critical, because the subject is empty (RFC 5280, 4.2.1.6)
    )
    return sign(builder, key)


def new_request(
    id: SpiffeID, key: PrivateKey, dns_names: Iterable[str], addresses: Iterable[IPv4Address | IPv6Address]
) -> str:
    """Create a signing request, as PEM."""
    names = [
        *(x509.DNSName(name) for name in dict.fromkeys(dns_names)),
        *(x509.IPAddress(address) for address in dict.fromkeys(addresses)),
        x509.UniformResourceIdentifier(str(id)),
    ]
    builder = x509.CertificateSigningRequestBuilder(_NO_NAME)
    return sign(builder.add_extension(x509.SubjectAlternativeName(names), critical=True), key)


def new_intermediate_request(id: AuthorityID, key: PrivateKey, name: str) -> str:
    """
    Create the signing request for another datacenter's CA, as PEM. It has no basic constraints: the signer adds them,
    and newer versions of Vault refuse a request for a CA certificate.

    @param name: see L{authority_name}.
    """
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(str(id))])
    return sign(x509.CertificateSigningRequestBuilder(subject).add_extension(names, critical=False), key)


# ---- helpers ----


def certificate_builder(
    subject: x509.Name, issuer: x509.Name, public: PublicKey, serial: int, start: float, lifetime: float
) -> x509.CertificateBuilder:
    valid_from = datetime.fromtimestamp(int(start), UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public)
        .serial_number(serial)
        .not_valid_before(valid_from)
        .not_valid_after(valid_from + timedelta(seconds=int(lifetime)))
    )


_USAGES = (
    *("digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement"),
    *("key_cert_sign", "crl_sign", "encipher_only", "decipher_only"),
)


def key_usage(**allowed: bool) -> x509.KeyUsage:
    return x509.KeyUsage(**{name: allowed.get(name, False) for name in _USAGES})


#: The parts that are the same in all leaf certificates.
_NO_NAME = x509.Name([])
_LEAF_USAGE = key_usage(digital_signature=True, key_encipherment=True, data_encipherment=True, key_agreement=True)
_BOTH_ENDS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH])
_NO_CA = x509.BasicConstraints(ca=False, path_length=None)


def _authority_key(key: PrivateKey) -> x509.AuthorityKeyIdentifier:
    return x509.AuthorityKeyIdentifier(key_id(key.public_key()), None, None)


def _issuer_key(issuer: x509.Certificate, key: PrivateKey) -> x509.AuthorityKeyIdentifier:
    """The key id in the issuer's certificate, which an operator may have provided; verification compares the two."""
    own = extension(issuer, x509.SubjectKeyIdentifier)
    return _authority_key(key) if own is None else x509.AuthorityKeyIdentifier(own.digest, None, None)


def sign(builder: x509.CertificateBuilder | x509.CertificateSigningRequestBuilder, key: PrivateKey) -> str:
    """
    Sign and encode as PEM. If the library supports it, signatures with elliptic curves are deterministic (RFC 6979), so
    that equal randomness gives equal results.
    """
    signed: x509.Certificate | x509.CertificateSigningRequest
    try:
        deterministic = True if isinstance(key, ec.EllipticCurvePrivateKey) else None
        signed = builder.sign(key, SHA256(), ecdsa_deterministic=deterministic)
    except TypeError, UnsupportedAlgorithm:
        signed = builder.sign(key, SHA256())
    return signed.public_bytes(Encoding.PEM).decode()
