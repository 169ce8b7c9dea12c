"""
When the roots of the agents' authority are replaced, and when they leave the trust.

Times are seconds since 1970.
"""

from __future__ import annotations

from txconsul.connect.ca.agents_authority import CERTIFICATE_SECONDS, EARLY_SECONDS, ROOT_SECONDS
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.records.secure.cluster import PublicAuthority

#: After this long, no certificate is valid that was signed before. The clocks of two servers may differ.
LAST_CERTIFICATE_SECONDS = CERTIFICATE_SECONDS + 2 * EARLY_SECONDS
#: The most trusted roots of a datacenter. Each one adds a link to every handshake.
ROOTS_MAX = 16


def _created(root: str) -> float:
    return read_certificate(root).not_valid_after_utc.timestamp() - ROOT_SECONDS


def is_due_for_renewal(authority: PublicAuthority, now: float) -> bool:
    """Whether half of the active root's life has passed."""
    return now >= _created(authority.roots[-1]) + ROOT_SECONDS / 2
