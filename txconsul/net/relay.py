"""
Copies bytes between two connections, for the built-in proxy and for calls to a datacenter that only dials out.

Each connection is read only as fast as the other is written. When one ends in any way, also by a half-close of TCP, the
other sends what it still holds and closes. This needs only what L{INetwork<txconsul.interfaces.INetwork>} promises of
a transport.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IPushProducer
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.metrics.instruments import Counter
from txconsul.net.poller import BulkPoller
from txconsul.system.reactor_types import IStreamTransport


@implementer(IPushProducer)
class RelayProtocol(Protocol):
    """
    One of two joined connections, and the producer of the other. Before L{join}, its first data pauses it.

    @ivar counter: counts the bytes that it has received and passed on.
    @ivar early_data: what it has received before L{join}.
    @ivar bulk_poller: serves the other connection from L{join} on; None leaves it where it is.
    """

    transport: IStreamTransport
    counter: Counter | None = None
    bulk_poller: BulkPoller | None = None

    def __init__(self) -> None:
        self.early_data = b""
        self._other: RelayProtocol | None = None
        self._is_joined = False
        self._lost = False

    def join(self, other: RelayProtocol) -> None:
        """Forward the received and future bytes of each connection to the other. Either may be paused or lost."""
        pairs = (self, other), (other, self)
        for side, opposite in pairs:
            side._other = opposite
            side._is_joined = True
            data, side.early_data = side.early_data, b""
            if data:
                side.dataReceived(data)
        for side, opposite in pairs:  # only now: a transport that is closing stops its producer at once
            if not side._lost:
                side.transport.resumeProducing()
                side.transport.registerProducer(opposite, True)
        for side in (self, other):
            if side._lost:
                side._close_other()

    def dataReceived(self, data: bytes) -> None:
        if not self._is_joined:
            self._on_early_data(data)
        elif (other := self._other) is not None and not other._lost:
            if self.counter is not None:
                self.counter.count += len(data)
            other.transport.write(data)
        elif (close := getattr(self.transport, "close_if_delivered", None)) is not None:
            close()  # TLS waits for the peer's close, but a peer that still sends must learn that its data is lost

    def _on_early_data(self, data: bytes) -> None:
        self.early_data += data
        self.transport.pauseProducing()

    def pauseProducing(self) -> None:
        self.transport.pauseProducing()

    def resumeProducing(self) -> None:
        self.transport.resumeProducing()

    def stopProducing(self) -> None:
        """Close this connection, since the other takes no more. A plugin's transport need not have this method."""
        self.transport.loseConnection()

    def abortConnection(self) -> None:
        """Close the connection at once."""
        self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """See L{Protocol}. The other connection still sends its pending bytes."""
        self._lost = True
        self._close_other()

    def _close_other(self) -> None:
        other, self._other = self._other, None
        if other is not None and not other._lost:
            other._other = None
            other.transport.unregisterProducer()
            other.transport.resumeProducing()  # input that stays unread would turn the close into a reset
            other.transport.loseConnection()


class Relay:
    """
    Two protocols that are joined as soon as both have a connection.

    @ivar near: for the connection from the caller.
    @ivar far: for the connection towards the target.
    @ivar on_connected: called once, when both have a connection.
    """

    def __init__(self, bulk_poller: BulkPoller, on_end: Callable[[Relay], object]) -> None:
        """
        Create both ends, without connections.

        @param on_end: called once, when each end has lost its connection or will get none.
        """
        self.near = RelayEnd(self, bulk_poller)
        self.far = RelayEnd(self, bulk_poller)
        self.on_connected: Callable[[Relay], object] = lambda relay: None
        self._on_end = on_end

    def abort(self) -> None:
        """Abort both connections, also one that is made later. Call this if an end will get no connection."""
        for end in (self.near, self.far):
            end.close_at_once()

    @property
    def is_connected(self) -> bool:
        """Whether both ends have got a connection. It may be lost since."""
        return bool(self.near.connected and self.far.connected)

    def proceed(self) -> None:
        """Join the ends. A subclass may wait: until it joins them, each early data and each loss calls this again."""
        self.near.join(self.far)

    def on_closed(self) -> None:
        """For L{RelayEnd}: one is over."""
        if self.near.relay is None and self.far.relay is None:
            self._on_end(self)


class RelayEnd(RelayProtocol):
    """One protocol of a L{Relay}. @ivar relay: None once its connection is lost, or none is expected."""

    def __init__(self, relay: Relay, bulk_poller: BulkPoller) -> None:
        super().__init__()
        self.relay: Relay | None = relay
        self.bulk_poller = bulk_poller

    def connectionMade(self) -> None:
        if self.relay is None:
            self.transport.abortConnection()
        elif (relay := self.relay).is_connected:
            relay.on_connected(relay)
            relay.proceed()

    def _on_early_data(self, data: bytes) -> None:
        super()._on_early_data(data)
        if self.relay is not None and self.relay.is_connected:
            self.relay.proceed()

    def discard(self) -> None:
        """Abort the relay, because this end will get no connection."""
        if self.relay is not None:
            self.relay.abort()

    def close_at_once(self) -> None:
        """For L{Relay}: abort the connection, or expect none."""
        if not self.connected:
            self._leave()
        elif not self._lost:
            self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        super().connectionLost(reason)
        relay = self.relay
        self._leave()
        if relay is not None and relay.is_connected and not self._is_joined:
            relay.proceed()

    def _leave(self) -> None:
        relay, self.relay = self.relay, None
        if relay is not None:
            relay.on_closed()
