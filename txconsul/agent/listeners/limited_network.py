"""Divide the agent's file descriptors among its ports, so that idle connections to one cannot close the others."""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from functools import partial

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IListeningPort, IProtocol, IProtocolFactory, ITransport
from zope.interface import implementer

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.interfaces import INetwork
from txconsul.metrics.entrances import Entrance
from txconsul.net.connection_limit import ConnectionLimit, LimitedFactory, connections_allowed
from txconsul.net.http_server.server import TOO_MANY_CONNECTIONS

#: Half of the connections are reserved for the enabled ports, in these shares. Any port may use the other half.
SHARES = {"HTTP": 16, "HTTPS": 16, "RPC": 12, "WAN": 12, "gRPC": 4, "gRPC with TLS": 4, "DNS": 2, "gossip": 2}
#: The shares for mesh calls that cross the link of a datacenter that only dials out: at servers, and at the caller.
RELAYS, LOCAL_PORTS = "relays", "local ports"
SHARES |= {RELAYS: 16, LOCAL_PORTS: 16}
#: So many connections may be accepted in place of closed ones, whose files are free only at the end of the turn.
REPLACING_MAX = 64


@implementer(INetwork)
class LimitedNetwork:
    """
    The agent's network. Everything that listens on it has a connection limit.

    @ivar drop_closed: by the name of a port, aborts a connection that its client has closed, and says if there is one.
    @ivar reserves: pairs of a factory, and the one that gets its connections above the limit.
    """

    def __init__(self, network: INetwork, configuration: AgentConfiguration, entrance: Entrance | None = None) -> None:
        self.clock = network.clock
        self._network = network
        addresses = {
            "HTTP": configuration.http_addresses,
            "HTTPS": configuration.https_addresses,
            "RPC": [configuration.rpc_bind] if configuration.server else [],
            "gRPC": configuration.grpc_addresses,
            "gRPC with TLS": configuration.grpc_tls_addresses,
            "DNS": configuration.dns_addresses,
        }
        self._names = {_without_mode(address.endpoint()): name for name in addresses for address in addresses[name]}
        self._spare = 0
        self.drop_closed: dict[str, Callable[[], bool]] = {}
        self.reserves: list[tuple[IProtocolFactory, IProtocolFactory]] = []
        # The factory for which a transport is opening a port now. Copies share this list.
        self._opening: list[LimitedFactory] = []
        self._entrance = entrance
        # The limits of the ports at which servers accept relayed connections, by the ports' numbers.
        self._server_ports: dict[int, ConnectionLimit] = {}
        self._limits = {name: self._new_limit(name) for name in {*self._names.values(), "gossip"}}

    def _new_limit(self, name: str) -> ConnectionLimit:
        refusal, has_spare = TOO_MANY_CONNECTIONS if name == "HTTP" else b"", partial(self._make_room, name)
        return ConnectionLimit(name, self.clock, refusal, has_spare=has_spare, entrance=self._entrance)

    def add_wan_share(self, description: str) -> None:
        """Give a WAN gossip port that also serves calls a share of its own. Call this before L{divide}."""
        self._names[description] = "WAN"
        self._limits["WAN"] = self._new_limit("WAN")

    def share(self, name: str) -> ConnectionLimit:
        """
        Return the share L{RELAYS} or L{LOCAL_PORTS}. The first call takes it from the others, so call this only when
        there is something to count.

        Its user counts its files with C{add}, or listens with a factory from C{apply_to}.
        """
        if name not in self._limits:
            self._limits[name] = self._new_limit(name)
            self._set_maximums()
        return self._limits[name]

    def files_left(self, limit: ConnectionLimit) -> int:
        """Return how many more files the user of a share may open now."""
        return max(limit.maximum - limit.count, 0) + max(self._spare_left(), 0)

    def server_port_limit(self, transport: ITransport) -> ConnectionLimit | None:
        """Return the limit for which a connection counts, if a server port has accepted it."""
        try:
            return self._server_ports.get(getattr(transport.getHost(), "port", 0))
        except OSError:  # it is lost
            return None

    def divide(self, files: int) -> None:
        """Set the limits; until then, no connection is accepted. @param files: the process's limit of open files."""
        self._spare = connections_allowed(files) // 2
        self._set_maximums()

    def _set_maximums(self) -> None:
        total = sum(SHARES[name] for name in self._limits)
        for name, limit in self._limits.items():
            limit.maximum = max(self._spare * SHARES[name] // total, 1)

    def with_same_limits(self, network: INetwork) -> INetwork:
        """Apply these limits to a transport's network, which may open sockets of its own."""
        if network is self:
            return self
        limited = copy(self)
        limited._network = network
        return limited

    def _spare_left(self) -> int:
        return self._spare - sum(max(limit.count - limit.maximum, 0) for limit in self._limits.values())

    def _make_room(self, name: str) -> bool:
        """Return whether a port may accept a connection beyond its share: a spare one, or in place of a closed one."""
        spare_left = self._spare_left()
        return spare_left > 0 or (spare_left > -REPLACING_MAX and name in self.drop_closed and self.drop_closed[name]())

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        """
        Listen with the connection limit of the address's port. An unknown address gets the limit of gossip.

        If a transport passes the call on to the network below it, each connection counts once: where it is accepted,
        and for the share of the port that the agent asked for.
        """
        if self._opening and factory is not self._opening[-1]:
            self._opening[-1].is_counted_below = True
            limit = self._opening[-1].limit
        else:
            limit = self._limits[self._names.get(_without_mode(description), "gossip")]
        reserve = next((overflow for main_factory, overflow in self.reserves if main_factory is factory), None)
        self._opening.append(limit.apply_to(factory, reserve))
        try:
            listening: Deferred[IListeningPort] = self._network.listen(description, self._opening[-1])
        finally:
            self._opening.pop()
        if limit in (self._limits.get("RPC"), self._limits.get("WAN")):
            listening.addCallback(self._note_server_port, limit)
        return listening

    def _note_server_port(self, port: IListeningPort, limit: ConnectionLimit) -> IListeningPort:
        if number := getattr(port.getHost(), "port", 0):
            self._server_ports[number] = limit
        return port

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """See L{INetwork}."""
        connected: Deferred[IProtocol] = self._network.connect(description, factory)
        return connected

    def resolve(self, name: str) -> Deferred[str]:
        """See L{INetwork}."""
        address: Deferred[str] = self._network.resolve(name)
        return address

    def resolve_all(self, name: str) -> Deferred[list[str]]:
        """See L{INetwork}."""
        addresses: Deferred[list[str]] = self._network.resolve_all(name)
        return addresses

    def datagrams(self, description: str, receiver: object) -> Deferred[IListeningPort]:
        """See L{INetwork}."""
        listening: Deferred[IListeningPort] = self._network.datagrams(description, receiver)
        return listening


def _without_mode(description: str) -> str:
    return description.partition(":mode=")[0]
