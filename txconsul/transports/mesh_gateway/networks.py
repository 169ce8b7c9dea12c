"""
The two networks of the link C{wan}. They find the servers of other datacenters by name, and never use their addresses:
two datacenters may have the same ones.

What comes from other datacenters arrives at the server port; see L{txconsul.agent.server.native_tls}.

Every server with a certificate and a CA accepts such connections, even without the setting that selects this transport,
but only from servers of that CA. C{limits.rpc_max_conns_per_client} counts the connections for each server.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred, fail
from twisted.internet.interfaces import IListeningPort, IProtocol, IProtocolFactory
from twisted.internet.protocol import DatagramProtocol
from twisted.python.components import proxyForInterface
from zope.interface import implementer

from txconsul.interfaces import IMemberTransport, INetwork, ISecureNetwork, IServerNetwork
from txconsul.transports.context import ServerName
from txconsul.transports.mesh_gateway.dialing import GatewayDialer, NoRoute
from txconsul.transports.mesh_gateway.packets import STREAM, PacketSender

_NEEDS_NAME = "through mesh gateways, a server is reached only by its name and its datacenter"


class _ThroughGateways(proxyForInterface(INetwork, "_below")):  # type: ignore[misc]
    def __init__(self, below: INetwork, dialer: GatewayDialer) -> None:
        self._below = below
        self._dialer = dialer

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """See L{INetwork}. An address alone is refused."""
        return fail(NoRoute(_NEEDS_NAME))


@implementer(IServerNetwork, ISecureNetwork)
class CallsThroughGateways(_ThroughGateways):
    """The network for calls."""

    def connect_to_server(
        self, node: str, datacenter: str, alpn: bytes, factory: IProtocolFactory
    ) -> Deferred[IProtocol]:
        """See L{IServerNetwork}."""
        return self._dialer.dial(ServerName(node, datacenter), alpn, factory)


class GossipThroughGateways(_ThroughGateways):
    """The network for gossip. The servers of this datacenter are reached directly, by UDP and TCP."""

    def __init__(self, below: INetwork, dialer: GatewayDialer, datacenter: str) -> None:
        super().__init__(below, dialer)
        self._datacenter = datacenter

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        """See L{INetwork}. The receiver's transport provides L{IMemberTransport}."""
        listening: Deferred[IListeningPort] = self._below.datagrams(
            description, _Members(receiver, self._dialer, self._datacenter)
        )
        return listening


@implementer(IMemberTransport)
class _Members(DatagramProtocol):
    """The protocol of the UDP port, and the transport of gossip."""

    noisy = False

    def __init__(self, receiver: DatagramProtocol, dialer: GatewayDialer, datacenter: str) -> None:
        self._receiver = receiver
        self._dialer = dialer
        self._datacenter = datacenter
        self._packets = PacketSender(dialer)
        self._streams: set[Deferred[IProtocol]] = set()

    def startProtocol(self) -> None:
        self._receiver.makeConnection(self)  # type: ignore[arg-type]  # gossip uses only IMemberTransport

    def stopProtocol(self) -> None:
        self._receiver.doStop()
        self._packets.close()
        for dialing in list(self._streams):
            dialing.cancel()

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        self._receiver.datagramReceived(datagram, addr)

    def write_to_member(self, name: str, data: bytes, address: tuple[str, int]) -> None:
        server = _server_of(name)
        if server is None or self.transport is None:
            return
        if server.datacenter == self._datacenter:
            self.transport.write(data, address)
        else:
            self._packets.send(server, data)

    def connect_to_member(self, name: str, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        server = _server_of(name)
        if server is None:
            return fail(NoRoute(_NEEDS_NAME))
        if server.datacenter == self._datacenter:
            connected: Deferred[IProtocol] = self._dialer.below.connect(description, factory)
            return connected
        # Packets are not confirmed, so their connection does not notice a gateway that is gone without a reset. Gossip
        # does: it opens a stream when a ping gets no response. Its other streams are rare.
        self._packets.renew(server)
        dialing = self._dialer.dial(server, STREAM, factory)
        self._streams.add(dialing)
        return dialing.addBoth(self._on_dialed, dialing)

    def _on_dialed(self, result: IProtocol, dialing: Deferred[IProtocol]) -> IProtocol:
        self._streams.discard(dialing)
        return result


def _server_of(member: str) -> ServerName | None:
    """
    Split the name of a member of the WAN pool; None if it has another form.

    >>> _server_of("db.example.dc2"), _server_of("db")
    (ServerName(node='db.example', datacenter='dc2'), None)
    """
    node, _, datacenter = member.rpartition(".")
    return ServerName(node, datacenter) if node and datacenter else None
