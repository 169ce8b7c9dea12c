"""Verifies certificates as OpenSSL does."""

from datetime import UTC, datetime

from OpenSSL import crypto

from txconsul.net.tls.certificates import certificates


def verify(chain: str, trusted: str, now: float | None = None) -> None:
    """@raise X509StoreContextError: a certificate with its chain does not lead to a trusted one."""
    store = crypto.X509Store()
    for certificate in certificates(trusted.encode()):
        store.add_cert(certificate)
    if now is not None:
        store.set_time(datetime.fromtimestamp(now, UTC))
    leaf, *others = certificates(chain.encode())
    crypto.X509StoreContext(store, leaf, others).verify_certificate()
