"""Certificates for tests, and their files."""

import datetime
import os
import ssl
from contextlib import suppress
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from twisted.internet.ssl import CertificateOptions
from twisted.trial.unittest import SynchronousTestCase

from simulation.agents_tls import openssl_time
from txconsul.net.tls.certificates import identity
from txconsul.net.tls.contexts import server_options


def authority(name: str, signer: tuple[Any, Any] | None = None, *, ca: bool = False) -> tuple[x509.Certificate, Any]:
    """A certificate and its key, signed by C{signer} or by itself. @param ca: whether it may sign others."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    now = datetime.datetime.fromtimestamp(openssl_time(), datetime.UTC)
    issuer, signing = (signer[0].subject, signer[1]) if signer else (subject, key)
    signs = ca or signer is None
    usage = x509.KeyUsage(True, False, False, False, False, signs, signs, False, False)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(hours=1))
        .not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(x509.BasicConstraints(ca=signs, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signing.public_key()), critical=False)
        .sign(signing, hashes.SHA256())
    )
    return certificate, key


def certificate_pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def key_pem(key: Any) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )  # type: ignore[no-any-return]


CA = authority("Test CA")
SERVER = authority("localhost", CA)
CLIENT = authority("client", CA)
STRANGER = authority("stranger", authority("Other CA"))


class Files(SynchronousTestCase):
    """Writes files for a test."""

    def write(self, data: bytes) -> str:
        path = self.mktemp()
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "wb") as file:
            file.write(data)
        return path

    def server_files(self) -> dict[str, str]:
        return {
            "cert_file": self.write(certificate_pem(SERVER[0]) + certificate_pem(CA[0])),
            "key_file": self.write(key_pem(SERVER[1])),
        }

    def made(self, **options: Any) -> CertificateOptions:
        """Return the TLS options of a listener for these files and settings."""
        files = {"ca_file": "", "ca_path": "", **self.server_files(), **options}
        who = identity(*(files.pop(name) for name in ("cert_file", "key_file", "ca_file", "ca_path")))
        return server_options(who, **{"verify_incoming": False, **files})  # type: ignore[arg-type]


def as_older_java(certificate: x509.Certificate) -> bytes:
    """
    Return a certificate as PEM with a NULL in its signature algorithm, signed by L{CA}. cryptography refuses that
    since release 49.
    """

    def element(tag: bytes, content: bytes) -> bytes:
        return tag + b"\x82" + len(content).to_bytes(2) + content

    oid = bytes.fromhex("06082a8648ce3d040302")
    algorithm = b"\x30\x0c" + oid + b"\x05\x00"
    old = certificate.tbs_certificate_bytes
    signed = element(b"\x30", old[2 + (old[1] & 0x7F) :].replace(b"\x30\x0a" + oid, algorithm))
    signature = b"\0" + CA[1].sign(signed, ec.ECDSA(hashes.SHA256()))
    whole = element(b"\x30", signed + algorithm + bytes((3, len(signature))) + signature)
    return ssl.DER_cert_to_PEM_cert(whole).encode()


def is_readable(pem: bytes) -> bool:
    """Return whether this release of cryptography parses a certificate."""
    with suppress(ValueError):
        return bool(x509.load_pem_x509_certificate(pem))
    return False
