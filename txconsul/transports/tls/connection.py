"""One TLS connection between agents. It has a limited lifetime, and gets its protocol after the handshake."""

from __future__ import annotations

from typing import cast

from OpenSSL import SSL
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IHandshakeListener, IProtocol, IReactorTime, ITransport
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.tls.errors import tls_error
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.net.tls.transport import Creator, TLSTransport
from txconsul.system.scheduling.alarm import Alarm
from txconsul.transports.context import MutualTLS
from txconsul.transports.framing.link import HandshakeRefused

#: The first bytes of TLS records (RFC 8446, section 5.1). No stream of plain gossip starts with them.
ALERT_RECORD, HANDSHAKE_RECORD = 21, 22
#: The fatal alert C{unexpected_message}: the response to a stream without TLS.
UNEXPECTED_MESSAGE = bytes([ALERT_RECORD, 3, 3, 0, 2, 2, 10])
INCOMPATIBLE = (
    "incompatible transports: this agent gossips over TLS (transport tls or proxy), and the other does not; "
    "compare the block transports of both"
)

#: Seconds after which a connection is closed. So a certificate that has expired, or whose CA was removed, loses access.
LIFETIME_SECONDS = 600.0
#: Seconds that the other side has to read the rest and to close its side.
CLOSING_SECONDS = 30.0


class GossipConnection(TLSTransport):
    """
    Adds the time limits and the errors of gossip to L{TLSTransport}.

    @ivar established: fires when the other side's certificate is verified; a callback must call L{attach}. It fails
        with L{HandshakeRefused}, or with the reason why the connection was lost. It can be cancelled.
    @ivar received_at: when the data arrived that is being delivered.
    """

    def __init__(self, tls: MutualTLS, handshakes: HandshakeQueue, clock: IReactorTime, *, is_client: bool) -> None:
        self.established: Deferred[None] = Deferred(self._on_cancelled)
        creator = cast(Creator, tls)
        super().__init__(creator, _Handshake(self.established), is_client=is_client, handshakes=handshakes)
        self.received_at = 0.0
        self._is_first_read = True
        self._clock = clock

    def _on_cancelled(self, _: Deferred[None]) -> None:
        if hasattr(self, "transport"):
            self.abortConnection()

    def attach(self, protocol: IProtocol) -> None:
        """Connect a protocol, after the handshake."""
        self._protocol = protocol
        protocol.makeConnection(self)

    def makeConnection(self, transport: ITransport) -> None:
        self._deadline = Alarm(self._clock, self.abortConnection)
        self._deadline.start(LIFETIME_SECONDS)
        super().makeConnection(transport)

    def dataReceived(self, data: bytes) -> None:
        if data:
            if self._is_first_read and data[0] not in (ALERT_RECORD, HANDSHAKE_RECORD):
                self.failVerification(Failure(HandshakeRefused(INCOMPATIBLE)))
            self._is_first_read, self.received_at = False, self._clock.seconds()
        super().dataReceived(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._deadline.cancel()
        del self._deadline  # it refers to this object
        if self._reason is not None and self._reason.check(SSL.Error):
            self._reason = Failure(HandshakeRefused(tls_error(self._reason, self)))
        super().connectionLost(reason)

    def loseConnection(self) -> None:
        if not self.disconnecting:
            self._deadline.start(CLOSING_SECONDS)
        super().loseConnection()

    def _close_transport(self) -> None:
        self._deadline.start(CLOSING_SECONDS)
        # A refused client may still be sending. To close here could reset the connection before it reads the alert.
        if self._is_client or self._is_established:
            super()._close_transport()


@implementer(IHandshakeListener)
class _Handshake(Protocol):
    """Fires a Deferred with the result of the handshake."""

    def __init__(self, established: Deferred[None]) -> None:
        self._established = established

    def handshakeCompleted(self) -> None:
        self._established.callback(None)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if not self._established.called:
            self._established.errback(reason)
