"""A network for gossip whose streams and packets share one TCP port, with mutual TLS."""

from __future__ import annotations

from collections.abc import Mapping

from twisted.internet.defer import Deferred, succeed
from twisted.internet.error import CannotListenError, MessageLengthError, NoProtocol
from twisted.internet.interfaces import IAddress, IListeningPort, IProtocol, IProtocolFactory
from twisted.internet.protocol import DatagramProtocol, Protocol
from twisted.logger import Logger
from zope.interface import alsoProvides, implementer

from txconsul.interfaces import INetwork, IQueuedDatagramTransport, ISecureNetwork
from txconsul.language.endpoint_strings import escape_argument, parse_datagrams, parse_description
from txconsul.transports.context import TransportContext
from txconsul.transports.tls.connection import GossipConnection
from txconsul.transports.tls.incoming import Acceptor
from txconsul.transports.tls.link import TLSLink
from txconsul.transports.tls.outgoing import TLSPacketSender
from txconsul.transports.tls.wire import PACKET_BYTES_MAX, STREAM, Address

OPTIONS = ("accept_plaintext", "send_plaintext", "max_connections")
#: A packet that is sent to a member within these seconds after one from it counts as the response.
_RESPONSE_SECONDS = 0.01

_log = Logger()


@implementer(INetwork)
class GossipOverTLS:
    """Opens and accepts only TCP connections of the network below, unless it accepts plaintext."""

    def __init__(self, below: INetwork, context: TransportContext, options: Mapping[str, str]) -> None:
        """
        @param options: see L{OPTIONS}; others are ignored.
        @raise ValueError: an option is invalid, or a certificate is missing.
        """
        self.clock = below.clock
        self._below = below
        self._link = TLSLink(below, context, options)
        self._ports: dict[Address, _SharedPort] = {}
        if not self._link.accepts_plaintext:
            alsoProvides(self, ISecureNetwork)

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        """See L{INetwork}: only C{tcp:}."""
        return Deferred.fromCoroutine(self._listen(description, factory))

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        """See L{INetwork}. They arrive at the TCP port with the same number."""
        return Deferred.fromCoroutine(self._listen_for_packets(description, receiver))

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """See L{INetwork}. The protocol is connected after the handshake."""
        if self._link.sends_plaintext:
            connected: Deferred[IProtocol] = self._below.connect(description, factory)
            return connected
        starter = _StreamStarter(factory)
        return self._link.dial(description, STREAM, starter).addCallback(lambda _: starter.started())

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
            raise ValueError(f"gossip over TLS cannot listen on {description}")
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
        packets = _PacketPort(port, receiver)
        if self._link.accepts_plaintext:
            try:
                await packets.listen_on_udp()
            except CannotListenError:
                await port.close_if_unused()
                raise
        packets.startListening()
        return packets

    async def _open_port(self, address: Address) -> _SharedPort:
        if address in self._ports:
            return self._ports[address]
        acceptor = Acceptor(self._link)
        interface, number = address
        listening = await self._below.listen(f"tcp:{number}:interface={escape_argument(interface)}", acceptor)
        return _SharedPort(self._ports, (interface, listening.getHost().port), listening, acceptor)


class _StreamStarter(Protocol):
    """Hands a new connection over to the protocol of a factory."""

    transport: GossipConnection

    def __init__(self, factory: IProtocolFactory) -> None:
        self._factory = factory
        self._protocol: IProtocol | None = None

    def connectionMade(self) -> None:
        self._protocol = self._factory.buildProtocol(self.transport.getPeer())
        if self._protocol is None:
            self.transport.abortConnection()
        else:
            self.transport.attach(self._protocol)

    def started(self) -> IProtocol:
        """Return the protocol. @raise NoProtocol: the factory made none."""
        if self._protocol is None:
            raise NoProtocol()
        return self._protocol


class _SharedPort:
    """A TCP port, which is open while it is used for streams or for packets."""

    def __init__(
        self, ports: dict[Address, _SharedPort], address: Address, listening: IListeningPort, acceptor: Acceptor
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
        return self._listening.stopListening() or succeed(None)


@implementer(IListeningPort)
class _StreamPort:
    def __init__(self, port: _SharedPort, factory: IProtocolFactory) -> None:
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
class _PacketPort:
    """The port for packets, which is also the transport of their receiver."""

    def __init__(self, port: _SharedPort, receiver: DatagramProtocol) -> None:
        self._port = port
        self._link = link = port.acceptor.link
        self._receiver = receiver
        self._sender = TLSPacketSender(link, link.advertised or port.address, self._on_refused)
        self._plain = _PlainPackets(self)
        self._udp: IListeningPort | None = None
        self._remote: Address | None = None
        self._is_open = False
        # The last packet: its sender, how long it waited there, and when it arrived and was delivered here.
        self._last_sender: Address | None = None
        self._last_waited = self._last_arrived_at = self._last_delivered_at = 0.0

    async def listen_on_udp(self) -> None:
        """Also receive packets without TLS."""
        interface, number = self._port.address
        self._udp = await self._link.below.datagrams(
            f"udp:{number}:interface={escape_argument(interface)}", self._plain
        )
        _log.warn(
            "Gossip ({link}) is {how} without TLS: remove {option} when all agents have changed their transport",
            link=self._link.name,
            how="sent and accepted" if self._link.sends_plaintext else "also accepted",
            option="send_plaintext" if self._link.sends_plaintext else "accept_plaintext",
        )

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
        stopped = (self._udp and self._udp.stopListening()) or succeed(None)
        return stopped.addCallback(lambda _: self._port.close_if_unused())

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
        if not self._is_open or address is None:
            return
        if self._link.sends_plaintext:
            if self._plain.transport is not None:
                self._plain.transport.write(data, address)
            return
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
        with _log.failuresHandled("unhandled error while receiving a packet"):
            self._receiver.datagramReceived(data, sender)

    def deliver_plain(self, data: bytes, sender: Address) -> None:
        """Pass a UDP datagram to the receiver."""
        self.deliver(data, sender, 0.0, self._link.clock.seconds())

    def _on_refused(self, address: Address) -> None:
        if address == self._remote:
            self._receiver.connectionRefused()


class _PlainPackets(DatagramProtocol):
    """The UDP port, while a cluster changes its transport."""

    noisy = False

    def __init__(self, port: _PacketPort) -> None:
        self._port = port

    def datagramReceived(self, datagram: bytes, addr: Address) -> None:
        self._port.deliver_plain(datagram, addr[:2])
