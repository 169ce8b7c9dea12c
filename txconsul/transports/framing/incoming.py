"""Accept the connections of a gossip port, and find out what each carries: a stream or packets."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IAddress, IProtocol, IProtocolFactory, IPushProducer
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.dual_stack import strip_ipv4_mapping
from txconsul.net.protocol_switch import ProtocolSwitch
from txconsul.net.remote_address import host_of
from txconsul.system.reactor_types import IStreamTransport
from txconsul.transports.framing import wire
from txconsul.transports.framing.link import FramedLink

#: Seconds after which an unfinished handshake must make room for a new one, if there are too many.
SLOW_HANDSHAKE_SECONDS = 1.0

#: Gets a packet, its sender, the seconds that it waited there, and the time of its arrival.
Deliver = Callable[[bytes, wire.Address, float, float], object]


class Acceptor(Factory):
    """
    The factory of a port.

    @ivar accept: returns the protocol for a connection and its first byte.
    @ivar streams: makes the protocols of streams; None to refuse them.
    @ivar deliver: None to refuse packets.
    @ivar unknown: the connections that have not yet said what they carry, the oldest first.
    @ivar receiving: the connections that carry packets, the least recently used first.
    """

    noisy = False

    def __init__(self, link: FramedLink, accept: Callable[[AcceptedConnection, int], IProtocol]) -> None:
        self.link = link
        self.accept = accept
        self.streams: IProtocolFactory | None = None
        self.deliver: Deliver | None = None
        self.unknown: dict[AcceptedConnection, None] = {}
        self.receiving: dict[_ReceivingProtocol, None] = {}

    def buildProtocol(self, addr: IAddress | None) -> Protocol | None:
        if addr is None:
            return None
        if len(self.unknown) >= self.link.incoming_max:
            self.link.evictions.add()
            oldest = next(iter(self.unknown))
            if not oldest.is_slow:
                return None
            oldest.abort()
        return AcceptedConnection(self, addr)

    def close_packets(self) -> None:
        """Receive no more packets."""
        self.deliver = None
        for protocol in list(self.receiving):
            protocol.abort()

    def close_unknown(self) -> None:
        """Close the connections that belong to no protocol yet."""
        for incoming in list(self.unknown):
            incoming.abort()


class AcceptedConnection(Protocol):
    """A connection of the port. It has a time limit until it has said what it carries."""

    transport: IStreamTransport

    def __init__(self, acceptor: Acceptor, peer: IAddress) -> None:
        self._acceptor = acceptor
        self._link = acceptor.link
        self._peer = peer
        self.host = strip_ipv4_mapping(host_of(peer)).partition("%")[0]
        self._protocol: IProtocol | None = None

    def connectionMade(self) -> None:
        self._acceptor.unknown[self] = None
        self._accepted_at = self._link.clock.seconds()
        self._timeout = self._link.clock.callLater(self._link.connect_seconds, self.abort)

    @property
    def is_slow(self) -> bool:
        """Whether it has sent nothing, or takes long."""
        return self._protocol is None or self._link.clock.seconds() - self._accepted_at >= SLOW_HANDSHAKE_SECONDS

    def dataReceived(self, data: bytes) -> None:
        if not data:
            return
        if self._protocol is None:
            self._protocol = self._acceptor.accept(self, data[0])
            self._protocol.makeConnection(self.transport)
        self._protocol.dataReceived(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._end_unknown()
        protocol, self._protocol = self._protocol, None
        if protocol is not None:
            protocol.connectionLost(reason)

    def abort(self) -> None:
        """Close the connection at once."""
        self._end_unknown()
        self.transport.abortConnection()

    def _end_unknown(self) -> None:
        self._acceptor.unknown.pop(self, None)
        if self._timeout.active():
            self._timeout.cancel()

    def expect_greeting(self) -> IProtocol:
        """Return a protocol that reads what the connection carries."""
        return _Greeting(self)

    def choose_by_greeting(self, data: bytes) -> tuple[IProtocol, bytes] | None:
        """Return the protocol for a greeting, and the bytes for it; None if more are needed."""
        kind, rest = data[: len(wire.STREAM)], data[len(wire.STREAM) :]
        if len(kind) < len(wire.STREAM) or (kind == wire.PACKETS and len(rest) < wire.SENDER.size):
            return None
        if kind == wire.STREAM:
            return self.create_stream(), rest
        if kind != wire.PACKETS:
            self._link.report_refusal(self.host, "incompatible transports: it sends an unknown format")
            return self.refuse(), b""
        if self._acceptor.deliver is None:
            return self.refuse(), b""
        self._end_unknown()
        host, port = wire.decode_sender(rest[: wire.SENDER.size])
        # A connection from outside the allowed networks must not pass for one from inside.
        sender = (host if host and self._link.allows(self.host) else self.host, port)
        return _ReceivingProtocol(self._acceptor, sender), rest[wire.SENDER.size :]

    def create_stream(self) -> IProtocol:
        """Return the protocol for a stream."""
        self._end_unknown()
        streams = self._acceptor.streams
        protocol = None if streams is None else streams.buildProtocol(self._peer)
        return self.refuse() if protocol is None else protocol

    def refuse(self) -> IProtocol:
        """Close the connection, and return a protocol that ignores its data."""
        self.abort()
        return Protocol()


class _Greeting(ProtocolSwitch):
    """Reads the greeting, and hands the connection over."""

    def __init__(self, incoming: AcceptedConnection) -> None:
        self._incoming = incoming
        self._data = b""

    def dataReceived(self, data: bytes) -> None:
        self._data += data
        choice = self._incoming.choose_by_greeting(self._data)
        if choice is not None:
            self._data = b""
            self.hand_over(*choice)


@implementer(IPushProducer)
class _ReceivingProtocol(Protocol):
    """Receives the packets of one sender, and confirms them."""

    transport: IStreamTransport

    def __init__(self, acceptor: Acceptor, sender: wire.Address) -> None:
        self._acceptor = acceptor
        self._sender = sender
        self._data = bytearray()

    def connectionMade(self) -> None:
        receiving, link = self._acceptor.receiving, self._acceptor.link
        if len(receiving) >= link.incoming_max:
            link.evictions.add()
            next(iter(receiving)).abort()
        receiving[self] = None
        link.incoming.value += 1
        self.transport.registerProducer(self, True)

    def dataReceived(self, data: bytes) -> None:
        acceptor, buffer, delivered_count = self._acceptor, self._data, 0
        if self not in acceptor.receiving:
            return
        acceptor.receiving[self] = acceptor.receiving.pop(self)
        buffer += data
        while len(buffer) >= wire.PACKET_HEADER.size and acceptor.deliver is not None:
            size, microseconds = wire.PACKET_HEADER.unpack_from(buffer)
            end = wire.PACKET_HEADER.size + size
            if len(buffer) < end:
                break
            packet = bytes(buffer[wire.PACKET_HEADER.size : end])
            del buffer[:end]
            delivered_count += 1
            acceptor.deliver(packet, self._sender, microseconds / 1e6, acceptor.link.arrival_time(self.transport))
        self.transport.write(wire.CONFIRMATION * delivered_count)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._leave_pool()

    def abort(self) -> None:
        """Close the connection at once. The sender repeats what is not confirmed."""
        self._leave_pool()
        self.transport.abortConnection()

    def _leave_pool(self) -> None:
        if self in self._acceptor.receiving:
            del self._acceptor.receiving[self]
            self._acceptor.link.incoming.value -= 1

    def pauseProducing(self) -> None:
        """The sender does not read the confirmations."""
        self.abort()

    def resumeProducing(self) -> None:
        """It is never paused."""

    def stopProducing(self) -> None:
        """L{connectionLost} follows."""
