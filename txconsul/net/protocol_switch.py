"""A protocol that handles the start of a connection, then hands it over to another one."""

from __future__ import annotations

from twisted.internet.interfaces import IHalfCloseableProtocol, IProtocol
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.system.reactor_types import IStreamTransport


@implementer(IHalfCloseableProtocol)
class ProtocolSwitch(Protocol):
    """
    Passes all events to the other protocol after L{hand_over}. Received data then goes there directly, without
    overhead.

    @ivar inner: the other protocol; None before L{hand_over}.
    """

    transport: IStreamTransport
    inner: IProtocol | None = None

    def hand_over(self, inner: IProtocol, rest: bytes = b"") -> None:
        """
        Pass the connection to the protocol C{inner}, which gets all further data.

        @param rest: data that was already received for the other protocol.
        """
        self.inner = inner
        # Another switch replaces its method when it hands over in turn, so that one is looked up each time.
        receive = (lambda data: inner.dataReceived(data)) if isinstance(inner, ProtocolSwitch) else inner.dataReceived
        self.dataReceived = receive  # type: ignore[method-assign]
        inner.makeConnection(self.transport)
        if rest:
            inner.dataReceived(rest)

    def readConnectionLost(self) -> None:
        if IHalfCloseableProtocol.providedBy(self.inner):
            self.inner.readConnectionLost()
        else:
            self.transport.loseConnection()

    def writeConnectionLost(self) -> None:
        if IHalfCloseableProtocol.providedBy(self.inner):
            self.inner.writeConnectionLost()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        inner, self.inner = self.inner, None
        if inner is not None:
            inner.connectionLost(reason)
