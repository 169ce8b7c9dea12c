"""
Compare secrets without revealing them through timing.

Lookups in a dictionary need no such care: Python compares a string only with one that has the same keyed hash.
"""

from __future__ import annotations

from hmac import compare_digest


def same_secret(known: str, given: str) -> bool:
    """
    Compare secrets in constant time. An empty one never matches.

    >>> same_secret("sécret", "sécret"), same_secret("sécret", "secret"), same_secret("", "")
    (True, False, False)
    """
    return bool(known) and compare_digest(_encode(known), _encode(given))


def _encode(secret: str) -> bytes:
    return secret.encode("utf-8", "surrogatepass")
