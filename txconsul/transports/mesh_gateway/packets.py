"""
Gossip packets between datacenters. A connection carries them in one direction, each after its length.

Source: docs/internals/wire/rpc.md, section 11.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from struct import Struct

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IProtocol, IPushProducer, IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import error_text
from txconsul.net.dialing import factory_for
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.scheduling.alarm import Alarm
from txconsul.transports.context import ServerName
from txconsul.transports.mesh_gateway.dialing import GatewayDialer

#: The names of gossip's two protocols, for ALPN.
PACKETS, STREAM = b"consul/wan-gossip/packet", b"consul/wan-gossip/stream"
LENGTH = Struct("!I")
#: As for UDP. Gossip's packets have at most 1,400 bytes.
PACKET_BYTES_MAX = 65507
#: Seconds without a packet after which a sender closes its connection, and a receiver. Consul has 120 for both, and a
#: packet is lost if the receiver closes first.
SENDER_IDLE_SECONDS, RECEIVER_IDLE_SECONDS = 100.0, 150.0
#: The packets that wait for a connection; the oldest are dropped. So are those that have waited for these seconds.
WAITING_MAX, WAITING_SECONDS = 64, 6.0
#: The most connections of a sender. The least recently used is closed for a new one.
CONNECTIONS_MAX = 512


class PacketSender:
    """
    Has one connection to each server that it has recently sent packets to.

    @ivar connections: the least recently used first.
    """

    def __init__(self, dialer: GatewayDialer) -> None:
        self.dialer = dialer
        self.connections: dict[ServerName, _SendingProtocol] = {}

    def send(self, server: ServerName, data: bytes) -> None:
        """Send a packet now, or when there is a connection, or drop it."""
        connection = self.connections.pop(server, None)
        if connection is not None:
            self.connections[server] = connection
            connection.send(data)
            return
        if len(self.connections) >= CONNECTIONS_MAX:
            next(iter(self.connections.values())).close()
        connection = self.connections[server] = _SendingProtocol(self, server)
        connection.send(data)
        connection.connect()

    def renew(self, server: ServerName) -> None:
        """Send the next packet for a server on a new connection."""
        connection = self.connections.get(server)
        if connection is not None and connection.connected:
            connection.close()

    def close(self) -> None:
        """Close all connections."""
        for connection in list(self.connections.values()):
            connection.close()


@implementer(IPushProducer)
class _SendingProtocol(Protocol):
    transport: IStreamTransport

    def __init__(self, sender: PacketSender, server: ServerName) -> None:
        self._sender = sender
        self._server = server
        self._clock: IReactorTime = sender.dialer.below.clock
        self._waiting: deque[tuple[float, bytes]] = deque(maxlen=WAITING_MAX)
        self._dialing: Deferred[IProtocol] | None = None
        self._idle = Alarm(self._clock, self.close)

    def connect(self) -> None:
        self._dialing = dialing = self._sender.dialer.dial(self._server, PACKETS, factory_for(lambda: self))
        dialing.addErrback(self._on_dial_failed)

    def _on_dial_failed(self, reason: Failure) -> None:
        self._dialing = None
        self._leave_sender()
        if not reason.check(CancelledError):
            self._sender.dialer.log.warn(self._server, "WAN gossip is lost: {error}", error=error_text(reason))

    def connectionMade(self) -> None:
        self._dialing = None
        self.transport.registerProducer(self, True)
        self._idle.start(SENDER_IDLE_SECONDS)
        oldest = self._clock.seconds() - WAITING_SECONDS
        while self._waiting:
            since, data = self._waiting.popleft()
            if since > oldest:
                self.send(data)

    def send(self, data: bytes) -> None:
        if self.connected:
            self._idle.start(SENDER_IDLE_SECONDS)
            self.transport.write(LENGTH.pack(len(data)) + data)
        else:
            self._waiting.append((self._clock.seconds(), data))

    def close(self) -> None:
        """Close the connection at once: a gateway that is gone would not take part."""
        self._leave_sender()
        if self.connected:
            self.transport.abortConnection()
        elif self._dialing is not None:
            self._dialing.cancel()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._leave_sender()

    def _leave_sender(self) -> None:
        self._idle.close()
        self._waiting.clear()
        if self._sender.connections.get(self._server) is self:
            del self._sender.connections[self._server]

    def pauseProducing(self) -> None:
        """The other side does not read."""
        self.close()

    def resumeProducing(self) -> None:
        """It is never paused."""

    def stopProducing(self) -> None:
        """L{connectionLost} follows."""


class PacketReceiver(Protocol):
    """Receives the packets of one connection."""

    transport: IStreamTransport

    def __init__(
        self, clock: IReactorTime, deliver: Callable[[bytes], object], refused: Callable[[str], object]
    ) -> None:
        """@param refused: gets the reason if the connection is closed for what it has sent."""
        self._deliver = deliver
        self._refused = refused
        self._data = bytearray()
        self._idle = Alarm(clock, lambda: self.transport.abortConnection())

    def connectionMade(self) -> None:
        self._idle.start(RECEIVER_IDLE_SECONDS)

    def dataReceived(self, data: bytes) -> None:
        buffer = self._data
        buffer += data
        while len(buffer) >= LENGTH.size:
            (size,) = LENGTH.unpack_from(buffer)
            if not 0 < size <= PACKET_BYTES_MAX:
                self._refused(f"a gossip packet has {size} bytes, not 1 to {PACKET_BYTES_MAX}")
                self.transport.abortConnection()
                return
            end = LENGTH.size + size
            if len(buffer) < end:
                return
            packet = bytes(buffer[LENGTH.size : end])
            del buffer[:end]
            self._idle.start(RECEIVER_IDLE_SECONDS)
            self._deliver(packet)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._idle.close()
