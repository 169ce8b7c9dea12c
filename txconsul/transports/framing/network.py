"""A network whose streams and packets share one TCP port."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from twisted.application.service import IService, Service
from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.error import CannotListenError, MessageLengthError
from twisted.internet.interfaces import IAddress, IListeningPort, IProtocol, IProtocolFactory
from twisted.internet.protocol import DatagramProtocol
from twisted.logger import Logger
from zope.interface import implementer

from txconsul.interfaces import INetwork, IQueuedDatagramTransport
from txconsul.language.endpoint_strings import escape_argument, parse_datagrams, parse_description
from txconsul.transports.context import TransportContext
from txconsul.transports.framing.incoming import AcceptedConnection, Acceptor
from txconsul.transports.framing.link import FramedLink
from txconsul.transports.framing.outgoing import FramedPacketSender
from txconsul.transports.framing.wire import PACKET_BYTES_MAX, STREAM, Address

#: A packet that is sent to a member within these seconds after one from it counts as the response.
_RESPONSE_SECONDS = 0.01

_log = Logger()


@implementer(INetwork)
class FramedNetwork(Service):
    """
    Adds datagrams to a network that has only connections. Both ends of a connection must use it.

    Datagrams travel over a bounded pool of connections, to the port that also accepts streams. A connection is closed
    if it does not soon say which of the two it carries. After that, a stream has no time limit.

    It encrypts nothing and authenticates nobody, so it does not provide C{ISecureNetwork}, even if the network below
    does. A sender states its own address, which is believed only on connections from C{context.allowed_networks}.
    """

    _link_type = FramedLink

    def __init__(self, below: INetwork, context: TransportContext, options: Mapping[str, str] = {}) -> None:
        """
        @param below: its C{datagrams} is not used. Its C{connect} is cancelled if it takes too long.
        @param options: C{max_connections}, as for the transport C{tls}; others are ignored.
        @raise ValueError: an option is invalid.
        """
        self.clock = below.clock
        self._below = below = context.wrap_network(below)
        self._link = self._link_type(below, context, options)
        self._ports: dict[Address, FramedPort] = {}

    def startService(self) -> Any:
        """Start the network below, if it is a service, and return its result."""
        super().startService()
        return IService(self._below).startService() if IService.providedBy(self._below) else None

    def stopService(self) -> Any:
        """Stop the network below, if it is a service, and return its result."""
        super().stopService()
        return IService(self._below).stopService() if IService.providedBy(self._below) else None

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        """See L{INetwork}: only C{tcp:}."""
        return Deferred.fromCoroutine(self._listen(description, factory))

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        """See L{INetwork}. They arrive at the TCP port with the same number."""
        return Deferred.fromCoroutine(self._listen_for_packets(description, receiver))

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """See L{INetwork}."""
        return self._link.dial(description, STREAM, factory)

    def resolve(self, name: str) -> Deferred[str]:
        """See L{INetwork}."""
        address: Deferred[str] = self._below.resolve(name)
        return address

    def resolve_all(self, name: str) -> Deferred[list[str]]:
        """See L{INetwork}."""
        addresses: Deferred[list[str]] = self._below.resolve_all(name)
        return addresses

    async def _listen(self, description: str, factory: IProtocolFactory) -> IListeningPort:
        kind, positional, named = parse_description(description)
        if kind != "tcp":
            raise ValueError(f"this transport cannot listen on {description}")
        address = (named.get("interface", ""), int(named.get("port") or positional[0]))
        port = await self._open_port(address)
        if port.acceptor.streams is not None:
            raise CannotListenError(*address, OSError("address already in use"))
        return _StreamPort(port, factory)

    async def _listen_for_packets(self, description: str, receiver: DatagramProtocol) -> IListeningPort:
        number, interface = parse_datagrams(description)
        port = await self._open_port((interface, number))
        if port.acceptor.deliver is not None:
            raise CannotListenError(interface, number, OSError("address already in use"))
        packets = await self._create_packet_port(port, receiver)
        packets.startListening()
        return packets

    def _accept(self, incoming: AcceptedConnection, first_byte: int) -> IProtocol:
        return incoming.expect_greeting()

    async def _create_packet_port(self, port: FramedPort, receiver: DatagramProtocol) -> PacketPort:
        return PacketPort(port, receiver)

    async def _open_port(self, address: Address) -> FramedPort:
        if address in self._ports:
            return self._ports[address]
        acceptor = Acceptor(self._link, self._accept)
        interface, number = address
        description = f"tcp:{number}:interface={escape_argument(interface)}"
        listening = await maybeDeferred(self._below.listen, description, acceptor)
        return FramedPort(self._ports, (interface, listening.getHost().port), listening, acceptor)


class FramedPort:
    """A TCP port, which is open while it is used for streams or for packets."""

    def __init__(
        self, ports: dict[Address, FramedPort], address: Address, listening: IListeningPort, acceptor: Acceptor
    ) -> None:
        """@param ports: the open ports, which include this one until it is closed."""
        self.address = address
        self.host = listening.getHost()
        self.acceptor = acceptor
        self._listening = listening
        self._ports = ports
        ports[address] = self

    def close_if_unused(self) -> Deferred[None]:
        acceptor = self.acceptor
        if acceptor.streams is not None or acceptor.deliver is not None or self._ports.get(self.address) is not self:
            return succeed(None)
        del self._ports[self.address]
        acceptor.close_unknown()
        return maybeDeferred(self._listening.stopListening)  # type: ignore[call-overload, no-any-return]


@implementer(IListeningPort)
class _StreamPort:
    def __init__(self, port: FramedPort, factory: IProtocolFactory) -> None:
        self._port = port
        self._factory = factory
        self.startListening()

    def startListening(self) -> None:
        self._port.acceptor.streams = self._factory
        self._factory.doStart()

    def stopListening(self) -> Deferred[None]:
        if self._port.acceptor.streams is self._factory:
            self._port.acceptor.streams = None
            self._factory.doStop()
        return self._port.close_if_unused()

    def getHost(self) -> IAddress:
        return self._port.host


@implementer(IListeningPort, IQueuedDatagramTransport)
class PacketPort:
    """The port for packets, which is also the transport of their receiver."""

    def __init__(self, port: FramedPort, receiver: DatagramProtocol) -> None:
        self._port = port
        self._link = link = port.acceptor.link
        self._receiver = receiver
        self._sender = FramedPacketSender(link, link.advertised or port.address, self._on_refused)
        self._remote: Address | None = None
        self._is_open = False
        # The last packet: its sender, how long it waited there, and when it arrived and was delivered here.
        self._last_sender: Address | None = None
        self._last_waited = self._last_arrived_at = self._last_delivered_at = 0.0

    def startListening(self) -> None:
        self._is_open = True
        self._port.acceptor.deliver = self.deliver
        self._receiver.makeConnection(self)  # type: ignore[arg-type]  # this has the part of IUDPTransport that is used

    def stopListening(self) -> Deferred[None]:
        if not self._is_open:
            return succeed(None)
        self._is_open = False
        self._sender.close()
        self._port.acceptor.close_packets()
        self._receiver.doStop()
        return self._port.close_if_unused()

    def getHost(self) -> IAddress:
        return self._port.host

    def connect(self, host: str, port: int) -> None:
        """Send to and receive from this address only."""
        self._remote = (host, port)

    def write(self, data: bytes, address: Address | None = None) -> None:
        """Send a packet, which may get lost. @raise MessageLengthError: it would be too long for UDP."""
        address = address or self._remote
        if len(data) > PACKET_BYTES_MAX:
            raise MessageLengthError("message too long")
        if self._is_open and address is not None:
            self._send(data, address)

    def _send(self, data: bytes, address: Address) -> None:
        since = self._link.clock.seconds()
        if address == self._last_sender and since - self._last_delivered_at < _RESPONSE_SECONDS:
            # The request may have waited here for its handshake, which only the response can tell its sender.
            since -= self._last_delivered_at - self._last_arrived_at
        self._sender.send(data, address, since)

    def queueing_delay(self, address: Address) -> float:
        """See L{IQueuedDatagramTransport}."""
        destination = self._sender.destinations.get(address)
        outgoing = 0.0 if destination is None else destination.waited
        return outgoing + self._last_waited + self._last_delivered_at - self._last_arrived_at

    def deliver(self, data: bytes, sender: Address, waited: float, arrived_at: float) -> None:
        """Pass a packet to the receiver."""
        if not self._is_open or self._remote not in (None, sender):
            return
        self._last_sender, self._last_waited, self._last_arrived_at = sender, waited, arrived_at
        self._last_delivered_at = self._link.clock.seconds()
        try:
            self._receiver.datagramReceived(data, sender)
        except Exception:
            _log.failure("unhandled error while receiving a packet")

    def _on_refused(self, address: Address) -> None:
        if address == self._remote:
            self._receiver.connectionRefused()
