"""
The xDS server for Envoy: gRPC on C{ports.grpc}, and with TLS on C{ports.grpc_tls}.

Source: Envoy's "xDS REST and gRPC protocol"; Consul's documentation of its gRPC port.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from math import inf
from typing import Any
from weakref import WeakValueDictionary

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import LogLevel

from txconsul.door.authorizer import TokenUnresolved
from txconsul.errors import BadRequest, PermissionDenied, TooManyRequests, TxconsulError
from txconsul.features.envoy import call_logs
from txconsul.features.envoy.proxies.proxy_registration import LocalRegistration, RegistrationSource
from txconsul.features.envoy.proxies.registered_proxies import RegisteredProxies
from txconsul.features.envoy.proxies.update_rate import FIRST_GATHER_SECONDS, UpdateRate
from txconsul.features.envoy.resources.delta import Deltas, read_request
from txconsul.features.envoy.resources.output import ProxyResources
from txconsul.features.envoy.xds_stream import StreamContext, XDSStream
from txconsul.metrics.metrics import Metrics
from txconsul.net.grpc.server import GRPCServer, ServerCall
from txconsul.records.operator.entrances import PROXIES
from txconsul.system.scheduling.timers import cancel
from txconsul.system.throttled_log import ThrottledLog

#: The longest time in seconds that a gateway's replaced listener waits for the clusters of the new one. With the
#: stream's wait for new queries, its service stays reachable for less than five seconds.
REPLACEMENT_SECONDS = 2.0
#: The method by which Envoy subscribes to all types of resources.
_STREAM = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
#: Maximum size of a request. It lists the resources that Envoy already has.
_REQUEST_BYTES_MAX = 4 << 20
#: Requests of a stream are handled up to this size, in all. More needs a token that may write a service.
_UNAUTHORIZED_BYTES_MAX = 256 << 10
#: What a request and each name in it count beside their bytes.
_REQUEST_BYTES, _NAME_BYTES = 1024, 64
#: Envoy's latest reasons for rejections are remembered, so that each is logged once.
_REJECTIONS_MAX = 32
#: Characters that are logged from each end of a long reason.
_REASON_END_CHARACTERS = 500
_PEM = re.compile(r"-----BEGIN[^-]*-----[^-]*")


class XDSServer:
    """
    Adds the streams of Envoys to a gRPC server.

    @ivar rate: limits the updates of all proxies.
    """

    def __init__(
        self,
        grpc: GRPCServer,
        registered: RegisteredProxies,
        clock: IReactorTime,
        metrics: Metrics,
        *,
        from_catalog: Callable[[str, str, Callable[[], object]], RegistrationSource | None],
        logs: call_logs.EnvoyLogs,
        updates_per_second: float = inf,
    ) -> None:
        """@param from_catalog: takes the name of a node and a proxy's id. It returns None for proxies of this agent."""
        self._from_catalog = from_catalog
        self.rate = UpdateRate(updates_per_second, clock)
        self._sources = sources = registered.watches.sources
        self._context = StreamContext(
            sources,
            UpdateRate(0, clock, FIRST_GATHER_SECONDS),
            self.rate,
            registered.watches,
            WeakValueDictionary(),
            self._registration_source,
            registered,
            metrics.entrances[PROXIES],
            logs,
        )
        grpc.conversations = {**grpc.conversations, _STREAM: self._accept_stream, call_logs.STREAM: logs.accept}
        self._log = ThrottledLog(clock, "txconsul.agent")
        self._metrics = _XDSMetrics(metrics, clock.seconds)

    def _accept_stream(self, stream: ServerCall) -> _Envoy:
        return _Envoy(stream, self._context, self._metrics, self._log)

    def _registration_source(self, node: Any, changed: Callable[[], object]) -> RegistrationSource:
        """
        Return the source of a proxy's registration.

        @param node: Envoy's C{Node}.
        """
        name = node.metadata.fields.get("node_name")
        source = None if name is None else self._from_catalog(name.string_value, node.id, changed)
        return source or LocalRegistration(self._sources, node.id, changed)


class _XDSMetrics:
    """
    The metrics of the xDS server.

    @ivar streams: the connected proxies; C{without_token}: those of them that have sent no token.
    @ivar started: how long a proxy waits for its first configuration.
    """

    def __init__(self, metrics: Metrics, seconds: Callable[[], float]) -> None:
        self.seconds = seconds
        self.streams = metrics.level("xds.server.streams", version="v3")
        self.without_token = metrics.level("xds.server.streamsUnauthenticated")
        self.started = metrics.sample("xds.server.streamStart")


def _redact(reason: str) -> str:
    """Shorten Envoy's reason for a rejection for the log. It may quote the whole resource, with its private key."""
    reason = _PEM.sub("", reason)
    if len(reason) > 2 * _REASON_END_CHARACTERS:
        return f"{reason[:_REASON_END_CHARACTERS]} ... {reason[-_REASON_END_CHARACTERS:]}"
    return reason


