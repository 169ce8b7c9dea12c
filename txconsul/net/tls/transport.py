"""
TLS on a connection of any network, in the place of Twisted's C{TLSMemoryBIOProtocol}.

It takes a fraction of the time for each message, handshakes can take turns, and one side can stop sending and still
receive, as with TCP. Go's programs use that, to end a snapshot's archive for example.

Source: RFC 8446, section 6.1: a close_notify alert closes one direction.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any, cast

from OpenSSL import SSL, crypto
from twisted.internet.error import ConnectionDone, ConnectionLost
from twisted.internet.interfaces import (
    IAddress,
    IHalfCloseableProtocol,
    IHandshakeListener,
    INegotiated,
    IOpenSSLClientConnectionCreator,
    IOpenSSLServerConnectionCreator,
    IProducer,
    IProtocol,
    IProtocolFactory,
    IPushProducer,
    ITCPTransport,
    ITransport,
)
from twisted.internet.protocol import connectionDone
from twisted.internet.ssl import CertificateOptions
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.factory_wrapper import FactoryWrapper
from txconsul.net.stream import Stream, limit_kernel_buffer, stalled_seconds
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.net.tls.records import RECORD_BYTES_MAX, records_of
from txconsul.system.reactor_types import IStreamTransport

#: Makes OpenSSL's connections.
Creator = CertificateOptions | IOpenSSLClientConnectionCreator | IOpenSSLServerConnectionCreator
#: Seconds for which a closing L{Stream} waits for a peer that neither takes data nor closes.
PEER_CLOSE_SECONDS = 120.0
#: Room for the records that only announce a close: close_notify and a GOAWAY of HTTP/2. A peer may never get them.
_CLOSING_BYTES_MAX = 128

_log = Logger()


@implementer(IProtocol, IStreamTransport, INegotiated)
class TLSTransport:
    """
    The protocol of a connection, and the transport of the protocol inside TLS.

    That protocol is connected at once. What it writes before the end of the handshake is kept without a limit. An
    L{IHandshakeListener} is called when the peer is accepted. An L{IHalfCloseableProtocol} gets C{readConnectionLost}
    when the peer stops sending, and has to close the connection itself.

    C{_is_over} and C{_waits_for_producer} exclude each other, and each implies C{disconnecting}. C{_sent_close_notify}
    implies C{_write_ended} or C{disconnecting}. C{_is_paused} implies C{_is_queued}, which implies C{_has_begun}. Only
    C{_is_paused}, C{_is_queued} and the three flags about the producer are ever reset.
    """

    __slots__ = (
        "_connection",
        "_creator",
        "_handshakes",
        "_has_begun",
        "_is_client",
        "_is_established",
        "_is_over",
        "_is_paused",
        "_is_producer_paused",
        "_is_pulling",
        "_is_queued",
        "_plain_response",
        "_producer",
        "_protocol",
        "_read_ended",
        "_reason",
        "_records",
        "_sent_close_notify",
        "_size",
        "_stream",
        "_unsent",
        "_waits_for_producer",
        "_write_ended",
        "disconnecting",
        "transport",
    )
    transport: IStreamTransport

    def __init__(
        self,
        creator: Creator,
        protocol: IProtocol,
        *,
        is_client: bool,
        handshakes: HandshakeQueue | None = None,
        plain_response: bytes = b"",
    ) -> None:
        """
        Prepare TLS for one connection.

        @param handshakes: None to do each step of the handshake as soon as its bytes arrive.
        @param plain_response: for a client that begins with a capital letter, as plain HTTP does and TLS never.
        """
        self._plain_response = plain_response
        self.disconnecting = False
        self._creator = creator
        self._protocol = protocol
        self._is_client = is_client
        self._handshakes = handshakes
        self._unsent: list[bytes] = []
        self._size = 0
        self._producer: IProducer | None = None
        self._is_pulling = self._is_producer_paused = self._waits_for_producer = False
        self._reason: Failure | None = None
        self._has_begun = self._is_queued = self._is_paused = False  # during the handshake
        self._is_established = self._is_over = False
        self._read_ended = self._write_ended = self._sent_close_notify = False

    # ---- the protocol of the connection ----

    def makeConnection(self, transport: ITransport) -> None:
        self.transport = transport  # type: ignore[assignment]
        self._stream = transport if isinstance(transport, Stream) else None
        self._connection = connection = self._create_connection()
        self._records = records_of(connection)
        self._protocol.makeConnection(self)
        if self._is_client:
            connection.set_connect_state()
            self._queue_step()
        else:
            connection.set_accept_state()

    def _create_connection(self) -> SSL.Connection:
        creator = self._creator
        if isinstance(creator, CertificateOptions):
            return SSL.Connection(creator.getContext(), None)
        create = creator.clientConnectionForTLS if self._is_client else creator.serverConnectionForTLS  # type: ignore[union-attr]
        return create(self)  # type: ignore[arg-type]

    def connectionMade(self) -> None:
        """See L{IProtocol}. L{makeConnection} does all of it."""

    def dataReceived(self, data: bytes) -> None:
        if self._is_over or self._read_ended:
            return
        if not self._is_established:
            if self._plain_response and not self._has_begun and data[:1].isupper():
                self.transport.write(self._plain_response)
                self._close()
            elif data:
                self._connection.bio_write(data)
                self._queue_step()
            return
        records = self._records
        plaintext, error = records.decrypt(data)
        if self._unsent or (not plaintext and records.has_output):  # the peer may have started another handshake
            self._encrypt_unsent()
        if plaintext and not self._is_over:
            self._protocol.dataReceived(plaintext)
        if error is None or self._is_over:
            return
        if isinstance(error, SSL.ZeroReturnError):
            self._on_close_notify()
        elif not isinstance(error, SSL.WantReadError):
            self._close(error)
        elif data and self._stream is not None:
            self._stream.acknowledge()

    def _on_close_notify(self) -> None:
        self._read_ended = True
        if self._sent_close_notify and self.disconnecting:
            self._close()
        elif IHalfCloseableProtocol.providedBy(self._protocol):
            self._protocol.readConnectionLost()
        else:
            self.loseConnection()
            if not self._is_pulling:  # a push producer may never end, and the peer has closed
                self._stop_waiting()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self._reason is not None:
            reason = self._reason
        elif not self._read_ended and isinstance(reason.value, ConnectionDone):
            reason = Failure(ConnectionLost())  # only close_notify shows that nothing is missing
        self._is_over = self.disconnecting = True
        self._waits_for_producer = False
        self._unsent, self._reason, self._producer = [], None, None
        protocol = self._protocol
        del self._protocol  # it refers to this object, as the application data may: break the cycles
        if hasattr(self, "_connection"):  # or its creator has failed, and the protocol was never connected
            self._connection.set_app_data(None)
            self._connection.set_shutdown(SSL.SENT_SHUTDOWN)  # or OpenSSL would not resume the session
            protocol.connectionLost(reason)

    # ---- the handshake ----

    def _queue_step(self) -> None:
        is_first, self._has_begun = not self._has_begun, True
        handshakes = self._handshakes
        if handshakes is None:
            self._continue_handshake()
            return
        # A client that waits for the first step is still read, so that none is done for one that has given up.
        if handshakes.is_busy and not is_first:
            self._is_paused = True
            self.transport.pauseProducing()
        if not self._is_queued:
            self._is_queued = True
            handshakes.run(self._run_queued_step, is_first=is_first)

    def _run_queued_step(self) -> None:
        self._is_queued = False
        if self._is_paused:
            self._is_paused = False
            self.transport.resumeProducing()
        try:
            self._continue_handshake()
        except Exception:  # an application's error ends only its own connection
            _log.failure("unhandled error while serving a connection")
            self.abortConnection()

    def _continue_handshake(self) -> None:
        if self._is_over:
            return
        try:
            self._connection.do_handshake()
        except SSL.WantReadError:
            self._send_output()
            return
        except SSL.Error as error:
            self._close(error)
            return
        if self._is_over:  # see failVerification
            return
        self._is_established = True
        self._encrypt_unsent()
        if IHandshakeListener.providedBy(self._protocol):
            self._protocol.handshakeCompleted()
        if self._records.has_input:  # it has arrived with the last message of the handshake
            self.dataReceived(b"")
        self._records.shrink()

    def replace_protocol(self, protocol: IProtocol) -> None:
        """Connect another protocol inside TLS, such as the one that ALPN has chosen. The first gets no more calls."""
        self._protocol = protocol
        protocol.makeConnection(self)

    def failVerification(self, reason: Failure) -> None:
        """Refuse the peer during the handshake. Nothing more is sent or delivered."""
        self._reason = reason
        self.abortConnection()

    # ---- writing ----

    def write(self, data: bytes) -> None:
        """See L{ITransport}. Data is dropped once the connection is lost, or closes without waiting for a producer."""
        if (self.disconnecting and not self._waits_for_producer) or self._write_ended or not data:
            return
        self._unsent.append(data)
        self._size += len(data)
        if self._stream is None or self._size >= RECORD_BYTES_MAX:
            self._encrypt_unsent()
        elif len(self._unsent) == 1:
            self._stream.call_before_send(self._encrypt_unsent)

    def writeSequence(self, data: Iterable[bytes]) -> None:
        self.write(b"".join(data))

    def _encrypt_unsent(self) -> None:
        """Encrypt and send the written data, and then send close_notify if the connection is closing."""
        if not self._is_established or self._is_over:
            return
        if self._unsent:
            output, left, error = self._records.encrypt(b"".join(self._unsent))
            self._unsent, self._size = [left] if left else [], len(left)
            self.transport.write(output)
            if error is not None:
                if not isinstance(error, SSL.WantReadError):
                    self._close(error)
                return
        else:
            self._send_output()
        is_due = self._write_ended or (self.disconnecting and not self._waits_for_producer)
        if is_due and not self._unsent and not self._is_over:
            self._send_close_notify()

    def _send_output(self) -> None:
        if output := self._records.take_output():
            self.transport.write(output)

    # ---- closing ----

    def loseConnection(self) -> None:
        """
        See L{ITransport}. The peer closes first: to close here could reset the connection before it has read all.
        As with TCP, a pull producer finishes before, and a push producer for as long as it is paused again.
        """
        if self.disconnecting:
            return
        self.disconnecting = True
        if not (self._is_established or self._unsent or self._is_pulling):
            self.abortConnection()
            return
        self._waits_for_producer = True
        self._close_if_produced()

    def _close_if_produced(self) -> None:
        if self._producer is not None and not self._write_ended:
            self._encrypt_unsent()  # this may pause it
            if self._is_pulling or self._is_producer_paused:
                return
        self._stop_waiting()

    def _stop_waiting(self) -> None:
        if self._waits_for_producer:
            self._waits_for_producer = False
            self._encrypt_unsent()

    def loseWriteConnection(self) -> None:
        """Stop sending after what was written, and continue receiving."""
        self._write_ended = True
        self._encrypt_unsent()

    def _send_close_notify(self) -> None:
        if not self._sent_close_notify:
            self._sent_close_notify = True
            with suppress(SSL.Error):
                self._connection.shutdown()
            self._send_output()
            if self._write_ended and IHalfCloseableProtocol.providedBy(self._protocol):
                self._protocol.writeConnectionLost()
        if self._read_ended and self.disconnecting:
            self._close()
        elif self.disconnecting and self._stream is not None:
            self._stream.close_when_stalled(PEER_CLOSE_SECONDS)

    def close_if_delivered(self) -> None:
        """After L{loseConnection}, stop waiting for the peer's close if all data has reached the peer's machine."""
        is_delivered = self._stream is None or self._stream.undelivered_bytes() <= _CLOSING_BYTES_MAX
        if self.disconnecting and self._sent_close_notify and is_delivered:
            self._close()

    def _close(self, error: SSL.Error | None = None) -> None:
        """Send OpenSSL's last bytes, such as an alert, and close the connection."""
        if self._is_over:
            return
        self._is_over = self.disconnecting = True
        self._waits_for_producer = False
        if error is not None:
            self._reason = Failure(error.with_traceback(None))
        producer = self._producer
        self.unregisterProducer()  # Twisted's transports would wait for it
        self._send_output()
        self._close_transport()
        if producer is not None:
            producer.stopProducing()

    def _close_transport(self) -> None:
        self.transport.loseConnection()

    def abortConnection(self) -> None:
        """Close the connection at once; unsent data is lost."""
        self._is_over = self.disconnecting = True
        self._waits_for_producer = False
        self.transport.abortConnection()

    # ---- producers ----

    def registerProducer(self, producer: IProducer, streaming: bool) -> None:
        if self._is_over:
            producer.stopProducing()
        else:
            self._producer, self._is_pulling = producer, not streaming
            self.transport.registerProducer(_WatchedProducer(producer, self) if streaming else producer, streaming)

    def unregisterProducer(self) -> None:
        if self._producer is not None:
            self._producer, self._is_pulling, self._is_producer_paused = None, False, False
            self.transport.unregisterProducer()
            self._stop_waiting()

    def pauseProducing(self) -> None:
        self.transport.pauseProducing()

    def resumeProducing(self) -> None:
        self.transport.resumeProducing()

    def stopProducing(self) -> None:
        self.transport.stopProducing()

    # ---- addresses and options ----

    def getPeer(self) -> IAddress:  # type: ignore[override]  # also of a unix socket
        return self.transport.getPeer()

    def getHost(self) -> IAddress:  # type: ignore[override]
        return self.transport.getHost()

    def getTcpNoDelay(self) -> bool:
        return cast(ITCPTransport, self.transport).getTcpNoDelay()

    def setTcpNoDelay(self, enabled: bool) -> None:
        cast(ITCPTransport, self.transport).setTcpNoDelay(enabled)

    def getTcpKeepAlive(self) -> bool:
        return cast(ITCPTransport, self.transport).getTcpKeepAlive()

    def setTcpKeepAlive(self, enabled: bool) -> None:
        cast(ITCPTransport, self.transport).setTcpKeepAlive(enabled)

    def limit_kernel_buffer(self, size: int) -> None:
        """See L{Stream.limit_kernel_buffer}."""
        limit_kernel_buffer(self.transport, size)

    def stalled_seconds(self) -> float:
        """See L{txconsul.net.stream.stalled_seconds}."""
        return stalled_seconds(self.transport)

    def getHandle(self) -> SSL.Connection:
        """OpenSSL's connection."""
        return self._connection

    def getPeerCertificate(self) -> crypto.X509 | None:
        """The peer's certificate, if it has one."""
        return self._connection.get_peer_certificate()

    @property
    def negotiatedProtocol(self) -> bytes | None:
        """The result of ALPN, if there is one."""
        return self._connection.get_alpn_proto_negotiated() or None


