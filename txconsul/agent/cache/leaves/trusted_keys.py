"""Tell by the IDs of keys whether a leaf certificate was issued under a trusted root. No signature is verified."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from typing import cast

from cryptography import x509

from txconsul.connect.ca.certificate_parsing import (
    UNREADABLE,
    BadCertificate,
    PublicKey,
    authority_key_id,
    hex_text,
    key_id,
    read_certificate,
    signing_key_id,
)
from txconsul.records.mesh.ca import CARoot


def roots_digest(roots: Iterable[CARoot]) -> str:
    """Return a short text that differs if other roots are trusted, another is active, or its closing mark differs."""
    return sha256(repr(sorted((root.id, root.active, root.name) for root in roots)).encode()).hexdigest()[:16]


class TrustedKeys:
    """The keys of the CA's roots, active or not, and of their intermediate certificates."""

    def __init__(self, roots: Iterable[CARoot]) -> None:
        self._ids: set[str] = set()
        for root in roots:
            self._ids.add(root.signing_key_id)
            for pem in (root.root_cert, *(root.intermediate_certs or ())):
                with suppress(BadCertificate, *UNREADABLE):
                    issuer = read_certificate(pem)
                    self._ids.add(signing_key_id(issuer) or hex_text(key_id(cast("PublicKey", issuer.public_key()))))

    def covers(self, signer: str, chain: str) -> bool:
        """
        Return whether one of the keys has signed a certificate or one of its issuers. It is true if no root is known.

        @param signer: the ID of the key that has signed the certificate. That key may be newer than the known roots.
        @param chain: the certificate and its issuers, as PEM.
        """
        if not self._ids or signer in self._ids:
            return True
        try:
            signers = map(authority_key_id, x509.load_pem_x509_certificates(chain.encode()))
            return not self._ids.isdisjoint(filter(None, signers))
        except (BadCertificate, *UNREADABLE):
            return False
