"""
The gRPC connections for a server's subscriptions in other datacenters.

They use the same server as blocking queries would, and leave it when those would.
"""

from __future__ import annotations

from typing import cast

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.cache.streaming.connections import Connections
from txconsul.agent.routing.routing import Routing
from txconsul.errors import CallLost, DatacenterUnreachable, NoPathToDatacenter
from txconsul.metrics.metrics import Metrics
from txconsul.net.grpc.channel import Listener, StreamingCall
from txconsul.net.link_limits import QUIET_SECONDS
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.frames import FEATURE
from txconsul.rpc.router import RoutableServer
from txconsul.serf.server_members import ServerParts
from txconsul.system.scheduling.alarm import Alarm

#: Older versions of Consul may apply a query's filter before ACLs, and then not say that ACLs hide instances.
CONSUL_MIN = (1, 21, 0)


class RemoteConnections(Connections):
    """Starts subscriptions at the servers of other datacenters."""

    def __init__(self, routing: Routing, dialer: Dialer, clock: IReactorTime, metrics: Metrics) -> None:
        super().__init__(routing.router, dialer, clock, metrics)
        self._pool = routing.calls
        self._alarm = Alarm(clock, self._check_servers)

    def _candidates(self, datacenter: str) -> list[RoutableServer]:
        try:
            server = cast(ServerParts, self._router.remote_server(datacenter))
        except NoPathToDatacenter, DatacenterUnreachable:
            return []
        is_recent = server.build >= CONSUL_MIN if server.is_consul else server.has_extensions
        return [server] if is_recent else []

    def subscribe(
        self, server: ServerParts, request: ServiceSpecificRequest, token: str, digest: int, listener: Listener
    ) -> StreamingCall:
        if not self._channels:
            self._alarm.start(QUIET_SECONDS)
        return super().subscribe(server, request, token, digest, listener)

    def note_failure(self, server: ServerParts, error: BaseException) -> bool:
        if isinstance(error, CallLost):
            self._router.failed(server)
        return super().note_failure(server, error)

    def close(self) -> None:
        self._alarm.close()
        super().close()

    def _check_servers(self) -> None:
        """Close the connections to silent servers, and ping the others by RPC, as a waiting blocking query would."""
        self.on_servers_changed()
        for channel, (server, _) in [*self._channels.items()]:
            if self._must_leave(server):
                channel.abort(CallLost("the server does not respond"))
            elif channel.streams:
                self._pool.probe(
                    (Peer(server.short_name, server.address, server.datacenter), FEATURE in server.flags, False)
                )
                if not server.is_consul:  # a firewall may forget only this connection. Consul allows fewer pings.
                    channel.probe()
        if self._channels:
            self._alarm.start(QUIET_SECONDS)

    def _must_leave(self, server: ServerParts) -> bool:
        """Return whether a server is silent, unless there is no other way and the link may only be slow."""
        router, datacenter = self._router, server.datacenter
        must_wait = router.is_unreachable(datacenter) and router.is_awaited(datacenter)
        return router.is_suspected(server) and (not must_wait or datacenter in router.cut_off)
