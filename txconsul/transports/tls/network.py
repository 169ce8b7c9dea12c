"""A network for gossip whose streams and packets share one TCP port, with mutual TLS."""

from __future__ import annotations

from collections.abc import Mapping

from twisted.internet.defer import Deferred, succeed
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IListeningPort, IProtocol, IProtocolFactory
from twisted.internet.protocol import DatagramProtocol
from twisted.logger import Logger
from zope.interface import alsoProvides

from txconsul.interfaces import INetwork, ISecureNetwork
from txconsul.language.endpoint_strings import escape_argument
from txconsul.transports.context import TransportContext
from txconsul.transports.framing.incoming import AcceptedConnection
from txconsul.transports.framing.network import FramedNetwork, FramedPort, PacketPort
from txconsul.transports.framing.wire import Address
from txconsul.transports.tls.link import TLSLink

OPTIONS = ("accept_plaintext", "send_plaintext", "max_connections")

_log = Logger()


class GossipOverTLS(FramedNetwork):
    """Opens and accepts only TCP connections of the network below, unless it accepts plaintext."""

    _link_type = TLSLink
    _link: TLSLink

    def __init__(self, below: INetwork, context: TransportContext, options: Mapping[str, str]) -> None:
        """
        @param options: see L{OPTIONS}; others are ignored.
        @raise ValueError: an option is invalid, or a certificate is missing.
        """
        super().__init__(below, context, options)
        if not self._link.accepts_plaintext:
            alsoProvides(self, ISecureNetwork)

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """See L{INetwork}. The protocol is connected after the handshake."""
        if self._link.sends_plaintext:
            connected: Deferred[IProtocol] = self._below.connect(description, factory)
            return connected
        return super().connect(description, factory)

    def _accept(self, incoming: AcceptedConnection, first_byte: int) -> IProtocol:
        return self._link.accept(incoming, first_byte)

    async def _create_packet_port(self, port: FramedPort, receiver: DatagramProtocol) -> PacketPort:
        if not self._link.accepts_plaintext:
            return PacketPort(port, receiver)
        packets = _PortWithUDP(port, receiver)
        try:
            await packets.listen_on_udp()
        except CannotListenError:
            await port.close_if_unused()
            raise
        return packets


class _PortWithUDP(PacketPort):
    """The port for packets while a cluster changes its transport."""

    _link: TLSLink
    _udp: IListeningPort | None = None

    async def listen_on_udp(self) -> None:
        """Also receive packets without TLS."""
        interface, number = self._port.address
        self._plain = _PlainPackets(self)
        self._udp = await self._link.below.datagrams(
            f"udp:{number}:interface={escape_argument(interface)}", self._plain
        )
        _log.warn(
            "Gossip ({link}) is {how} without TLS: remove {option} when all agents have changed their transport",
            link=self._link.name,
            how="sent and accepted" if self._link.sends_plaintext else "also accepted",
            option="send_plaintext" if self._link.sends_plaintext else "accept_plaintext",
        )

    def stopListening(self) -> Deferred[None]:
        udp, self._udp = self._udp, None
        stopped = (udp and udp.stopListening()) or succeed(None)
        return super().stopListening().addCallback(lambda _: stopped)

    def deliver_plain(self, data: bytes, sender: Address) -> None:
        """Pass a UDP datagram to the receiver."""
        self.deliver(data, sender, 0.0, self._link.clock.seconds())

    def _send(self, data: bytes, address: Address) -> None:
        if not self._link.sends_plaintext:
            super()._send(data, address)
        elif self._plain.transport is not None:
            self._plain.transport.write(data, address)


class _PlainPackets(DatagramProtocol):
    """The protocol of the UDP port."""

    noisy = False

    def __init__(self, port: _PortWithUDP) -> None:
        self._port = port

    def datagramReceived(self, datagram: bytes, addr: Address) -> None:
        self._port.deliver_plain(datagram, addr[:2])
