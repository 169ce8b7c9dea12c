"""Forwards bytes between two connections."""

from __future__ import annotations

from collections.abc import Callable, Coroutine

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IHandshakeListener
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import TxconsulError
from txconsul.metrics.instruments import Counter
from txconsul.net.interfaces import IStreamTransport
from txconsul.net.tls.errors import tls_error
from txconsul.proxy.metrics import Traffic


class RelayProtocol(Protocol):
    """
    One of two joined connections.

    @ivar counter: counts the received bytes.
    """

    counter: Counter
    transport: IStreamTransport

    def __init__(self) -> None:
        self._other: RelayProtocol | None = None
        self._early: list[bytes] = []
        self._lost = False

    def join(self, other: RelayProtocol) -> None:
        """Forward the received and future bytes of each connection to the other, with flow control."""
        for side, another in ((self, other), (other, self)):
            side._other = another
            if not side._lost:
                side.transport.registerProducer(another.transport, True)
        for side in (self, other):
            early, side._early = side._early, []
            for data in early:
                side.dataReceived(data)
            if side._lost:
                side._leave()

    def dataReceived(self, data: bytes) -> None:
        if self._other is None:
            self._early.append(data)
        elif not self._other._lost:
            self.counter.count += len(data)
            self._other.transport.write(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """See L{Protocol}. The other connection still sends its pending bytes."""
        self._lost = True
        if self._other is not None:
            self._leave()

    def _leave(self) -> None:
        other, self._other = self._other, None
        if other is not None and not other._lost:
            other._other = None
            other.transport.unregisterProducer()
            other.transport.loseConnection()


#: Opens the outgoing connection for the transport of an accepted one.
Connect = Callable[[object], Coroutine[Deferred[RelayProtocol], object, RelayProtocol]]


class AcceptedRelay(RelayProtocol):
    """
    An accepted connection, which will be joined with an outgoing one.

    @param reach: called with this side's transport; returns the other connection. An exception closes this one.
    """

    _log = Logger("txconsul.proxy")

    def __init__(self, name: object, traffic: Traffic, reach: Connect) -> None:
        """@param name: the purpose, for the log."""
        super().__init__()
        self._name = name
        self._traffic = traffic
        self._reach = reach
        self._reaching: Deferred[RelayProtocol] | None = None
        self._counted = False

    def connectionMade(self) -> None:
        self._begin()

    def _begin(self) -> None:
        self.transport.pauseProducing()
        self._reaching = Deferred.fromCoroutine(self._reach(self.transport))
        self._reaching.addCallbacks(self._reached, self._not_reached)

    def _reached(self, other: RelayProtocol) -> None:
        self._reaching = None
        self.counter, other.counter = self._traffic.received, self._traffic.sent
        if not self._lost:
            self._traffic.connections.value += 1
            self._counted = True
        self.join(other)
        if not self._lost:
            self.transport.resumeProducing()

    def _not_reached(self, reason: Failure) -> None:
        self._reaching = None
        if reason.check(CancelledError):
            return
        if reason.check(TxconsulError):
            self._log.error("{name}: {error}", name=self._name, error=reason.getErrorMessage())
        else:
            self._log.failure("{name}: error in a connection", reason, name=self._name)
        self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        super().connectionLost(reason)
        if self._counted:
            self._traffic.connections.value -= 1
        if self._reaching is not None:
            self._reaching.cancel()


@implementer(IHandshakeListener)
class AcceptedTLSRelay(AcceptedRelay):
    """
    The same with TLS: the handshake comes first.

    @param late: schedules a function for the end of the handshake timeout, and returns a cancellable object.
    @param ended: called with the transport when the connection is lost.
    """

    def __init__(
        self,
        name: object,
        traffic: Traffic,
        reach: Connect,
        late: Callable[[Callable[[], object]], IDelayedCall],
        ended: Callable[[object], object],
    ) -> None:
        super().__init__(name, traffic, reach)
        self._late = late
        self._ended = ended

    def connectionMade(self) -> None:
        self._timer = self._late(lambda: self.transport.abortConnection())

    def handshakeCompleted(self) -> None:
        self._timer.cancel()
        self._begin()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self._timer.active():
            self._timer.cancel()
            why = tls_error(reason, self.transport)
            if why is not None:  # TCP health checks disconnect without a handshake
                self._log.error("{name}: {why}", name=self._name, why=why)
        super().connectionLost(reason)
        self._ended(self.transport)
