"""Tries the RPC and gossip ports of servers."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.error import ConnectionDone
from twisted.internet.protocol import Factory, Protocol
from twisted.python.failure import Failure

from txconsul.agent.timed_calls import error_message, within
from txconsul.interfaces import INetwork
from txconsul.net.shared_results import SharedResults
from txconsul.records.operator.doctor import RPC_PURPOSE, ClosedPort, SilentServer
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.serf.server_members import ServerParts

#: Seconds for a connection to a port.
CONNECT_SECONDS = 2.0
#: A port that was open is not tried again for so many seconds. A closed one is, so that a repair shows at once.
OPEN_SECONDS = 30.0


class _Probe(Protocol):
    """Closes a connection as soon as it is made."""

    def connectionMade(self) -> None:
        """Close the connection, which has shown that the port is open."""
        assert self.transport is not None
        self.transport.loseConnection()


class PortProbes:
    """Checks whether this agent can connect to the RPC and gossip ports of servers."""

    def __init__(self, network: INetwork, dialer: Dialer) -> None:
        """
        Prepare to try ports. An open port will not be tried again for L{OPEN_SECONDS}.

        @param network: the network that LAN gossip uses.
        """
        self._network = network
        self._dialer = dialer
        self._probes: SharedResults[ClosedPort | None] = SharedResults(
            network.clock, lambda closed: OPEN_SECONDS if closed is None else 0.0, 2 * CONNECT_SECONDS
        )

    async def closed_ports(self, servers: Iterable[ServerParts], leader: str) -> list[ClosedPort]:
        """
        Try to connect to the RPC port and the gossip port of each server, and return the ports that refuse or do not
        respond.

        @param leader: the present leader. Results of earlier calls are reused only while this value stays the same.
        """
        probes = []
        for server in servers:
            host = f"[{server.host}]" if ":" in server.host else server.host
            for address, purpose, connect in (
                (server.address, RPC_PURPOSE, self._connect_rpc),
                (f"{host}:{server.lan_join_port}", "gossip", self._connect_gossip),
            ):
                probe = partial(self._probe, server, address, purpose, connect)
                probes.append(self._probes.get((address, leader), probe))
        results = await DeferredList(probes, consumeErrors=True)  # they fail only if the request is cancelled
        return [port for _, port in results if isinstance(port, ClosedPort)]

    def explain(self, silent: SilentServer) -> SilentServer:
        """
        Return C{silent}, the record of a server that did not respond, with a more exact error text if possible.

        If that server has refused this agent's certificate, the TLS error replaces the record's error.
        """
        return replace(silent, error=self._dialer.refusal(silent.address) or silent.error)

    def _connect_rpc(self, server: ServerParts) -> Deferred[None]:
        return self._dialer.dial(Peer(server.short_name, server.address, server.datacenter), FirstByte.RPC, _Probe())

    def _connect_gossip(self, server: ServerParts) -> Deferred[None]:
        host = server.host.replace(":", "\\:")
        factory = Factory.forProtocol(_Probe)
        factory.noisy = False
        connecting: Deferred[object] = self._network.connect(f"tcp:host={host}:port={server.lan_join_port}", factory)
        return connecting.addCallback(lambda _: None)

    def _probe(
        self, server: ServerParts, address: str, purpose: str, connect: Callable[[ServerParts], Deferred[None]]
    ) -> Deferred[ClosedPort | None]:
        """Connect to a port, and return the record of its failure; None if the port is open."""

        def failed(reason: Failure) -> ClosedPort | None:
            if reason.check(ConnectionDone):
                return None
            error = error_message(reason, address)
            return ClosedPort(node=server.short_name, address=address, purpose=purpose, error=error)

        return within(CONNECT_SECONDS, self._network.clock, connect(server)).addCallbacks(lambda _: None, failed)
