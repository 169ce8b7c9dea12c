"""Certificates that an intermediate authority has signed."""

from __future__ import annotations

from typing import Any

from tests.net.tls.issued import authority, certificate_pem, key_pem
from txconsul.net.tls.certificates import Identity, certificates, pair

ROOT = authority("Root")
INTERMEDIATE = authority("Intermediate", ROOT, ca=True)
SERVER, CLIENT = authority("server", INTERMEDIATE), authority("client", INTERMEDIATE)
STRANGER = authority("stranger", authority("Other"))


def identity(who: Any, *trusted: Any) -> Identity:
    """An identity with a certificate and trusted authorities."""
    found = pair(certificate_pem(who[0]), key_pem(who[1]))
    return found._replace(trusted=tuple([one for it in trusted for one in certificates(certificate_pem(it[0]))]))
