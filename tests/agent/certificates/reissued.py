"""An intermediate certificate of the agents' CA, and changed copies of certificates."""

from datetime import UTC, datetime
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from simulation.agents_tls import openssl_time
from tests.agent.certificates.issued import CA
from tests.net.tls.issued import authority

MIDDLE = authority("Intermediate", CA, ca=True)
BELOW = authority("server.dc1.consul", MIDDLE)


def reissue(who: Any, signer: Any, *changed: Any, ends_in: float = 3600, key: Any = None) -> tuple[Any, Any]:
    """Return a certificate like another, with a new serial number, and with extensions added or replaced."""
    old, key = who[0], key or who[1]
    start, end = (datetime.fromtimestamp(openssl_time() + seconds, UTC) for seconds in (-7200, ends_in))
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, key.public_key(), x509.random_serial_number(), start, end
    )
    for value in {one.oid: one for one in (*(one.value for one in old.extensions), *changed)}.values():
        builder = builder.add_extension(value, isinstance(value, x509.BasicConstraints))
    return builder.sign(signer[1], hashes.SHA256()), key
