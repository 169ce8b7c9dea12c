"""
The metrics of gRPC servers and clients.

Source: Consul's "Agent telemetry reference": C{grpc.server.*} and C{grpc.client.*}.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.metrics.metrics import Metrics


class GRPCMetrics:
    """
    The metrics of all gRPC servers of one type.

    Every call of HTTP/2 is a stream, so that each request is counted as a stream too.
    """

    def __init__(self, metrics: Metrics, server_type: str) -> None:
        """@param server_type: C{internal} for the server port, C{external} for Envoy and cluster peers."""
        self.connections = metrics.level("grpc.server.connections", server_type=server_type)
        self.streams = metrics.level("grpc.server.streams", server_type=server_type)
        self._opened = metrics.counter("grpc.server.connection.count", server_type=server_type)
        self._requests = metrics.counter("grpc.server.request.count", server_type=server_type)
        self._streams = metrics.counter("grpc.server.stream.count", server_type=server_type)

    def connected(self) -> None:
        """Count a new connection of a client."""
        self._opened.add()
        self.connections.value += 1

    def requested(self) -> None:
        """Count a new call."""
        self._requests.add()
        self._streams.add()
        self.streams.value += 1


class GRPCClientMetrics:
    """The metrics of all calls to gRPC servers of one type."""

    def __init__(self, metrics: Metrics, server_type: str) -> None:
        """@param server_type: C{internal} for the server port, C{external} for cluster peers."""
        self._connections = metrics.level("grpc.client.connections", server_type=server_type)
        self._opened = metrics.counter("grpc.client.connection.count", server_type=server_type)
        self._requests = metrics.counter("grpc.client.request.count", server_type=server_type)

    def opened(self) -> None:
        """Count a new connection."""
        self._opened.add()
        self._connections.value += 1

    def closed(self) -> None:
        """A connection has ended."""
        self._connections.value -= 1

    def requested(self) -> None:
        """Count a new call."""
        self._requests.add()

    def connected(self, ended: Deferred[None]) -> None:
        """Count a call with its own connection, which counts as open until the call has ended."""
        self.opened()
        self.requested()
        ended.addBoth(self._on_call_ended)

    def _on_call_ended(self, result: Failure | None) -> Failure | None:
        self.closed()
        return result
