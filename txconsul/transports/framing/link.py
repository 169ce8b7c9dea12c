"""What all connections of one link share: settings, metrics and the log."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_address, ip_network

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.error import NoProtocol
from twisted.internet.interfaces import IProtocol, IProtocolFactory, IReactorTime
from twisted.internet.protocol import Protocol

from txconsul.errors import Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.dial_errors import as_cancelled
from txconsul.net.dialing import factory_for
from txconsul.net.protocol_switch import ProtocolSwitch
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.throttled_log import ThrottledLog
from txconsul.transports.context import TransportContext

#: The default of the option C{max_connections}.
CONNECTIONS_MAX = 128
#: Seconds after which a packet is of no use, and a connection that has not confirmed it counts as dead.
LAN_PACKET_SECONDS, WAN_PACKET_SECONDS = 2.0, 6.0
#: Seconds for a connection with its handshake.
LAN_CONNECT_SECONDS, WAN_CONNECT_SECONDS = 5.0, 15.0


class HandshakeRefused(Unavailable):
    """The handshake with the other agent has failed, and a new attempt would end alike. The text has the reason."""


class FramedLink:
    """
    Uses the connections of the network below as they are. A subclass can add a layer, such as TLS.

    @ivar outgoing_max: the limit of outgoing connections for packets.
    @ivar incoming_max: the limit of incoming ones, and also of unfinished incoming handshakes.
    """

    metric_prefix = "memberlist.framed"

    def __init__(self, below: INetwork, context: TransportContext, options: Mapping[str, str]) -> None:
        """@raise ValueError: an option is invalid."""
        limit = options.get("max_connections", str(CONNECTIONS_MAX))
        if not (limit.isascii() and limit.isdigit() and 8 <= int(limit) <= 65536):
            raise ValueError(f"max_connections must be a number from 8 to 65536, not {limit!r}")
        self.outgoing_max = int(limit)
        self.incoming_max = 2 * self.outgoing_max

        is_wan = context.link == "wan"
        self.packet_seconds = WAN_PACKET_SECONDS if is_wan else LAN_PACKET_SECONDS
        self.connect_seconds = WAN_CONNECT_SECONDS if is_wan else LAN_CONNECT_SECONDS
        self.name = context.link
        self.advertised = context.advertised
        self.below = below
        self.clock: IReactorTime = below.clock
        self.log = ThrottledLog(self.clock, "txconsul.transports")
        self._allowed = [ip_network(network) for network in context.allowed_networks]

        metrics, network = context.metrics, context.link
        self.refusals = metrics.counter(f"{self.metric_prefix}.refused", network=network)
        self.drops = metrics.counter(f"{self.metric_prefix}.dropped", network=network)
        self.evictions = metrics.counter(f"{self.metric_prefix}.evicted", network=network)
        self.incoming = metrics.level(f"{self.metric_prefix}.connections", network=network, direction="incoming")
        self.outgoing = metrics.level(f"{self.metric_prefix}.connections", network=network, direction="outgoing")

    def allows(self, host: str) -> bool:
        """Whether a member may be at an address."""
        return not self._allowed or any(ip_address(host) in network for network in self._allowed)

    def report_refusal(self, host: str, reason: object) -> None:
        """Count and log that this agent or the other has refused a connection."""
        self.refusals.add()
        text = "gossip ({link}) with {host} is refused: {reason}"
        self.log.warn((host, str(reason)), text, link=self.name, host=host, reason=reason)

    def arrival_time(self, transport: IStreamTransport) -> float:
        """Return when the data arrived that a connection is delivering."""
        return self.clock.seconds()

    def dial(self, description: str, greeting: bytes, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """
        Connect the protocol of a factory, after any handshake and a greeting.

        @return: a Deferred of that protocol. It can be cancelled.
        """
        greeter = _Greeter(greeting, factory)
        dialing = Deferred.fromCoroutine(self._connect(description, greeter)).addErrback(as_cancelled)
        return dialing.addTimeout(self.connect_seconds, self.clock).addCallback(lambda _: greeter.started())

    async def _connect(self, description: str, protocol: Protocol) -> None:
        await maybeDeferred(self.below.connect, description, factory_for(lambda: protocol))


class _Greeter(ProtocolSwitch):
    """Sends the first bytes of a new connection, and hands it over to the protocol of a factory."""

    def __init__(self, greeting: bytes, factory: IProtocolFactory) -> None:
        self._greeting = greeting
        self._factory = factory
        self._protocol: IProtocol | None = None

    def connectionMade(self) -> None:
        self._protocol = self._factory.buildProtocol(self.transport.getPeer())
        if self._protocol is None:
            self.transport.abortConnection()
        else:
            self.transport.write(self._greeting)
            self.hand_over(self._protocol)

    def started(self) -> IProtocol:
        """Return the protocol. @raise NoProtocol: it is not connected, or the factory made none."""
        if self._protocol is None:
            raise NoProtocol("connect has returned before its protocol was connected, or the factory made no protocol")
        return self._protocol
