"""
TLS connections with half-close: one side can stop sending and still receive, as with TCP.

Go's programs use it, to end a snapshot's archive for example. Twisted's transport closes both directions. This module
relies on private names of Twisted; tests fail if they change.

Source: RFC 8446, section 6.1: a close_notify alert closes one direction.
"""

from __future__ import annotations

from OpenSSL.SSL import Error, WantReadError, ZeroReturnError
from twisted.internet.interfaces import IHalfCloseableProtocol
from twisted.protocols.policies import ProtocolWrapper
from twisted.protocols.tls import TLSMemoryBIOFactory, TLSMemoryBIOProtocol
from twisted.python.failure import Failure


class WithoutFrames(TLSMemoryBIOProtocol):
    """
    A TLS transport that is freed as soon as its connection has ended. The traceback of the final error refers to the
    transport; without this, only the cycle collector would free both.
    """

    def _tlsShutdownFinished(self, reason: Failure | None) -> None:
        if reason is not None:
            reason.cleanFailure()
        super()._tlsShutdownFinished(reason)


class HalfClosableTLS(WithoutFrames):
    """
    TLS for a protocol. If that is an L{IHalfCloseableProtocol}, its C{readConnectionLost} is called when the other side
    stops sending, and it has to close the connection itself.

    Each write is sent at once; Twisted's usual transport collects them until the reactor's next turn.
    """

    _read_over = False
    _write_over = False
    _close_notify_sent = False

    def loseWriteConnection(self) -> None:
        """See L{ITCPTransport}: stop sending after what was written, and continue receiving."""
        if self._write_over or self.disconnecting or not self.connected:
            return
        self._write_over = True
        self.write = lambda data: None  # type: ignore[method-assign,assignment]  # later writes are dropped
        self._send_close_notify()

    def dataReceived(self, data: bytes) -> None:
        super().dataReceived(data)
        if self._write_over:
            self._send_close_notify()

    def _send_close_notify(self) -> None:
        """Not before the handshake is done and everything written during it is sent."""
        is_ready = self._handshakeDone and not self._appSendBuffer
        if self._close_notify_sent or not is_ready or self.disconnecting or not self.connected:
            return
        self._close_notify_sent = True
        try:
            self._tlsConnection.shutdown()
        except Error:
            self._tlsShutdownFinished(Failure())
        else:
            self._flushSendBIO()

    def _flushReceiveBIO(self) -> None:
        if not IHalfCloseableProtocol.providedBy(self.wrappedProtocol):
            super()._flushReceiveBIO()
            return
        while not (self._lostTLSConnection or self._read_over):
            try:
                data = self._tlsConnection.recv(1 << 15)
            except WantReadError:
                break
            except ZeroReturnError:
                self._read_over = True
                self.wrappedProtocol.readConnectionLost()
            except Error:
                self._tlsShutdownFinished(Failure())
            else:
                if not self._aborted:
                    ProtocolWrapper.dataReceived(self, data)
        self._flushSendBIO()


class HalfClosableTLSFactory(TLSMemoryBIOFactory):
    """Makes connections with half-close."""

    protocol = HalfClosableTLS
