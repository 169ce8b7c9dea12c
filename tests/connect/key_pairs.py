"""Self-signed certificates, as users give them to gateways."""

from datetime import UTC, datetime
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

Key = ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey

OWN = ec.generate_private_key(ec.SECP256R1())


def certificate(name: str = "shop.example", key: Key = OWN) -> str:
    """Return a certificate as PEM, for a name and an address."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)] if name else [])
    made = x509.CertificateBuilder().subject_name(subject).issuer_name(subject).public_key(key.public_key())
    made = made.serial_number(1).not_valid_before(datetime(2020, 1, 1, tzinfo=UTC))
    made = made.not_valid_after(datetime(9999, 1, 1, tzinfo=UTC))
    others = [x509.DNSName("*.example"), x509.IPAddress(ip_address("::1"))]
    made = made.add_extension(x509.SubjectAlternativeName(others), critical=False)
    hash = None if isinstance(key, ed25519.Ed25519PrivateKey) else SHA256()
    return made.sign(key, hash).public_bytes(Encoding.PEM).decode()
