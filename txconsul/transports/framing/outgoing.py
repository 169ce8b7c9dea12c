"""
Send packets: one connection for each destination, in a bounded pool.

A connection carries packets only from the side that opened it. The other side cannot verify the address that its peer
claims, so it must not send packets for that address there.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from twisted.internet import error
from twisted.internet.defer import Deferred, TimeoutError
from twisted.internet.interfaces import IDelayedCall, IProtocol
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.net.dialing import DialTarget, factory_for
from txconsul.system.reactor_types import IStreamTransport
from txconsul.transports.framing.link import FramedLink, HandshakeRefused
from txconsul.transports.framing.wire import PACKETS, Address, encode_packet, encode_sender

#: Unconfirmed packets for one destination, and their bytes. Further ones are dropped.
UNCONFIRMED_MAX, UNCONFIRMED_BYTES_MAX = 512, 1 << 17
#: Seconds without packets after which a connection is closed. In a pool of 100, a member is probed more often.
IDLE_SECONDS = 240.0
#: Seconds before the next attempt if a new connection was closed, as a member does that has too many handshakes.
RETRY_SECONDS = 0.5


class FramedPacketSender:
    """@ivar destinations: by address, the least recently used first."""

    def __init__(self, link: FramedLink, own_address: Address, on_refused: Callable[[Address], object]) -> None:
        """@param on_refused: called if nothing listens at an address."""
        self.link = link
        self.greeting = PACKETS + encode_sender(own_address)
        self.on_refused = on_refused
        self.destinations: dict[Address, PacketQueue] = {}

    def send(self, data: bytes, address: Address, since: float) -> None:
        """@param since: from when the packet counts as waiting."""
        destination = self.destinations.pop(address, None)
        if destination is None:
            if len(self.destinations) >= self.link.outgoing_max:
                self.link.evictions.add()
                next(iter(self.destinations.values())).close()
            destination = PacketQueue(self, address)
            self.link.outgoing.value += 1
        self.destinations[address] = destination
        destination.send(data, since)

    def close(self) -> None:
        """Close all connections."""
        for destination in list(self.destinations.values()):
            destination.close()


class PacketQueue:
    """
    The packets for one address, until they are confirmed or stale. If a connection is lost, the next one repeats them.

    @ivar waited: the seconds that the last packet waited before it was sent.
    """

    def __init__(self, sender: FramedPacketSender, address: Address) -> None:
        self.waited = 0.0
        self._sender = sender
        self._link = sender.link
        self._address = address
        self._packets: deque[tuple[float, bytes]] = deque()
        self._bytes = 0
        self._protocol: _SendingProtocol | None = None
        self._dialing: Deferred[IProtocol] | None = None
        self._connection: IStreamTransport | None = None
        self._has_confirmed = False
        self._timer: IDelayedCall | None = None

    def send(self, data: bytes, since: float) -> None:
        """Send a packet now or when there is a connection, or drop it."""
        if self._connection is None:
            self._drop_stale()
        if len(self._packets) >= UNCONFIRMED_MAX or self._bytes + len(data) > UNCONFIRMED_BYTES_MAX:
            self._link.drops.add()
            return
        self._packets.append((since, data))
        self._bytes += len(data)
        if self._connection is not None:
            if len(self._packets) == 1:
                self._watch()
            self._connection.write(self._encode(since, data))
        elif self._protocol is None and self._timer is None:
            self._connect()

    def close(self) -> None:
        """Drop the packets, and leave the pool."""
        del self._sender.destinations[self._address]
        self._link.outgoing.value -= 1
        self._disconnect()
        while self._packets:
            self._remove_oldest()
            self._link.drops.add()

    def on_connected(self, connection: IStreamTransport) -> None:
        """The handshake is done."""
        self._connection, self._dialing = connection, None
        self._drop_stale()
        self._watch()
        connection.writeSequence([self._encode(since, data) for since, data in self._packets])

    def on_confirmed(self, count: int) -> None:
        """The other side has received some packets."""
        self._has_confirmed = True
        for _ in range(min(count, len(self._packets))):
            self._remove_oldest()
        self._watch()

    def on_lost(self, reason: Failure) -> None:
        """Reconnect if the connection was closed. After any other error, drop the packets and report the cause."""
        if reason.check(error.ConnectionClosed):
            self._reconnect()
            return
        self.close()
        if reason.check(HandshakeRefused):
            self._link.report_refusal(self._address[0], reason.getErrorMessage())
        elif reason.check(error.ConnectionRefusedError):
            self._sender.on_refused(self._address)
        elif not reason.check(TimeoutError, error.TimeoutError):  # gossip itself reports members that are down
            host, problem = self._address[0], reason.getErrorMessage()
            self._link.log.warn((host, problem), "gossip cannot connect to {host}: {error}", host=host, error=problem)

    def _connect(self) -> None:
        self._timer = None
        self._drop_stale()
        if not self._packets:
            self.close()
            return
        self._has_confirmed = False
        protocol = self._protocol = _SendingProtocol(self)
        dialing = self._dialing = self._link.dial(
            DialTarget(*self._address).description(), self._sender.greeting, factory_for(lambda: protocol)
        )
        dialing.addErrback(protocol.connectionLost)

    def _reconnect(self) -> None:
        self._disconnect()
        if self._has_confirmed:
            self._connect()
        else:
            self._set_timer(RETRY_SECONDS, self._connect)

    def _disconnect(self) -> None:
        protocol, dialing, connection, timer = self._protocol, self._dialing, self._connection, self._timer
        self._protocol = self._dialing = self._connection = self._timer = None
        if protocol is not None:
            protocol.destination = None
        if dialing is not None:
            dialing.cancel()
        if connection is not None:
            connection.abortConnection()
        if timer is not None and timer.active():
            timer.cancel()

    def _watch(self) -> None:
        """Replace the connection if it confirms nothing, and close it if it is not used."""
        if self._packets:
            self._set_timer(self._link.packet_seconds, self._reconnect)
        else:
            self._set_timer(IDLE_SECONDS, self.close)

    def _set_timer(self, seconds: float, action: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._link.clock.callLater(seconds, action)

    def _encode(self, since: float, data: bytes) -> bytes:
        self.waited = self._link.clock.seconds() - since
        return encode_packet(data, self.waited)

    def _drop_stale(self) -> None:
        oldest = self._link.clock.seconds() - self._link.packet_seconds
        while self._packets and self._packets[0][0] <= oldest:
            self._remove_oldest()
            self._link.drops.add()

    def _remove_oldest(self) -> None:
        self._bytes -= len(self._packets.popleft()[1])


class _SendingProtocol(Protocol):
    """One connection of a destination. @ivar destination: None once that has given up this connection."""

    transport: IStreamTransport

    def __init__(self, destination: PacketQueue) -> None:
        self.destination: PacketQueue | None = destination

    def connectionMade(self) -> None:
        if self.destination is None:
            self.transport.abortConnection()
        else:
            self.destination.on_connected(self.transport)

    def dataReceived(self, data: bytes) -> None:
        if self.destination is not None:
            self.destination.on_confirmed(len(data))

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self.destination is not None:
            self.destination.on_lost(reason)
