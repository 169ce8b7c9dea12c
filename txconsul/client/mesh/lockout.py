"""
Which open connections a lockout ends: those whose other side was verified by a dropped root, or by an unknown one.

This does no I/O. docs/internals/mesh.md says how each kind of server and caller then closes them.
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from functools import cached_property
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding
from OpenSSL import SSL

from txconsul.language.pem import certificate_blocks
from txconsul.records.mesh.closing_mark import closing_mark

#: Seconds for which a caller keeps a locked out connection, so that its running requests can end.
CALLER_SECONDS = 5.0
#: Why such a connection is closed.
ROOT_DROPPED = "the root that has verified it was dropped"


def closing_mark_of(roots: Mapping[str, Any]) -> int:
    """Return the closing mark of the active root in the agent's response."""
    return next((closing_mark(root.get("Name", "")) for root in roots["Roots"] or () if root.get("Active")), 0)


class TrustedRoots:
    """
    The roots of the mesh at one time.

    @ivar response: that of the agent.
    @ivar dropped_at: the time at which this closing mark has first arrived.
    """

    def __init__(self, response: Mapping[str, Any], dropped_at: float = 0.0) -> None:
        self.response = response
        self.closing_mark = closing_mark_of(response)
        self.dropped_at = dropped_at

    def updated(self, response: Mapping[str, Any] | None, now: float) -> TrustedRoots:
        """Return the roots of a later response. Return these if it is equal, or withdrawn as for a refused token."""
        if response is None or response == self.response:
            return self
        return TrustedRoots(response, self.dropped_at if closing_mark_of(response) == self.closing_mark else now)

    @cached_property
    def certificates(self) -> frozenset[bytes]:
        """Each trusted certificate as DER."""
        blocks = certificate_blocks("\n".join(root["RootCert"] for root in self.response["Roots"] or ()).encode())
        return frozenset(ssl.PEM_cert_to_DER_cert(block.decode()) for block in blocks)


#: Stands for the roots until they have arrived. It locks out nothing.
NO_ROOTS = TrustedRoots({"Roots": ()})


class Verification:
    """The root that has verified the other side of one connection."""

    def __init__(self, tls: Any, closing_mark: int) -> None:
        """
        Note the root of a connection after its handshake. A resumed session has no chain, so its root is unknown.

        @param tls: a connection of pyOpenSSL, or a socket or an object of the module C{ssl}.
        @param closing_mark: that of the roots with which the handshake began.
        """
        self._closing_mark = closing_mark
        self._root = _root_of(tls)
        self._is_locked_out = False

    def is_locked_out(self, roots: TrustedRoots) -> bool:
        """
        Return whether the connection must be closed. Once that is true, it stays so.

        Each drop is judged only once. So a root that outlasts a drop can later be retired without closing anything.
        """
        if self._closing_mark < roots.closing_mark:
            self._closing_mark = roots.closing_mark
            self._is_locked_out |= self._root not in roots.certificates
        return self._is_locked_out


def _root_of(tls: Any) -> bytes | None:
    if isinstance(tls, SSL.Connection):
        certificates = tls.get_verified_chain(as_cryptography=True)
        return certificates[-1].public_bytes(Encoding.DER) if certificates else None
    chain: list[bytes] | None = tls.get_verified_chain()
    return chain[-1] if chain else None
