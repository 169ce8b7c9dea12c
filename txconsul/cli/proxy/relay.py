"""Forwards bytes between two connections."""

from __future__ import annotations

from collections.abc import Callable, Coroutine

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IHandshakeListener
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.cli.proxy.metrics import Traffic
from txconsul.errors import TxconsulError, error_text
from txconsul.metrics.instruments import Counter
from txconsul.net.tls.errors import tls_error
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.throttled_log import ThrottledLog


class RelayProtocol(Protocol):
    """
    One of two joined connections.

    @ivar counter: counts the received bytes.
    """

    counter: Counter
    transport: IStreamTransport

    def __init__(self) -> None:
        self._other: RelayProtocol | None = None
        self._buffered: list[bytes] = []
        self._lost = False

    def join(self, other: RelayProtocol) -> None:
        """Forward the received and future bytes of each connection to the other, with flow control."""
        pairs = (self, other), (other, self)
        for side, opposite in pairs:
            side._other = opposite
            buffered, side._buffered = side._buffered, []
            for data in buffered:
                side.dataReceived(data)
        for side, opposite in pairs:  # only now: a transport that is closing stops its producer at once
            if not side._lost:
                side.transport.registerProducer(opposite.transport, True)
        for side in (self, other):
            if side._lost:
                side._close_other()

    def dataReceived(self, data: bytes) -> None:
        if self._other is None:
            self._buffered.append(data)
        elif not self._other._lost:
            self.counter.count += len(data)
            self._other.transport.write(data)

    def abortConnection(self) -> None:
        """Close the connection at once."""
        self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """See L{Protocol}. The other connection still sends its pending bytes."""
        self._lost = True
        if self._other is not None:
            self._close_other()

    def _close_other(self) -> None:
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

    @param connect: called with this side's transport; returns the other connection. An exception closes this one.
    """

    def __init__(self, name: object, traffic: Traffic, connect: Connect, log: ThrottledLog) -> None:
        """@param name: the purpose, for the log."""
        super().__init__()
        self._name = name
        self._log = log
        self._traffic = traffic
        self._connect = connect
        self._connecting: Deferred[RelayProtocol] | None = None
        self._counted = False

    def connectionMade(self) -> None:
        self._start_connecting()

    def _start_connecting(self) -> None:
        self.transport.pauseProducing()
        self._connecting = Deferred.fromCoroutine(self._connect(self.transport))
        self._connecting.addCallbacks(self._on_connected, self._on_connect_failure)

    def _on_connected(self, other: RelayProtocol) -> None:
        self._connecting = None
        self.counter, other.counter = self._traffic.received, self._traffic.sent
        if not self._lost:
            self._traffic.connections.value += 1
            self._counted = True
        self.join(other)
        if not self._lost:
            self.transport.resumeProducing()

    def _on_connect_failure(self, reason: Failure) -> None:
        self._connecting = None
        if reason.check(CancelledError):
            return
        if reason.check(TxconsulError):
            self._log.error(None, "{name}: {error}", name=self._name, error=error_text(reason))
        else:
            self._log.failure("{name}: error in a connection", reason, name=self._name)
        self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        super().connectionLost(reason)
        if self._counted:
            self._traffic.connections.value -= 1
        if self._connecting is not None and not self._buffered:  # TLS may deliver data despite the pause
            self._connecting.cancel()


@implementer(IHandshakeListener)
class AcceptedTLSRelay(AcceptedRelay):
    """
    An accepted connection with TLS. The outgoing one is opened after the handshake.

    @param start_timeout: schedules a function for the end of the handshake timeout, and returns a cancellable object.
    @param on_lost: called with the transport when the connection is lost, and C{connect} has ended.
    """

    def __init__(
        self,
        name: object,
        traffic: Traffic,
        connect: Connect,
        log: ThrottledLog,
        start_timeout: Callable[[Callable[[], object]], IDelayedCall],
        on_lost: Callable[[object], object],
    ) -> None:
        super().__init__(name, traffic, connect, log)
        self._start_timeout = start_timeout
        self._on_lost = on_lost

    def connectionMade(self) -> None:
        self._timer = self._start_timeout(lambda: self.transport.abortConnection())

    def handshakeCompleted(self) -> None:
        self._timer.cancel()
        self._start_connecting()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self._timer.active():
            self._timer.cancel()
            error = tls_error(reason, self.transport)
            if error is not None:  # TCP health checks disconnect without a handshake
                self._log.error(None, "{name}: {error}", name=self._name, error=error)
        super().connectionLost(reason)
        if self._connecting is None:
            self._on_lost(self.transport)
        else:
            self._connecting.addCallback(lambda _: self._on_lost(self.transport))
