"""
The transport of an application in the mesh: Twisted's TLS, whose protocol is connected after the other side is checked.

Source: RFC 8446, section 5.1: the header of a record ends with the length of its body.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from OpenSSL import SSL
from twisted.internet.interfaces import (
    IHandshakeListener,
    IProducer,
    IProtocol,
    IProtocolNegotiationFactory,
    IReactorTime,
)
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.protocols.tls import TLSMemoryBIOFactory, TLSMemoryBIOProtocol
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.tls.contexts import set_protocols
from txconsul.net.tls.handshakes import HandshakeQueue

#: Records of a handshake that are read in one turn. An ordinary handshake has fewer than ten.
STEP_RECORDS_MAX = 32
_HEADER_BYTES = 5

_log = Logger("txconsul.proxy")


@implementer(IHandshakeListener)
class PeerCheck(Protocol):
    """The protocol of a L{CheckedTransport} until the application's replaces it. It gets no data."""

    transport: CheckedTransport
    has_handshake = False

    def handshakeCompleted(self) -> None:
        self.has_handshake = True

    def check(self) -> None:
        """Check the other side after the handshake. Call the transport's C{hand_over} or C{abortConnection}."""
        raise NotImplementedError


class SharedContextFactory(TLSMemoryBIOFactory):
    """Makes TLS connections without changing their context, which other connections and factories use too."""

    def _applyProtocolNegotiation(self, connection: SSL.Connection) -> None:
        """
        Set the wrapped factory's ALPN protocols on one connection. Only Twisted up to 25.5 calls this. Its own method
        sets them on the context, which pyOpenSSL refuses since 26.2.
        """
        factory = self.wrappedFactory
        if IProtocolNegotiationFactory.providedBy(factory) and (protocols := factory.acceptableProtocols()):
            set_protocols(connection, protocols)


class CheckedTransport(TLSMemoryBIOProtocol):
    """
    Keeps all that follows the handshake encrypted, until the application's protocol is connected and reads.

    Twisted would decrypt it at once, and close the connection if the other side has finished. So it gets the handshake
    record by record. The connection is not read while anything waits, which limits that to two reads.

    This is not Twisted's C{BufferingTLSTransport}, which drops the last small writes of a producer when it closes.

    @ivar on_lost: gets this transport when the connection is lost, before its protocol does.
    """

    on_lost: Callable[[CheckedTransport], None] | None = None
    transport: Any
    wrappedProtocol: Any

    def __init__(
        self, factory: TLSMemoryBIOFactory, check: PeerCheck, clock: IReactorTime, handshakes: HandshakeQueue | None
    ) -> None:
        """
        Wrap one connection.

        @param handshakes: None to do each step of the handshake as soon as its bytes arrive.
        """
        super().__init__(factory, check)
        self._check: PeerCheck | None = check
        self._clock = clock
        self._handshakes = handshakes
        self._unread = b""
        self._record_left = 0
        self._has_begun = self._is_queued = self._is_blocked = False
        self._is_holding = self._owes_handshake_event = True
        self._is_paused = self._is_over = self._has_output = False

    @property
    def is_usable(self) -> bool:
        """Whether the connection is neither lost nor given up."""
        return bool(self.connected) and not self._is_over

    def dataReceived(self, data: bytes) -> None:
        if not self._is_holding:
            super().dataReceived(data)
            return
        self._unread += data
        if self._check is None or self._check.has_handshake or self._is_queued:
            self._block()
        else:
            self._queue_step()

    # ---- the handshake ----

    def _queue_step(self) -> None:
        is_first, self._has_begun, self._is_queued = not self._has_begun, True, True
        if self._handshakes is None:
            self._run_step()
            return
        # A caller that waits for the first step is still read, so that none is done for one that has given up.
        if self._handshakes.is_busy and not is_first:
            self._block()
        self._handshakes.run(self._run_step, is_first=is_first)

    def _run_step(self) -> None:
        self._is_queued = False
        check = self._check
        for _ in range(STEP_RECORDS_MAX):
            if check is None or not self.is_usable or self.transport.disconnecting:
                return
            if check.has_handshake:
                check.check()
                self._release_or_block()
                return
            if not (piece := self._take_piece()):
                self._unblock()
                return
            self._receive(piece)
        self._is_queued = True
        self._block()
        self._clock.callLater(0, self._queue_step)

    def _take_piece(self) -> bytes:
        """Remove and return what has arrived of the next record."""
        if not self._record_left and len(self._unread) >= _HEADER_BYTES:
            self._record_left = _HEADER_BYTES + int.from_bytes(self._unread[3:_HEADER_BYTES], "big")
        piece, self._unread = self._unread[: self._record_left], self._unread[self._record_left :]
        self._record_left -= len(piece)
        return piece

    def _receive(self, data: bytes) -> None:
        """Pass bytes to Twisted. An error ends only this connection, as it does in a call from the reactor."""
        try:
            super().dataReceived(data)
        except Exception:
            self._fail()

    def _fail(self) -> None:
        _log.failure("unhandled error while serving a connection")
        self.failVerification(Failure())

    # ---- the application's protocol ----

    def hand_over(self, protocol: IProtocol) -> None:
        """Connect the application's protocol. It gets C{handshakeCompleted} and data only after this has returned."""
        self._check, self.wrappedProtocol = None, protocol
        protocol.makeConnection(self)
        if self._is_blocked:
            self._clock.callLater(0, self._release_or_block)

    def _release_or_block(self) -> None:
        """
        Deliver buffered data and resume reading, unless the peer's check still runs or the application has paused.
        """
        if self._check is None and self._owes_handshake_event and self.is_usable:
            self._owes_handshake_event = False
            try:
                if IHandshakeListener.providedBy(self.wrappedProtocol):
                    self.wrappedProtocol.handshakeCompleted()
            except Exception:
                self._fail()
        if not (self._is_holding and self.is_usable):
            return
        if self._check is not None or self._is_paused:
            self._block()
            return
        unread, self._unread, self._is_holding = self._unread, b"", False
        self._unblock()
        if unread:
            self._receive(unread)

    def _block(self) -> None:
        if not self._is_blocked:
            self._is_blocked = True
            self.transport.pauseProducing()

    def _unblock(self) -> None:
        if self._is_blocked:
            self._is_blocked = False
            self.transport.resumeProducing()

    def pauseProducing(self) -> None:
        """See L{IPushProducer}: stop reading."""
        self._is_paused = True
        self.transport.pauseProducing()

    def resumeProducing(self) -> None:
        """See L{IPushProducer}: read again. Data arrives only after this has returned."""
        self._is_paused = False
        if self._is_blocked:
            self._clock.callLater(0, self._release_or_block)
        else:
            self.transport.resumeProducing()

    def registerProducer(self, producer: IProducer, streaming: bool) -> None:
        self._has_output = True
        super().registerProducer(producer, streaming)

    def write(self, data: bytes) -> None:
        self._has_output = True
        super().write(data + b"")  # refuses text, which pyOpenSSL would encode

    def loseConnection(self) -> None:
        """See L{ITransport}. As with C{ssl:}, a protocol that closes at once without any output gets no data."""
        if self.is_usable:
            super().loseConnection()
            if self._owes_handshake_event and not self._has_output:
                self._is_over = True
                self.transport.loseConnection()

    def abortConnection(self) -> None:
        """Close the connection at once, if it is still open. Unsent data is lost."""
        if self.is_usable:
            self._is_over = True
            super().abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._unread, self._check = b"", None  # the check refers to this object: break the cycle
        if self.on_lost is not None:
            self.on_lost(self)
        super().connectionLost(reason)
