"""What an agent tells a transport about itself and the link."""

from __future__ import annotations

import typing
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, NamedTuple

from txconsul.interfaces import IMetricSink, INetwork

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
    from cryptography.x509 import Certificate
    from OpenSSL.SSL import Connection
    from twisted.internet.interfaces import IOpenSSLClientConnectionCreator

Link = Literal["lan", "rpc", "wan", "clients"]
Traffic = Literal["gossip", "calls", "requests"]
Peers = Literal["datacenter", "servers"]


class ServerName(NamedTuple):
    """A server's node name, and its datacenter."""

    node: str
    datacenter: str


@dataclass(frozen=True)
class AgentIdentity:
    """
    What an agent presents to other agents.

    @ivar chain: its certificate, then the intermediates.
    @ivar private_key: that certificate's key.
    """

    chain: tuple[Certificate, ...]
    private_key: PrivateKeyTypes = field(repr=False, compare=False)


class MutualTLS(typing.Protocol):
    """
    Creates TLS connections in which both sides show the certificate of an agent; otherwise the handshake fails. Each
    gets the agent's current certificate and CAs. Pass it to L{twisted.protocols.tls.TLSMemoryBIOFactory}, for either
    side.
    """

    @property
    def is_ready(self) -> bool:
        """False until an agent with C{auto_encrypt} has its first certificate. No connection can be created before."""

    def clientConnectionForTLS(self, tlsProtocol: object) -> Connection:
        """See L{twisted.internet.interfaces.IOpenSSLClientConnectionCreator}."""

    def serverConnectionForTLS(self, tlsProtocol: object) -> Connection:
        """See L{twisted.internet.interfaces.IOpenSSLServerConnectionCreator}."""

    def verify_peer(self, chain: Sequence[bytes]) -> None:
        """
        Check the peer of another TLS library by the present CAs and rules, including the signatures of its chain. That
        library's handshake must have proven that the peer has the key of the first certificate.

        @param chain: the peer's certificate, then its intermediates, each as DER.
        @raise ValueError: the peer is refused; the text gives the reason.
        """


class AgentTLS(typing.Protocol):
    """The agent's settings for TLS with other agents. They change while it runs, so ask for each connection."""

    @property
    def certificate(self) -> Certificate | None:
        """The agent's certificate; None if it has none."""

    @property
    def identity(self) -> AgentIdentity | None:
        """The agent's certificate chain and key, for other TLS libraries; None until it has them."""

    @property
    def authorities(self) -> tuple[Certificate, ...]:
        """
        The CAs of other agents, on a server also those of other datacenters. They may sign for mesh services too, so
        each peer must also pass L{MutualTLS.verify_peer}.
        """

    def listen(self, callback: Callable[[], object]) -> Callable[[], None]:
        """
        Call a function whenever the identity, the CAs or the accepted peers may have changed, as by an agent's removal.

        @return: a function that ends these calls.
        """

    def server_name(self, datacenter: str) -> str:
        """The name in the certificates of a datacenter's servers."""

    def outgoing(self, datacenter: str) -> IOpenSSLClientConnectionCreator | None:
        """The settings for a connection to a server of a datacenter; None if the agent does not use TLS for that."""

    def mutual(self, peers: Peers) -> MutualTLS:
        """
        The settings for mutual TLS with other agents, whatever C{verify_incoming} and C{verify_outgoing} say.
        Certificates of mesh services and gateways are never accepted. Call this in C{network}, and keep the result.
        Calls can use it only if all certificates are from files, since other agents fetch theirs with a call.

        @param peers: C{datacenter} accepts the servers and client agents of this datacenter, also those with
            C{auto_encrypt}. C{servers} accepts the servers of all datacenters. The names in certificates from files
            count only with C{verify_server_hostname}.
        @raise ValueError: the agent has no suitable certificate or no CA, and gets none by C{auto_encrypt}.
        """


@dataclass(frozen=True, kw_only=True)
class TransportContext:
    """
    The argument C{context} of L{ITransportProvider.network<txconsul.interfaces.ITransportProvider.network>}. Later
    releases may add attributes.

    @ivar link: the key in the block C{transports}.
    @ivar traffic: what the network carries. C{gossip} has datagrams and streams at one port. C{calls} are connections
        to server ports; the agent adds TLS to them. C{requests} come from clients, by HTTP, DNS and gRPC. The link
        C{wan} has one network for gossip and one for calls. That for calls only connects: they arrive on C{rpc}, or
        at the port of that for gossip if it provides L{ISinglePortNetwork<txconsul.interfaces.ISinglePortNetwork>}.
    @ivar server_at: returns the server of the WAN pool whose gossip port or server port is at a host and a port; None
        if there is none. With it, a transport can choose a route by datacenter.
    @ivar advertised: for gossip, the host and the port at which others reach this agent; otherwise None.
    @ivar allowed_networks: for gossip, the networks in which members must be, as C{HOST/BITS}; empty for all. Gossip
        checks the sender of each datagram against them, so a transport must not report a sender inside them for a
        datagram that came from outside.
    @ivar gateways_to: returns the hosts and ports of the mesh gateways that lead to another datacenter's servers, in
        the order in which to try them. It is empty without C{connect.enable_mesh_gateway_wan_federation}.
    @ivar wrap_network: wraps an inner network of the plugin as the agent wraps the outer one, so that its exceptions
        are logged with their line and without secrets. C{FramedNetwork} calls it.
    """

    link: Link
    traffic: Traffic
    datacenter: str
    node_name: str
    is_server: bool
    tls: AgentTLS
    metrics: IMetricSink
    server_at: Callable[[str, int], ServerName | None] = lambda host, port: None
    advertised: tuple[str, int] | None = None
    allowed_networks: tuple[str, ...] = ()
    gateways_to: Callable[[str], Sequence[tuple[str, int]]] = lambda datacenter: ()
    wrap_network: Callable[[INetwork], INetwork] = lambda network: network
