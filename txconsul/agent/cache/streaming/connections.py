"""
The gRPC connections of an agent to servers, one for each server that has subscriptions.

This module imports protobuf and hpack, which takes long. So it is imported in a thread, for the first subscription.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import cast

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.api.rpc import subscribe_events as events
from txconsul.errors import CallLost, ServerUnreachable
from txconsul.metrics.metrics import Metrics
from txconsul.net.grpc.channel import Channel, Listener, StreamingCall
from txconsul.net.grpc.framing import CallFailed
from txconsul.net.grpc.metrics import GRPCClientMetrics
from txconsul.net.grpc.server import StatusCode
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.router import RoutableServer, Router
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.serf.server_members import ServerParts

#: Seconds for which a server is not used after it has said that it offers no subscriptions.
UNSUPPORTED_SECONDS = 300.0
#: The same if it has closed a new connection without a word, which may also be due to a limit.
REFUSED_SECONDS = 5.0

#: The datacenter and the address of a server. Behind mesh gateways, datacenters may use the same addresses.
_Place = tuple[str, str]


def _place(server: RoutableServer) -> _Place:
    return server.datacenter, server.address


class Connections:
    """
    Starts subscriptions at the servers that the router prefers.

    @cvar decode_event: see L{txconsul.api.rpc.subscribe_events}.
    """

    decode_event = staticmethod(events.decode_event)

    def __init__(self, router: Router, dialer: Dialer, clock: IReactorTime, metrics: Metrics) -> None:
        self._router = router
        self._dialer = dialer
        self._clock = clock
        self._metrics = GRPCClientMetrics(metrics, "internal")
        #: By their server: the channels for new calls.
        self._current: dict[_Place, Channel] = {}
        #: All channels, with their server and the attempt to connect.
        self._channels: dict[Channel, tuple[ServerParts, Deferred[None]]] = {}
        self._unsupported_until: dict[_Place, float] = {}

    def choose_server(self, datacenter: str, excluded: Collection[str]) -> ServerParts | None:
        """
        Return the server for a new subscription; None if there is none.

        @param datacenter: that of the service.
        @param excluded: addresses.
        """
        now = self._clock.seconds()
        for server in self._candidates(datacenter):
            if server.address not in excluded and self._unsupported_until.get(_place(server), now) <= now:
                return cast(ServerParts, server)
        return None

    def _candidates(self, datacenter: str) -> list[RoutableServer]:
        """Return the servers that can be asked for the services of a datacenter, in order of preference."""
        return self._router.locals()

    def subscribe(
        self, server: ServerParts, request: ServiceSpecificRequest, token: str, digest: int, listener: Listener
    ) -> StreamingCall:
        """Subscribe to a service. The listener is first called in a later turn."""
        is_packed, is_remote = not server.is_consul, server.datacenter != self._router.datacenter
        message = events.encode_request(request, token, digest, is_packed, is_compressed=is_packed and is_remote)
        channel = self._current.get(_place(server))
        if channel is None or not channel.accepts_calls:
            channel = self._current[_place(server)] = Channel(self._clock, self._metrics, self._on_closed)
            peer = Peer(server.short_name, server.address, server.datacenter)
            abort_channel = partial(channel.abort, CallLost("the connection is replaced"))
            dialing = self._dialer.dial(peer, FirstByte.GRPC, channel, on_tls_required=abort_channel)
            self._channels[channel] = (server, dialing)
            dialing.addErrback(partial(self._on_unreachable, channel))
        return channel.call(events.PATH, server.address, message, listener)

    def note_failure(self, server: ServerParts, error: BaseException) -> bool:
        """Note the error that has ended a subscription, and return whether another server may continue it."""
        if not isinstance(error, CallFailed):
            return isinstance(error, CallLost | ServerUnreachable)
        if error.status == StatusCode.UNIMPLEMENTED:
            self._unsupported_until[_place(server)] = self._clock.seconds() + UNSUPPORTED_SECONDS
        return error.status in (
            StatusCode.OK,
            StatusCode.UNIMPLEMENTED,
            StatusCode.UNAVAILABLE,
            StatusCode.RESOURCE_EXHAUSTED,
        )

    @staticmethod
    def is_reset(error: BaseException) -> bool:
        """Whether the server wants a new subscription, after a restore or a change of permissions."""
        return isinstance(error, CallFailed) and error.status == StatusCode.ABORTED

    def on_servers_changed(self) -> None:
        """Leave the servers that gossip reports as failed or left. Their connections may be silent for long."""
        find = self._router.find
        self._unsupported_until = {key: until for key, until in self._unsupported_until.items() if find(*key)}
        for channel, (server, _) in [*self._channels.items()]:
            if find(*_place(server)) is None:
                channel.abort(CallLost("the server has left or failed"))

    def servers_in_use(self) -> list[RoutableServer]:
        """Return the servers that have subscriptions."""
        return [server for channel, (server, _) in self._channels.items() if channel.streams]

    def leave(self, server: RoutableServer) -> None:
        """End the subscriptions at a server that has no leader or is frozen, so that they continue at another."""
        for channel, (used, _) in [*self._channels.items()]:
            if _place(used) == _place(server):
                channel.abort(CallLost("the server does not follow a leader"))

    def probe(self) -> None:
        """Send a ping on each connection."""
        for channel in [*self._channels]:
            channel.probe()

    def close(self) -> None:
        """Close all connections."""
        for channel in [*self._channels]:
            channel.abort(CallLost("the agent stops"))

    def _on_unreachable(self, channel: Channel, failure: Failure) -> None:
        if channel in self._channels and not failure.check(CancelledError):
            self._router.failed(self._channels[channel][0])
            self._clock.callLater(0, channel.abort, ServerUnreachable(failure.getErrorMessage()))

    def _on_closed(self, channel: Channel) -> None:
        server, dialing = self._channels.pop(channel)
        if self._current.get(_place(server)) is channel:
            del self._current[_place(server)]
        if not channel.connected:
            dialing.cancel()
        elif not channel.has_settings:
            self._unsupported_until[_place(server)] = self._clock.seconds() + REFUSED_SECONDS
