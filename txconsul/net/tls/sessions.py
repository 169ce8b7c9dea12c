"""
Resumed TLS sessions. A handshake that resumes one neither sends nor verifies certificates.

So a session must not outlive what was verified for it. It belongs to one context, and a reload or a new CA replaces the
contexts. It ends when a certificate of the peer's chain expires, and after an hour; resuming it does not extend that.
Servers keep nothing per session: their clients keep a ticket.

Source: RFC 8446, section 4.6.1; RFC 5077.
"""

from __future__ import annotations

import time
from collections.abc import Hashable, Iterable

from OpenSSL import SSL, crypto

from txconsul.net.tls.authorities import expiry_of

#: The longest time from a full handshake to one that resumes its session.
SESSION_SECONDS_MAX = 3600.0
#: Servers whose last session a client keeps.
SESSIONS_MAX = 32


class SessionLifetime:
    """How long sessions may be resumed. It follows the wall clock, as the verification of certificates does."""

    def __init__(self, certificates: Iterable[crypto.X509] = ()) -> None:
        self._end = time.time() + SESSION_SECONDS_MAX
        for certificate in certificates:
            self.limit_to(certificate)

    def limit_to(self, certificate: crypto.X509) -> None:
        """End when this certificate expires, at the latest."""
        self._end = min(self._end, expiry_of(certificate))

    @property
    def is_over(self) -> bool:
        """Whether a full handshake is needed."""
        return time.time() >= self._end


class ClientSessions:
    """The last session with each server, for the connections of one context."""

    def __init__(self) -> None:
        self._sessions: dict[Hashable, tuple[SSL.Session, SessionLifetime]] = {}

    def offer(self, server: Hashable, connection: SSL.Connection) -> SessionLifetime | None:
        """
        Let a new connection offer the server's session. That is done once, since the server sends a new ticket.

        @return: the lifetime of the session; None if there is none.
        """
        session, lifetime = self._sessions.pop(server, (None, None))
        if session is None or lifetime is None or lifetime.is_over:
            return None
        connection.set_session(session)
        return lifetime

    def keep(self, server: Hashable, connection: SSL.Connection, lifetime: SessionLifetime) -> None:
        """Keep the session of a connection whose server is verified."""
        session = connection.get_session()
        if session is not None:
            self._sessions[server] = session, lifetime
            if len(self._sessions) > SESSIONS_MAX:
                del self._sessions[next(iter(self._sessions))]
