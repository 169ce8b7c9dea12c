"""Counts relayed connections and their bytes for each datacenter."""

from __future__ import annotations

from txconsul.metrics.instruments import OTHER, Level
from txconsul.metrics.metrics import Metrics
from txconsul.net.relay import RelayProtocol

#: The most datacenters with series of their own. A secured cluster has fewer, but a caller can name any.
DATACENTERS_MAX = 128
#: The label C{kind}: connections to instances, and connections between the servers of two closed datacenters.
MESH, SERVER = "mesh", "server"


class RelayMetrics:
    """The metrics of one kind of relayed connections. A datacenter has no series before its first connection."""

    def __init__(self, metrics: Metrics, kind: str = MESH) -> None:
        self._metrics = metrics
        self._kind = kind
        self._datacenters: set[str] = set()

    def connected(self, datacenter: str, towards_it: RelayProtocol, other: RelayProtocol) -> Level:
        """
        Count a connection, and from now on the bytes of its two ends.

        @param towards_it: the end whose connection leads to the datacenter.
        @return: the gauge of open connections, from which the caller subtracts this one at its end.
        """
        metrics, labels = self._metrics, self._labels(datacenter)
        metrics.counter("dial_out.relay.connections", **labels).add()
        towards_it.counter = metrics.counter("dial_out.relay.rx_bytes", **labels)
        other.counter = metrics.counter("dial_out.relay.tx_bytes", **labels)
        level = metrics.level("dial_out.relay.open", **labels)
        level.value += 1
        return level

    def refused(self, datacenter: str) -> None:
        """Count a connection that is refused, because the datacenter has its share."""
        self._metrics.counter("dial_out.relay.refused", **self._labels(datacenter)).add()

    def _labels(self, datacenter: str) -> dict[str, str]:
        if len(self._datacenters) < DATACENTERS_MAX:
            self._datacenters.add(datacenter)
        return {"datacenter": datacenter if datacenter in self._datacenters else OTHER, "kind": self._kind}