class _Envoy:
    """One connected Envoy; see L{txconsul.net.grpc.framing.Conversation}."""

    message_bytes_max = _REQUEST_BYTES_MAX

    def __init__(self, stream: ServerCall, context: StreamContext, metrics: _XDSMetrics, log: ThrottledLog) -> None:
        self._log = log
        self._metrics = metrics
        self._started_at: float | None = metrics.seconds()
        self._has_token = "x-consul-token" in stream.metadata
        metrics.streams.value += 1
        metrics.without_token.value += not self._has_token
        self._stream = stream
        self._context = context
        self._deltas = Deltas()
        self._updates: XDSStream | None = None
        self._id = ""
        self._allowance: float = _UNAUTHORIZED_BYTES_MAX
        self._is_stopped = False
        self._rejections: deque[str] = deque(maxlen=_REJECTIONS_MAX)
        self._replacing: IDelayedCall | None = None

    def received(self, message: bytes) -> Deferred[None] | None:
        """Handle the next message."""
        try:
            self._count(len(message) + _REQUEST_BYTES)
            request = read_request(message)
            name_lists = (
                request.resource_names_subscribe,
                request.resource_names_unsubscribe,
                request.initial_resource_versions,
            )
            self._count(sum(map(len, name_lists)) * _NAME_BYTES)
        except TokenUnresolved as unresolved:
            return unresolved.known.addCallback(lambda _: None if self._is_stopped else self.received(message))
        self._handle(request)
        return None

    def _count(self, size: int) -> None:
        """@raise PermissionDenied: the stream has had too much for a token that may write no service."""
        self._allowance -= size
        if self._allowance >= 0:
            return
        decision = self._context.sources.authorizer(self._stream.metadata.get("x-consul-token", "")).decision
        if decision is not None and not decision.writes_service:
            raise PermissionDenied("Permission denied: a request of this size needs the permission 'service:write'")
        self._allowance = inf

    def _handle(self, request: Any) -> None:
        secrets_before = self._deltas.earlier_secrets
        rejection = _redact(self._deltas.handle_request(request))
        if rejection and rejection not in self._rejections:
            self._rejections.append(rejection)
            self._log.warn(None, "Envoy rejected its configuration proxy={id}: {error}", id=self._id, error=rejection)
        if not self._id:
            self._id = request.node.id
            if not self._id:
                raise BadRequest("the first request must name the proxy: node.id")
            token = self._stream.metadata.get("x-consul-token", "")
            self._updates = XDSStream(request.node, token, self._context, self._send, self._refuse, self._deltas)
            self._log.info(None, "Envoy connected proxy={id}", id=self._id)
        elif self._updates is not None and (
            self._deltas.earlier_secrets != secrets_before or self._deltas.lacks_rules_for(request)
        ):
            self._updates.schedule_update()
        if self._updates is not None:
            self._updates.update_entrance()
        self._stream.wake()

    def _refuse(self, error: TxconsulError) -> None:
        level = LogLevel.info if isinstance(error, TooManyRequests) else LogLevel.warn  # it goes to another server
        self._log.emit(level, None, "Envoy gets no configuration proxy={id}: {error}", id=self._id, error=error)
        self._stream.fail(error)

    def _send(self, config: ProxyResources) -> bool:
        if self._started_at is not None:
            self._metrics.started.add((self._metrics.seconds() - self._started_at) * 1000)
            self._started_at = None
        is_changed = self._deltas.change(config.resources)
        self._time_replacement()
        self._stream.wake()
        return is_changed

    def next(self) -> bytes | None:
        """Return the next message to send."""
        message = self._deltas.next()
        self._time_replacement()
        return message

    def _time_replacement(self) -> None:
        """Run a timer for as long as a listener waits to be replaced."""
        if not self._deltas.replaced_listeners():
            cancel(self._replacing)
            self._replacing, self._deltas.is_replacement_overdue = None, False
        elif self._replacing is None and not self._is_stopped:
            self._replacing = self._context.sources.clock.callLater(REPLACEMENT_SECONDS, self._replace_now)

    def _replace_now(self) -> None:
        self._deltas.is_replacement_overdue = True
        self._stream.wake()

    def finished(self) -> None:
        """Envoy has ended its stream."""
        self._stream.end()

    def stop(self) -> None:
        """Cancel the timer and the updates of a stream whose connection was lost."""
        self._is_stopped = True
        cancel(self._replacing)
        self._replacing = None  # a timer that has fired still refers to this object
        self._metrics.streams.value -= 1
        self._metrics.without_token.value -= not self._has_token
        if self._updates is not None:
            self._updates.stop()
            self._updates = None  # it refers to this object
