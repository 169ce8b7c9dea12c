"""Counts connected relays and their bytes for each datacenter, and takes them out of the server port's count."""

from __future__ import annotations

from typing import NamedTuple

from txconsul.agent.listeners.limited_network import LimitedNetwork
from txconsul.metrics.instruments import OTHER, Level
from txconsul.metrics.metrics import Metrics
from txconsul.net.connection_limit import ConnectionLimit
from txconsul.net.relay import Relay

#: The most datacenters with series of their own. A secured cluster has fewer, but a caller can name any.
DATACENTERS_MAX = 128
#: The label C{kind}: connections to instances, and connections between the servers of two closed datacenters.
MESH, SERVER = "mesh", "server"


class _Connected(NamedTuple):
    """@ivar server_ports: the limits for which the relay's accepted connections no longer count."""

    gauge: Level
    server_ports: list[ConnectionLimit]


class RelayCounts:
    """The relays of one kind. A datacenter has no series of metrics before its first connection."""

    def __init__(self, network: LimitedNetwork, metrics: Metrics, kind: str = MESH) -> None:
        self._network = network
        self._metrics = metrics
        self._kind = kind
        self._datacenters: set[str] = set()
        self._connected: dict[Relay, _Connected] = {}

    def connected(self, relay: Relay, datacenter: str, *, is_caller: bool) -> None:
        """
        Count a relay whose ends are both connected. Its owner counts their open files in a share of its own.

        @param is_caller: whether the datacenter is at the near end; otherwise it is at the far one.
        """
        metrics, labels = self._metrics, self._labels(datacenter)
        theirs, other = (relay.near, relay.far) if is_caller else (relay.far, relay.near)
        theirs.counter = metrics.counter("dial_out.relay.rx_bytes", **labels)
        other.counter = metrics.counter("dial_out.relay.tx_bytes", **labels)
        metrics.counter("dial_out.relay.connections", **labels).add()
        gauge = metrics.level("dial_out.relay.open", **labels)
        gauge.value += 1
        limits = [limit for end in (theirs, other) if (limit := self._network.server_port_limit(end.transport))]
        for limit in limits:
            limit.count -= 1
        self._connected[relay] = _Connected(gauge, limits)

    def ended(self, relay: Relay) -> None:
        """Stop counting a relay, if it was connected."""
        if (counted := self._connected.pop(relay, None)) is not None:
            counted.gauge.value -= 1
            for limit in counted.server_ports:  # each has subtracted its connection again at its end
                limit.count += 1

    def refused(self, datacenter: str) -> None:
        """Count a connection that is refused, because the datacenter has its share."""
        self._metrics.counter("dial_out.relay.refused", **self._labels(datacenter)).add()

    def _labels(self, datacenter: str) -> dict[str, str]:
        if len(self._datacenters) < DATACENTERS_MAX:
            self._datacenters.add(datacenter)
        return {"datacenter": datacenter if datacenter in self._datacenters else OTHER, "kind": self._kind}
