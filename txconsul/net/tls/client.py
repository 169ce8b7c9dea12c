"""
TLS for clients: one OpenSSL context for all connections with the same settings; names are verified per connection.

Source: RFC 6125 and RFC 9525 (names), RFC 6066, section 3 (a server name is no address, and has no final dot),
RFC 7301 (ALPN).
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from weakref import WeakKeyDictionary

from OpenSSL import SSL
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator, IProtocol
from twisted.internet.ssl import CertificateOptions
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import error_text
from txconsul.net.tls.authorities import CurrentAuthorities
from txconsul.net.tls.certificates import ANONYMOUS, Identity
from txconsul.net.tls.contexts import (
    UNLIMITED,
    TLSLimits,
    key_exchange_limits,
    trust_partial_chains,
    trust_root,
    version_arguments,
)
from txconsul.net.tls.errors import set_untrusted, untrusted_reason, verify_callback
from txconsul.net.tls.names import has_name, is_address
from txconsul.net.tls.sessions import ClientSessions, SessionLifetime
from txconsul.net.tls.system_trust import SystemTrustRoot


class CertificateError(Exception):
    """The server's certificate is not valid; the message says why."""


class ClientTLS:
    """The TLS settings of connections to servers."""

    def __init__(
        self,
        identity: Identity = ANONYMOUS,
        *,
        verify: bool = True,
        protocols: Sequence[bytes] = (),
        min_version: str = "",
        cipher_suites: Sequence[str] = (),
        curves: Sequence[str] = (),
        now: float | None = None,
        limits: TLSLimits = UNLIMITED,
        resume: bool = False,
        legacy_servers: bool = False,
    ) -> None:
        """
        @param verify: whether the certificate must be of a trusted authority and have the expected name.
        @param protocols: for ALPN, the preferred one first.
        @param min_version: as for L{server_options<txconsul.net.tls.contexts.server_options>}, like the next two.
        @param now: when certificates must be valid, in seconds since 1970; None for the time of each handshake.
        @param resume: resume sessions with verified servers; see L{txconsul.net.tls.sessions}.
        @param legacy_servers: accept TLS 1.2 without RFC 5746, and never renegotiate, as Go does.
        @raise TLSUnusable: a version or cipher suite is unknown, or none of the curves can be used.
        """

        def create(authorities: CurrentAuthorities) -> SSL.Context:
            options = version_arguments(min_version)
            if verify:
                system = SystemTrustRoot(is_shared=now is None)  # the time is a setting of the store
                options["trustRoot"] = trust_root(authorities) if identity.trusted else system
            context = CertificateOptions(**options, enableSessionTickets=resume).getContext()
            if legacy_servers:
                context.set_options(SSL.OP_LEGACY_SERVER_CONNECT | SSL.OP_NO_RENEGOTIATION)
            identity.load_into(context)
            key_exchange_limits(cipher_suites, curves).apply(context)
            limits.apply(context)
            if verify:
                context.set_verify(SSL.VERIFY_PEER, verify_callback)
                trust_partial_chains(context)
                store = context.get_cert_store()
                if now is not None and store is not None:
                    store.set_time(datetime.fromtimestamp(now, UTC))
            context.set_info_callback(_info_callback)
            return context

        self._create = create
        self._verify, self._resume = verify, resume
        self._protocols = list(protocols)
        self._renew(CurrentAuthorities(identity.trusted, now))

    def _renew(self, authorities: CurrentAuthorities) -> None:
        self._context, self._sessions = self._create(authorities), ClientSessions() if self._resume else None
        self._authorities = authorities

    def creator(self, name: str | None) -> _Creator:
        """
        Return a connection creator for L{TLSTransport<txconsul.net.tls.transport.TLSTransport>}, or Twisted's.

        @param name: the host name or address that the certificate must have; None for any.
        """
        if self._authorities.is_outdated:
            self._renew(CurrentAuthorities(self._authorities.certificates))
        return _Creator(self._context, name, self._verify, self._protocols, self._sessions)


class _Handshake:
    """What is left to do for a connection when OpenSSL has verified the server's chain."""

    def __init__(self, name: str | None, sessions: ClientSessions | None, server: Hashable) -> None:
        self._name = name
        self._sessions = sessions
        self._key = (name, server)
        self._lifetime: SessionLifetime | None = None
        self._is_verified = False

    def offer_session(self, connection: SSL.Connection) -> None:
        """Try to resume the last session with this server."""
        if self._sessions is not None:
            self._lifetime = self._sessions.offer(self._key, connection)

    def verify(self, connection: SSL.Connection) -> str:
        """Return why the server is not accepted; empty if it is. A resumed session has its certificate, too."""
        if self._name is not None and not has_name(connection.get_peer_certificate(), self._name):
            return f"certificate is not valid for {self._name}"
        if self._sessions is not None and (chain := connection.get_verified_chain()):  # a resumed session has none
            self._lifetime = SessionLifetime(chain)
        self._is_verified = True
        return ""

    def keep_session(self, connection: SSL.Connection) -> None:
        """Keep the session for the next connection, if the server is accepted."""
        if self._is_verified and self._sessions is not None and self._lifetime is not None:
            self._sessions.keep(self._key, connection, self._lifetime)


#: Kept here because the connections' application data is their transport.
_handshakes: WeakKeyDictionary[SSL.Connection, _Handshake] = WeakKeyDictionary()


@implementer(IOpenSSLClientConnectionCreator)
class _Creator:
    def __init__(
        self,
        context: SSL.Context,
        name: str | None,
        verify: bool,
        protocols: list[bytes],
        sessions: ClientSessions | None,
    ) -> None:
        self._context = context
        self._name = name
        self._verify = verify
        self._protocols = protocols
        self._sessions = sessions

    def clientConnectionForTLS(self, protocol: IProtocol) -> SSL.Connection:
        connection = SSL.Connection(self._context, None)
        connection.set_app_data(protocol)
        if self._protocols:
            connection.set_alpn_protos(self._protocols)
        if self._verify:
            transport = getattr(protocol, "transport", None)  # Twisted's TLS has none yet
            server = None if transport is None else transport.getPeer()
            _handshakes[connection] = handshake = _Handshake(self._name, self._sessions, server)
            handshake.offer_session(connection)
        name = (self._name or "").removesuffix(".")
        if name and not is_address(name):
            # An invalid name fails later, when the certificate is verified.
            with suppress(UnicodeError):
                connection.set_tlsext_host_name(name.encode("idna"))
        return connection


def _info_callback(connection: SSL.Connection, where: int, ret: int) -> None:
    """Verify the server's name when the handshake is done. OpenSSL calls this, so it must not raise."""
    is_done = where & SSL.SSL_CB_HANDSHAKE_DONE
    if not is_done and where != SSL.SSL_CB_CONNECT_EXIT:
        return
    handshake = _handshakes.get(connection)
    if handshake is None or untrusted_reason(connection):
        return
    if not is_done:  # this follows the end of the handshake, and each ticket that TLS 1.3 sends later
        handshake.keep_session(connection)
        return
    try:
        why = handshake.verify(connection)
    except Exception as error:
        why = error_text(error)
    if why:
        set_untrusted(connection, why)
        connection.get_app_data().failVerification(Failure(CertificateError(why)))
