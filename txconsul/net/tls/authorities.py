"""
Leaves expired intermediate certificates out of the trusted authorities.

OpenSSL prefers a trusted certificate to the one that a peer sends, and tries no other chain if it has expired. So the
old copy of a renewed intermediate certificate would hide a valid chain to the root.
"""

from __future__ import annotations

import time
from calendar import timegm
from collections.abc import Iterable
from math import inf

from cryptography import x509
from OpenSSL import crypto


def expiry_of(certificate: crypto.X509) -> float:
    """Return when a certificate expires, in seconds since 1970."""
    text = certificate.get_notAfter() or b"19700101000000Z"
    return timegm((int(text[:4]), *(int(text[at : at + 2]) for at in range(4, 14, 2))))


class CurrentAuthorities:
    """
    The authorities that OpenSSL gets at one time.

    @ivar certificates: all but the expired intermediate ones. If there are no others, those stay, so that errors name
        the expiry.
    """

    def __init__(self, trusted: Iterable[crypto.X509], now: float | None = None) -> None:
        """@param now: a fixed time of all verifications, in seconds since 1970; None for the wall clock."""
        ends, present = {one: expiry_of(one) for one in trusted}, time.time() if now is None else now
        self.certificates = [one for one, end in ends.items() if end > present or _is_root(one)] or [*ends]
        self._end = min([end for end in ends.values() if end > present and now is None], default=inf)

    @property
    def is_outdated(self) -> bool:
        """Whether one of them has expired since, so that a context with them must be replaced."""
        return time.time() >= self._end


def _is_root(certificate: crypto.X509) -> bool:
    try:
        parsed = certificate.to_cryptography()
        return parsed.subject == parsed.issuer
    except ValueError, x509.InvalidVersion:
        return True
