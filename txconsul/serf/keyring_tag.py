"""The tag by which a member of a secured cluster confirms which gossip keys it has."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256

RING_TAG = "ring"


def ring_digest(keys: Sequence[str]) -> str:
    """The value of L{RING_TAG}. @param keys: base64, the primary key first."""
    return sha256(" ".join((RING_TAG, *keys)).encode()).hexdigest()[:10]
