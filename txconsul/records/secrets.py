"""
Compare secrets without revealing them through timing.

Lookups in a dictionary need no such care: Python compares a string only with one that has the same keyed hash.
"""

from __future__ import annotations

from hmac import compare_digest


def same_secret(secret: str, candidate: str) -> bool:
    """
    Compare secrets in constant time. An empty one never matches.

    >>> same_secret("sécret", "sécret"), same_secret("sécret", "secret"), same_secret("", "")
    (True, False, False)
    """
    return bool(secret) and compare_digest(_encode(secret), _encode(candidate))


def _encode(secret: str) -> bytes:
    return secret.encode("utf-8", "surrogatepass")
