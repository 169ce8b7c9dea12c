"""What an agent tells a transport about itself and the link."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, NamedTuple, Protocol

from txconsul.interfaces import IMetricSink

if TYPE_CHECKING:
    from cryptography.x509 import Certificate
    from twisted.internet.interfaces import IOpenSSLClientConnectionCreator

Link = Literal["lan", "rpc", "wan", "clients"]
Traffic = Literal["gossip", "calls", "requests"]


class ServerName(NamedTuple):
    """A server's node name, and its datacenter."""

    node: str
    datacenter: str


class AgentTLS(Protocol):
    """The agent's settings for TLS with other agents. They change while it runs, so ask for each connection."""

    @property
    def certificate(self) -> Certificate | None:
        """The agent's certificate; None if it has none."""

    def server_name(self, datacenter: str) -> str:
        """The name in the certificates of a datacenter's servers."""

    def outgoing(self, datacenter: str) -> IOpenSSLClientConnectionCreator | None:
        """The settings for a connection to a server of a datacenter; None if the agent does not use TLS for that."""


@dataclass(frozen=True, kw_only=True)
class TransportContext:
    """
    The argument C{context} of L{ITransportProvider.network<txconsul.interfaces.ITransportProvider.network>}. Later
    releases may add attributes.

    @ivar link: the key in the block C{transports}.
    @ivar traffic: what the network carries. C{gossip} has datagrams and streams at one port. C{calls} are connections
        to server ports; the agent adds TLS to them. C{requests} come from clients, by HTTP, DNS and gRPC. The link
        C{wan} has one network for gossip and one for calls. That for calls only connects: they arrive on C{rpc}.
    @ivar server_at: returns the server of the WAN pool whose gossip port or server port is at a host and a port; None
        if there is none. With it, a transport can choose a route by datacenter.
    """

    link: Link
    traffic: Traffic
    datacenter: str
    node_name: str
    is_server: bool
    tls: AgentTLS
    metrics: IMetricSink
    server_at: Callable[[str, int], ServerName | None] = lambda host, port: None
