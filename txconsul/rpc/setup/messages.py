"""
What both ends of a setup connection share: TLS 1.3 with a certificate on each side, and one message each way.

OpenSSL verifies that each side has the key of its certificate. What that certificate is worth is decided after the
handshake, before anything is sent. A message is its length in four bytes, and JSON.
"""

from __future__ import annotations

from typing import NamedTuple

from cryptography import x509
from OpenSSL import SSL
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator, IOpenSSLServerConnectionCreator, IProtocol
from zope.interface import implementer

from txconsul.net.tls.certificates import pair
from txconsul.net.tls.curves import limit_curves

#: Further certificates of the other side are ignored.
_CHAIN_LENGTH_MAX = 160


class SetupIdentity(NamedTuple):
    """
    What one side presents.

    @ivar chain: its certificate, then others, as PEM.
    """

    chain: tuple[str, ...]
    private_key: str

    def __repr__(self) -> str:
        return "<SetupIdentity>"


@implementer(IOpenSSLClientConnectionCreator, IOpenSSLServerConnectionCreator)
class SetupTLS:
    """Makes OpenSSL's connections for an identity. Sessions are never resumed, so each one proves its key."""

    def __init__(self, identity: SetupIdentity, curves: tuple[str, ...] = ()) -> None:
        """@param curves: see L{limit_curves}."""
        self.identity, self.curves = identity, curves
        self._context = context = SSL.Context(SSL.TLS_METHOD)
        context.set_min_proto_version(SSL.TLS1_3_VERSION)
        limit_curves(context, curves)
        context.set_options(SSL.OP_NO_TICKET)
        context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
        context.set_verify(SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT, lambda *_: True)
        pair("".join(identity.chain).encode(), identity.private_key.encode()).load_into(context)

    def clientConnectionForTLS(self, tlsProtocol: IProtocol) -> SSL.Connection:
        return SSL.Connection(self._context, None)

    def serverConnectionForTLS(self, tlsProtocol: IProtocol) -> SSL.Connection:
        return SSL.Connection(self._context, None)


def presented_chain(connection: SSL.Connection) -> list[x509.Certificate]:
    """Return the other side's unverified certificates, the one for its key first; empty if one is malformed."""
    try:
        leaf = connection.get_peer_certificate(as_cryptography=True)
        others = connection.get_peer_cert_chain(as_cryptography=True) or []
    except ValueError, x509.InvalidVersion:
        return []
    return [] if leaf is None else [leaf, *(other for other in others[:_CHAIN_LENGTH_MAX] if other != leaf)]


def with_length(data: bytes) -> bytes:
    """A message as it is sent."""
    return len(data).to_bytes(4, "big") + data


def whole_message(received: bytearray, limit: int) -> bytes | None:
    """
    The message in the received bytes; None while it is incomplete.

    @raise ValueError: it is longer than C{limit}.
    """
    if len(received) < 4:
        return None
    length = int.from_bytes(received[:4], "big")
    if length > limit:
        raise ValueError(f"the message is longer than {limit} bytes")
    return bytes(received[4 : 4 + length]) if len(received) >= 4 + length else None
