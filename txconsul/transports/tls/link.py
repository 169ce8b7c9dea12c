"""What all connections of one link share: settings, TLS, metrics and the log."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_address, ip_network

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime
from twisted.internet.task import deferLater

from txconsul.interfaces import INetwork
from txconsul.net.dial_errors import as_cancelled
from txconsul.net.dialing import factory_for
from txconsul.net.throttled_log import ThrottledLog
from txconsul.net.tls.handshakes import HandshakeQueue
from txconsul.transports.context import TransportContext
from txconsul.transports.tls.connection import GossipConnection, TLSFailed

#: The default of the option C{max_connections}.
CONNECTIONS_MAX = 128
#: Seconds after which a packet is of no use, and a connection that has not confirmed it counts as dead.
LAN_PACKET_SECONDS, WAN_PACKET_SECONDS = 2.0, 6.0
#: Seconds for a connection with its handshake.
LAN_CONNECT_SECONDS, WAN_CONNECT_SECONDS = 5.0, 15.0
#: Seconds between two checks whether the agent has its first certificate.
_CERTIFICATE_SECONDS = 0.1


class TLSLink:
    """
    @ivar accepts_plaintext: whether gossip without TLS is received too.
    @ivar sends_plaintext: whether gossip is sent without TLS.
    @ivar outgoing_max: the limit of outgoing connections for packets.
    @ivar incoming_max: the limit of incoming ones, and also of unfinished incoming handshakes.
    """

    def __init__(self, below: INetwork, context: TransportContext, options: Mapping[str, str]) -> None:
        """@raise ValueError: an option is invalid, or a certificate is missing."""
        self.accepts_plaintext = _parse_boolean(options, "accept_plaintext")
        self.sends_plaintext = _parse_boolean(options, "send_plaintext")
        if self.sends_plaintext and not self.accepts_plaintext:
            raise ValueError("send_plaintext=true needs accept_plaintext=true")
        limit = options.get("max_connections", str(CONNECTIONS_MAX))
        if not (limit.isascii() and limit.isdigit() and 8 <= int(limit) <= 65536):
            raise ValueError(f"max_connections must be a number from 8 to 65536, not {limit!r}")
        self.outgoing_max = int(limit)
        self.incoming_max = 2 * self.outgoing_max

        is_wan = context.link == "wan"
        self.tls = context.tls.mutual("servers" if is_wan else "datacenter")
        self.packet_seconds = WAN_PACKET_SECONDS if is_wan else LAN_PACKET_SECONDS
        self.connect_seconds = WAN_CONNECT_SECONDS if is_wan else LAN_CONNECT_SECONDS
        self.name = context.link
        self.advertised = context.advertised
        self.below = below
        self.clock: IReactorTime = below.clock
        self.log = ThrottledLog(self.clock, "txconsul.transports")
        self._allowed = [ip_network(network) for network in context.allowed_networks]
        self._handshakes = HandshakeQueue(self.clock)

        metrics, network = context.metrics, context.link
        self.handshakes = metrics.counter("memberlist.tls.handshakes", network=network)
        self.refusals = metrics.counter("memberlist.tls.refused", network=network)
        self.drops = metrics.counter("memberlist.tls.dropped", network=network)
        self.evictions = metrics.counter("memberlist.tls.evicted", network=network)
        self.incoming = metrics.level("memberlist.tls.connections", network=network, direction="incoming")
        self.outgoing = metrics.level("memberlist.tls.connections", network=network, direction="outgoing")

    def allows(self, host: str) -> bool:
        """Whether a member may be at an address."""
        return not self._allowed or any(ip_address(host) in network for network in self._allowed)

    def report_refusal(self, host: str, reason: object) -> None:
        """Count and log that this agent or the other has refused a connection."""
        self.refusals.add()
        text = "gossip ({link}) with {host} is refused: {reason}"
        self.log.warn((host, str(reason)), text, link=self.name, host=host, reason=reason)

    def create_incoming(self) -> GossipConnection:
        """Create the TLS of an accepted connection."""
        return GossipConnection(self.tls, self._handshakes, self.clock, is_client=False)

    def dial(self, description: str, greeting: bytes, protocol: IProtocol) -> Deferred[None]:
        """
        Connect a protocol, after a handshake and a greeting.

        @return: a Deferred that can be cancelled.
        """
        dialing = Deferred.fromCoroutine(self._dial(description, greeting, protocol))
        return dialing.addErrback(as_cancelled).addTimeout(self.connect_seconds, self.clock)  # type: ignore[return-value]

    async def _dial(self, description: str, greeting: bytes, protocol: IProtocol) -> None:
        try:
            while not self.tls.is_ready:
                await deferLater(self.clock, _CERTIFICATE_SECONDS)
        except CancelledError:
            raise TLSFailed("this agent has no certificate yet") from None
        connection = GossipConnection(self.tls, self._handshakes, self.clock, is_client=True)
        try:
            await self.below.connect(description, factory_for(lambda: connection))
        except Exception:
            connection.established.addErrback(lambda _: None).cancel()
            raise
        await connection.established
        self.handshakes.add()
        connection.write(greeting)
        connection.attach(protocol)


def _parse_boolean(options: Mapping[str, str], key: str) -> bool:
    value = options.get(key, "false")
    if value not in ("true", "false"):
        raise ValueError(f"{key} must be true or false, not {value!r}")
    return value == "true"
