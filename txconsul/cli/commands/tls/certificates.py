"""
Certificates for the TLS between agents: an authority, and the certificates that it signs.

The certificates of services come from the service mesh's own authority.

Source: RFC 5280; Consul's pages on C{consul tls} for names and usages.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address, IPv6Address

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from OpenSSL import crypto

from txconsul.cli.command_call import Failed, failing, failing_on_os_error
from txconsul.language.pem import plain_pem
from txconsul.net.os_errors import file_error
from txconsul.system.files import read_whole

CLIENT_AUTH, SERVER_AUTH = ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH

_PUBLIC_MODE, _PRIVATE_MODE = 0o644, 0o600
#: How far the clocks of machines may differ.
_CLOCK_SKEW = timedelta(minutes=1)

SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


class Pair:
    """A certificate and its key, as PEM."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self.certificate = certificate.public_bytes(Encoding.PEM)
        self.key = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())


def _certificate_builder(subject: x509.Name, serial: int, days: int) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    try:
        until = now + timedelta(days=days)
        return (
            x509.CertificateBuilder()
            .subject_name(subject)
            .serial_number(serial)
            .not_valid_before(now - _CLOCK_SKEW)
            .not_valid_after(until)
        )
    except OverflowError, ValueError:
        raise Failed(f"-days={days}: no certificate can be valid for so long") from None


def _key_usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_encipherment=not signs,
        key_cert_sign=signs,
        crl_sign=signs,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def new_authority(common_name: str, days: int, domains: Sequence[str], uri: str) -> Pair:
    """
    Make an authority, which signs its own certificate.

    @param common_name: empty for a name with the serial number.
    @param domains: the only domains that it may sign for; empty for all.
    @param uri: a further name; empty for none.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    serial = x509.random_serial_number()
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name or f"Consul Agent CA {serial}")])
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    builder = (
        _certificate_builder(subject, serial, days)
        .issuer_name(subject)
        .public_key(key.public_key())
        .add_extension(_key_usage(signs=True), critical=True)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(identifier, critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False)
    )
    if uri:
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])
        builder = builder.add_extension(names, critical=False)
    if domains:
        subtrees = [x509.DNSName(domain) for domain in domains]
        builder = builder.add_extension(x509.NameConstraints(subtrees, None), critical=True)
    return Pair(builder.sign(key, hashes.SHA256()), key)


class SigningAuthority:
    """Signs certificates."""

    def __init__(self, certificate: x509.Certificate, key: SigningKey) -> None:
        self._certificate = certificate
        self._key = key

    def sign(
        self,
        names: Sequence[str],
        addresses: Sequence[IPv4Address | IPv6Address],
        usages: Sequence[x509.ObjectIdentifier],
        common_name: str,
        days: int,
    ) -> Pair:
        """
        Make a key and a certificate for it.

        @param usages: of L{CLIENT_AUTH} and L{SERVER_AUTH}; empty for any.
        @raise Failed: the certificate would not be valid: the authority has expired, or may not sign for such names.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        alternatives = [*(x509.DNSName(name) for name in names), *(x509.IPAddress(address) for address in addresses)]
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
        builder = (
            _certificate_builder(subject, x509.random_serial_number(), days)
            .issuer_name(self._certificate.subject)
            .public_key(key.public_key())
            .add_extension(_key_usage(signs=False), critical=True)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(self._key_identifier(), critical=False)
            .add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
        )
        if usages:
            builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        certificate = builder.sign(self._key, hashes.SHA256())
        self._verify(certificate)
        return Pair(certificate, key)

    def _key_identifier(self) -> x509.AuthorityKeyIdentifier:
        try:
            extension = self._certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
        except x509.ExtensionNotFound:
            return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)

    def _verify(self, certificate: x509.Certificate) -> None:
        """Verify a certificate as a peer does."""
        store = crypto.X509Store()
        store.set_flags(crypto.X509StoreFlags.PARTIAL_CHAIN)
        store.add_cert(crypto.X509.from_cryptography(self._certificate))
        with failing("the CA cannot sign this certificate", crypto.X509StoreContextError):
            crypto.X509StoreContext(store, crypto.X509.from_cryptography(certificate)).verify_certificate()


def read_authority(ca: str, key: str) -> SigningAuthority:
    """
    Read an authority's files.

    @raise Failed: a file cannot be read, or has no certificate or key.
    """
    pem, key_pem = _read_file(ca, "Error reading CA"), _read_file(key, "Error reading CA key")
    with failing(f"{ca} holds no certificate", ValueError):
        certificate = x509.load_pem_x509_certificate(pem)
    try:
        signing_key = load_pem_private_key(key_pem, None)
    except (ValueError, TypeError) as error:  # TypeError: the key is encrypted
        raise Failed(f"{key} holds no usable key: {error}") from None
    if not isinstance(signing_key, SigningKey):
        raise Failed(f"{key}: a CA's key is one of elliptic curves or RSA")
    key_format = Encoding.DER, PublicFormat.SubjectPublicKeyInfo
    if signing_key.public_key().public_bytes(*key_format) != certificate.public_key().public_bytes(*key_format):
        raise Failed(f"{key} is not the key of {ca}")
    return SigningAuthority(certificate, signing_key)


def _read_file(name: str, error_prefix: str) -> bytes:
    with failing_on_os_error(error_prefix, name), open(os.fsencode(name), "rb") as file:
        return plain_pem(read_whole(file))


def save(pair: Pair, certificate: str, key: str) -> None:
    """
    Write certificate and key into new files. Only the owner may read the key.

    @raise Failed: a file exists, or cannot be written. Then none is left.
    """
    written: list[str] = []
    for name, data, mode in ((certificate, pair.certificate, _PUBLIC_MODE), (key, pair.key, _PRIVATE_MODE)):
        try:
            with open(os.open(os.fsencode(name), os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
                written.append(name)
                file.write(data)
        except OSError as error:
            for path in written:
                os.unlink(os.fsencode(path))
            raise Failed(
                f"{name} already exists." if isinstance(error, FileExistsError) else file_error(error, name)
            ) from None
