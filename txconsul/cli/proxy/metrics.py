"""
The metrics of a proxy's connections.

Source: Consul's documentation of the built-in proxy's metrics.
"""

from __future__ import annotations

from txconsul.metrics.metrics import Metrics


class Traffic:
    """
    The metrics of one listener.

    @ivar connections: that are open now.
    @ivar received: bytes from its clients.
    @ivar sent: bytes to its clients.
    """

    def __init__(self, metrics: Metrics, direction: str, **labels: str) -> None:
        """@param direction: C{inbound} or C{upstream}."""
        self.connections = metrics.level(f"{direction}.conns", **labels)
        self.received = metrics.counter(f"{direction}.rx_bytes", **labels)
        self.sent = metrics.counter(f"{direction}.tx_bytes", **labels)