@implementer(IPushProducer)
class _WatchedProducer:
    """Tells a L{TLSTransport} whether its push producer is paused, and so may have more to write."""

    __slots__ = ("_producer", "_tls")

    def __init__(self, producer: Any, tls: TLSTransport) -> None:
        self._producer = producer
        self._tls = tls

    @property
    def bulk_poller(self) -> object:
        """See L{BulkPoller<txconsul.net.poller.BulkPoller>}."""
        return getattr(self._producer, "bulk_poller", None)

    def pauseProducing(self) -> None:
        self._tls._is_producer_paused = True
        self._producer.pauseProducing()

    def resumeProducing(self) -> None:
        self._tls._is_producer_paused = False
        self._producer.resumeProducing()
        if self._tls._waits_for_producer:
            self._tls._close_if_produced()

    def stopProducing(self) -> None:
        self._producer.stopProducing()


@implementer(IProtocolFactory)
class TLSFactory(FactoryWrapper):
    """Puts the protocols of another factory inside TLS; see L{TLSTransport} for the parameters."""

    def __init__(
        self,
        creator: Creator,
        factory: IProtocolFactory,
        *,
        is_client: bool,
        handshakes: HandshakeQueue | None = None,
        plain_response: bytes = b"",
    ) -> None:
        super().__init__(factory)
        self._plain_response = plain_response
        self._creator = creator
        self._is_client = is_client
        self._handshakes = handshakes

    def buildProtocol(self, addr: IAddress | None) -> TLSTransport | None:
        protocol = self._factory.buildProtocol(addr)  # type: ignore[arg-type]
        if protocol is None:
            return None
        return TLSTransport(
            self._creator,
            protocol,
            is_client=self._is_client,
            handshakes=self._handshakes,
            plain_response=self._plain_response,
        )
