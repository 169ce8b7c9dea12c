"""One TLS connection between agents. It has a limited lifetime, and gets its protocol after the handshake."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

from OpenSSL import SSL
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone
from twisted.internet.interfaces import IAddress, IDelayedCall, IProducer, IProtocol, IReactorTime, ITransport
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import Unavailable
from txconsul.net.interfaces import IStreamTransport
from txconsul.net.tls.errors import tls_error
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.transports.tls.wire import ALERT_RECORD, HANDSHAKE_RECORD, INCOMPATIBLE

#: Seconds after which a connection is closed. So a certificate that has expired, or whose CA was removed, loses access.
LIFETIME_SECONDS = 600.0
#: Seconds that the other side has to read the rest and to close its side.
CLOSING_SECONDS = 30.0
_READ_BYTES = 1 << 15


class TLSFailed(Unavailable):
    """There is no TLS connection with the other agent, and a new attempt would end alike. The text has the reason."""


@implementer(ITransport)
class TLSConnection(Protocol):
    """
    The protocol of a TCP connection, and after the handshake the transport of another protocol.

    @ivar established: fires when the other side's certificate is verified; a callback must call L{attach}. It fails
        with L{TLSFailed}, or with the reason why the connection was lost. It can be cancelled.
    @ivar received_at: when the data arrived that is being delivered.
    """

    transport: IStreamTransport

    def __init__(
        self,
        create: Callable[[TLSConnection], SSL.Connection],
        handshakes: HandshakeQueue,
        clock: IReactorTime,
        *,
        is_client: bool,
    ) -> None:
        self.established: Deferred[None] = Deferred(lambda _: self.abortConnection())
        self.received_at = 0.0
        self.disconnecting = False
        self._tls = create(self)
        self._handshakes = handshakes
        self._clock = clock
        self._is_client = is_client
        self._protocol: IProtocol | None = None
        self._reason: Exception | None = None
        self._timer: IDelayedCall | None = None
        self._has_sent = self._has_received = self._is_established = self._is_waiting = self._is_over = False

    def attach(self, protocol: IProtocol) -> None:
        """Connect a protocol, which replaces the earlier one."""
        self._protocol = protocol
        protocol.makeConnection(self)

    # ---- the protocol of the TCP connection ----

    def connectionMade(self) -> None:
        if self._is_over:
            self.transport.abortConnection()
            return
        self._abort_in(LIFETIME_SECONDS)
        if self._is_client:
            self._tls.set_connect_state()
            self._queue_handshake()
        else:
            self._tls.set_accept_state()

    def dataReceived(self, data: bytes) -> None:
        if self._is_over or not data:
            return
        if not self._has_received and data[0] not in (ALERT_RECORD, HANDSHAKE_RECORD):
            self._reason = TLSFailed(INCOMPATIBLE)
            self.abortConnection()
            return
        self._has_received = True
        self.received_at = self._clock.seconds()
        self._tls.bio_write(data)
        if self._is_established:
            self._read()
        else:
            self._queue_handshake()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._is_over = self.disconnecting = True
        self.connected = False
        if self._timer is not None and self._timer.active():
            self._timer.cancel()
        reason = reason if self._reason is None else Failure(self._reason)
        protocol, self._protocol, self._timer = self._protocol, None, None
        if protocol is not None:
            protocol.connectionLost(reason)
        elif not self.established.called:
            self.established.errback(reason)

    def _queue_handshake(self) -> None:
        if self._is_waiting:
            return
        if self._handshakes.is_busy:
            self._is_waiting = True
            self.transport.pauseProducing()
        self._handshakes.run(self._continue_handshake, is_first=not self._has_sent)

    def _continue_handshake(self) -> None:
        if self._is_over:
            return
        was_waiting, self._is_waiting = self._is_waiting, False
        try:
            self._tls.do_handshake()
        except SSL.WantReadError:
            self._flush()
        except SSL.Error as error:
            self._fail(error)
        else:
            self._is_established = True
            self._flush()
            self.established.callback(None)
            self._read()
        if was_waiting:
            self.transport.resumeProducing()

    def _read(self) -> None:
        while not self._is_over:
            try:
                data = self._tls.recv(_READ_BYTES)
            except SSL.WantReadError:
                return
            except SSL.ZeroReturnError:
                self._reason = ConnectionDone()
                self._is_over = self.disconnecting = True
                self._abort_in(CLOSING_SECONDS)
                self.transport.loseConnection()
            except SSL.Error as error:
                self._fail(error)
            else:
                if self._protocol is not None and not self.disconnecting:
                    self._protocol.dataReceived(data)

    def _fail(self, error: SSL.Error) -> None:
        """Send the alert, and end the connection."""
        self._reason = TLSFailed(tls_error(Failure(error.with_traceback(None)), self) or str(error))
        self._flush()
        self._is_over = self.disconnecting = True
        self._abort_in(CLOSING_SECONDS)
        # A refused client may still be sending. To close here could reset the connection before it reads the alert.
        if self._is_client or self._is_established:
            self.transport.loseConnection()

    def _flush(self) -> None:
        with suppress(SSL.WantReadError):
            while True:
                data = self._tls.bio_read(_READ_BYTES)
                self._has_sent = True
                self.transport.write(data)
                if len(data) < _READ_BYTES:
                    return

    def _abort_in(self, seconds: float) -> None:
        if self._timer is not None and self._timer.active():
            self._timer.cancel()
        self._timer = self._clock.callLater(seconds, self.abortConnection)

    # ---- the transport of the attached protocol ----

    def write(self, data: bytes) -> None:
        if self.disconnecting or not data:
            return
        try:
            self._tls.sendall(data)
        except SSL.Error as error:
            self._fail(error)
        else:
            self._flush()

    def writeSequence(self, data: Iterable[bytes]) -> None:
        self.write(b"".join(data))

    def loseConnection(self) -> None:
        """Let the other side close the socket. To close it here could reset the connection before all is read."""
        if self.disconnecting:
            return
        self.disconnecting = True
        with suppress(SSL.Error):
            self._tls.shutdown()
        self._flush()
        self._abort_in(CLOSING_SECONDS)

    def abortConnection(self) -> None:
        """Close the connection at once; unsent data is lost."""
        self._is_over = self.disconnecting = True
        if self.connected:
            self.transport.abortConnection()

    def getPeer(self) -> IAddress:
        return self.transport.getPeer()

    def getHost(self) -> IAddress:
        return self.transport.getHost()

    def getHandle(self) -> SSL.Connection:
        """OpenSSL's connection."""
        return self._tls

    def registerProducer(self, producer: IProducer, streaming: bool) -> None:
        """See L{twisted.internet.interfaces.IConsumer}."""
        self.transport.registerProducer(producer, streaming)

    def unregisterProducer(self) -> None:
        """See L{twisted.internet.interfaces.IConsumer}."""
        self.transport.unregisterProducer()
