"""
Calls the methods that Consul's servers offer only by gRPC: cluster peering, exported services, leadership transfer.

This module imports protobuf and hpack, which takes long. So it is imported in a thread, for the first call.

Source: Consul's C{PeeringService} and C{OperatorService}. The token and the query options are in the headers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.api.methods import peering as methods
from txconsul.api.methods.mesh.config_entries import exported_services
from txconsul.api.methods.operator.cluster import transfer_leader
from txconsul.api.rpc.grpc_methods import CONFIG_ENTRY_SERVICE, MESSAGES, PEERING_SERVICE
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import CallLost, CallTimedOut, PeerMisbehaved, RemoteError, ServerUnreachable
from txconsul.metrics.metrics import Metrics
from txconsul.net.grpc.channel import Channel, StreamingCall
from txconsul.net.grpc.framing import CallFailed
from txconsul.net.grpc.metrics import GRPCClientMetrics
from txconsul.net.grpc.server import StatusCode
from txconsul.records.base import Record
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.peering import coder
from txconsul.records.codec.protobuf import Coder, parse_message, reader
from txconsul.records.config_entry.exported_services import ResolvedExportedService
from txconsul.records.operator.raft import TransferLeaderResponse
from txconsul.records.peering import Peering, PeeringQuery, PeeringTrustBundle
from txconsul.records.query import ReadRequest
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte

#: The size limit of a response, as in Consul's agents.
_RESPONSE_BYTES_MAX = 8 << 20


class _Row(NamedTuple):
    """@ivar read: decodes the response."""

    name: str
    read: Callable[[bytes], object]
    has_index: bool = False
    service: str = PEERING_SERVICE


def _peerings(data: bytes) -> list[Record]:
    return [coder(Peering).decode(item) for item in parse_message(MESSAGES["Encoded"], data).Items]


def _bundles(data: bytes) -> list[Record]:
    return [coder(PeeringTrustBundle).decode(item) for item in parse_message(MESSAGES["Bundles"], data).Items]


def _exports(data: bytes) -> list[ResolvedExportedService]:
    read = reader(MESSAGES["ResolvedExportedService"], ResolvedExportedService)
    return [read(item) for item in parse_message(MESSAGES["Resolved"], data).Services]


_READ_ONE = _Row("PeeringRead", _peerings, has_index=True)
_ROWS = {
    methods.list_.name: _Row("PeeringList", _peerings, has_index=True),
    methods.trust_bundle.name: _Row("TrustBundleRead", lambda data: next(iter(_bundles(data)), None), has_index=True),
    methods.trust_bundles_of_service.name: _Row("TrustBundleListByService", _bundles, has_index=True),
    methods.generate_token.name: _Row("GenerateToken", lambda data: parse_message(MESSAGES["Text"], data).Text),
    methods.establish.name: _Row("Establish", lambda data: None),
    methods.delete.name: _Row("PeeringDelete", lambda data: None),
    exported_services.name: _Row("GetResolvedExportedServices", _exports, has_index=True, service=CONFIG_ENTRY_SERVICE),
    transfer_leader.name: _Row(
        "TransferLeader",
        lambda data: TransferLeaderResponse(success=True),  # a failure has an error status
        service="/hashicorp.consul.internal.operator.OperatorService/",
    ),
}


class GRPCCalls:
    """The calls, on one connection for each server."""

    def __init__(self, dialer: Dialer, clock: IReactorTime, metrics: Metrics) -> None:
        self._dialer = dialer
        self._clock = clock
        self._metrics = GRPCClientMetrics(metrics, "internal")
        #: The channels for new calls.
        self._current: dict[Peer, Channel] = {}
        #: All channels, with their attempts to connect.
        self._dialing: dict[Channel, Deferred[None]] = {}

    def call(self, peer: Peer, method: str, request: Record, token: str, timeout: float) -> Deferred[object]:
        """
        Call a method of the door.

        @param timeout: in seconds.
        @return: its result. It fails as a call of L{ConnectionPool<txconsul.rpc.pool.ConnectionPool>} does.
        """
        grpc_method = _ROWS[method]
        if grpc_method.name == "PeeringList" and isinstance(request, PeeringQuery) and request.name:
            grpc_method = _READ_ONE
        message = Coder(MESSAGES[type(request).__name__], type(request)).encode(request)
        response = _Response(grpc_method)
        path = grpc_method.service + grpc_method.name
        response.call = self._channel(peer).call(path, peer.address, message, response, _metadata(request, token))
        return response.result.addTimeout(timeout, self._clock, _raise_timed_out)

    def close(self) -> None:
        """Close all connections."""
        for channel in [*self._dialing]:
            channel.abort(CallLost("the agent stops"))

    def _channel(self, peer: Peer) -> Channel:
        channel = self._current.get(peer)
        if channel is None or not channel.accepts_calls:
            channel = self._current[peer] = Channel(self._clock, self._metrics, partial(self._on_closed, peer))
            dialing = self._dialer.dial(peer, FirstByte.GRPC, channel, on_tls_required=partial(_retire, channel))
            self._dialing[channel] = dialing
            dialing.addErrback(self._on_unreachable, channel)
        return channel

    def _on_unreachable(self, failure: Failure, channel: Channel) -> None:
        if channel in self._dialing:
            self._clock.callLater(0, channel.abort, ServerUnreachable(failure.getErrorMessage()))

    def _on_closed(self, peer: Peer, channel: Channel) -> None:
        dialing = self._dialing.pop(channel)
        if self._current.get(peer) is channel:
            del self._current[peer]
        if not channel.connected:
            dialing.cancel()


def _retire(channel: Channel) -> None:
    """Start no more calls on a channel, and end its reads, which are repeated. It closes when it is idle."""
    channel.accepts_calls = False
    for call in [*channel.streams.values()]:
        if isinstance(call.listener, _Response) and call.listener.is_read and call.number in channel.streams:
            call.cancel()
            call.listener.ended(CallLost("the connection is replaced"))


def _metadata(request: Record, token: str) -> list[tuple[str, str]]:
    metadata = [("x-consul-token", token)] if token else []
    if isinstance(request, ReadRequest) and request.options.min_query_index:
        metadata.append(("min-query-index", str(request.options.min_query_index)))
        metadata.append(("max-query-time", f"{request.options.max_query_time}ns"))
    return metadata


def _raise_timed_out(result: object, timeout: float) -> object:
    if isinstance(result, Failure) and result.check(CancelledError):
        raise CallTimedOut(f"no response within {timeout:g} s")
    return result


class _Response:
    """Receives the one response of a call; see L{txconsul.net.grpc.channel.Listener}."""

    message_bytes_max = _RESPONSE_BYTES_MAX
    call: StreamingCall

    def __init__(self, row: _Row) -> None:
        self.result: Deferred[object] = Deferred(self._cancel)
        self._row = row
        self.is_read = row.has_index
        self._message = b""

    def received(self, message: bytes) -> None:
        self._message = message

    def ended(self, error: BaseException) -> None:
        headers, result = self.call.headers, self.result
        del self.call, self.result  # both refer to this object
        if not isinstance(error, CallFailed):
            result.errback(error)
        elif error.status != StatusCode.OK:
            result.errback(RemoteError(str(error)))
        else:
            try:
                value = self._decode(headers)
            except (BadMessage, ValueError) as problem:
                result.errback(PeerMisbehaved(f"a reply to {self._row.name} cannot be read: {problem}"))
            else:
                result.callback(value)

    def _decode(self, headers: Mapping[bytes, bytes]) -> object:
        value = self._row.read(self._message)
        if not self._row.has_index:
            return value
        return ReadResponse(int(headers.get(b"index", 1)), value, known_leader=headers.get(b"knownleader") != b"false")

    def _cancel(self, _: object) -> None:
        self.call.cancel()
        del self.call, self.result
