"""Verifies a peer's certificates outside a handshake."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID
from OpenSSL import crypto

from txconsul.net.tls.authorities import CurrentAuthorities
from txconsul.net.tls.errors import clear_error_queue

#: The most certificates that a peer may present.
CHAIN_MAX = 32
BOTH_USAGES = frozenset({ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH})
NEEDS_BOTH_USAGES = "certificate needs the extended key usages serverAuth and clientAuth"
_UNREADABLE = (x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, UnsupportedAlgorithm)


def authority_store(authorities: Iterable[crypto.X509], flags: int) -> crypto.X509Store:
    """Return a store that trusts only these CAs, with OpenSSL's flags for the verification."""
    store = crypto.X509Store()
    store.set_flags(flags)
    for authority in authorities:
        store.add_cert(authority)
    return store


def current_store(authorities: Iterable[crypto.X509]) -> crypto.X509Store:
    """Return a store that trusts these CAs as a handshake would now."""
    return authority_store(CurrentAuthorities(authorities).certificates, crypto.X509StoreFlags.PARTIAL_CHAIN)


def build_chain(store: crypto.X509Store, leaf: crypto.X509, others: Sequence[crypto.X509] | None) -> list[crypto.X509]:
    """
    Return the chain from a certificate to a CA of the store, as OpenSSL verifies it.

    @raise crypto.X509StoreContextError: there is no valid chain.
    """
    try:
        return crypto.X509StoreContext(store, leaf, others).get_verified_chain()
    finally:
        clear_error_queue()  # a wrong signature leaves errors there


def verified_chain(presented: Sequence[bytes], store: crypto.X509Store) -> list[x509.Certificate]:
    """
    Return the chain from a peer's certificate to a CA of the store, without the certificates that are no part of it.

    @param presented: the peer's certificate, then intermediates in any order, as DER.
    @raise ValueError: there is no such chain that suits both sides of TLS.
    """
    if not 0 < len(presented) <= CHAIN_MAX:
        raise ValueError(f"the peer must present 1 to {CHAIN_MAX} certificates")
    try:
        leaf, *others = [crypto.load_certificate(crypto.FILETYPE_ASN1, der) for der in presented]
        chain = [one.to_cryptography() for one in build_chain(store, leaf, others)]
        # OpenSSL checks these two only in handshakes.
        _check_usages(chain)
        _check_strength(chain)
    except (crypto.X509StoreContextError, crypto.Error, *_UNREADABLE) as error:
        raise ValueError(f"certificate cannot be verified: {error}") from None
    return chain


def _check_usages(chain: Sequence[x509.Certificate]) -> None:
    for certificate in chain:
        for usage in (extension.value for extension in certificate.extensions):
            if isinstance(usage, x509.ExtendedKeyUsage) and not BOTH_USAGES.issubset(usage):
                raise ValueError(NEEDS_BOTH_USAGES)
            if isinstance(usage, x509.KeyUsage) and certificate is chain[0] and not usage.digital_signature:
                raise ValueError("certificate needs the key usage digitalSignature")


def _check_strength(chain: Sequence[x509.Certificate]) -> None:
    if any(isinstance(one.signature_hash_algorithm, hashes.MD5 | hashes.SHA1) for one in chain[:-1]):
        raise ValueError("certificate has a weak signature")
    for key in (one.public_key() for one in chain):
        bits_min = 224 if isinstance(key, ec.EllipticCurvePublicKey) else 2048
        if getattr(key, "key_size", bits_min) < bits_min:  # Edwards curves have no size to choose
            raise ValueError("certificate has a weak key")
