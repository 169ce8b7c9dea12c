"""Certificates and requests for tests, which are always the same."""

from random import Random

from cryptography import x509

from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import PrivateKey, read_certificate
from txconsul.connect.ca.spiffe import AuthorityID, SpiffeID, trust_domain

CLUSTER = "11111111-2222-3333-4444-555555555555"
TRUST = trust_domain(CLUSTER)
#: The time of the tests, in seconds since 1970.
NOW = 1_700_000_000.0


def key(seed: int, kind: str = "ec", bits: int = 256) -> PrivateKey:
    """Return a private key."""
    return signing.new_key(kind, bits, Random(seed).randbytes)[0]


def authority(seed: int, bits: int = 256) -> tuple[PrivateKey, x509.Certificate]:
    """Return a CA's private key and its certificate, which is valid for an hour."""
    made = key(seed, bits=bits)
    return made, read_certificate(signing.root(made, seed, f"root {seed}", AuthorityID(TRUST), NOW, 3600))


def supplied_root(seed: int, lifetime: float) -> dict[str, str]:
    """Return the settings of the built-in authority for an operator's root, which is valid for so many seconds."""
    made, pem = signing.new_key("ec", 256, Random(seed).randbytes)
    return {"PrivateKey": pem, "RootCert": signing.root(made, seed, f"root {seed}", AuthorityID(TRUST), NOW, lifetime)}


def request(id: SpiffeID, *names: str, seed: int = 99) -> str:
    """Return a certificate signing request."""
    return signing.new_request(id, key(seed), names, ())
