"""The connections that a proxy accepts, each of which it joins with an outgoing one."""

from __future__ import annotations

from collections.abc import Callable, Coroutine

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IHandshakeListener
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.cli.proxy.metrics import Traffic
from txconsul.errors import TxconsulError, error_text
from txconsul.net.relay import RelayProtocol
from txconsul.net.tls.errors import tls_error
from txconsul.system.throttled_log import ThrottledLog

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
        if self._connecting is not None and not self.early_data:  # TLS may deliver data despite the pause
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
