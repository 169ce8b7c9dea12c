"""Divides the connections that a server relays among the datacenters, and counts their open files."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from txconsul.agent.dial_out.relay_metrics import RelayMetrics
from txconsul.agent.dial_out.targets import NoWay
from txconsul.agent.listeners.limited_network import RELAYS, LimitedNetwork
from txconsul.metrics.instruments import Level
from txconsul.net.connection_limit import ConnectionLimit
from txconsul.net.poller import BulkPoller
from txconsul.net.relay import Relay

FILES_PER_RELAY = 2


@dataclass(slots=True)
class _Use:
    """
    What a relay counts for.

    @ivar is_caller: whether the datacenter is at its near end.
    @ivar gauge: that of open connections; None until both ends are connected.
    @ivar server_ports: the limits for which its accepted connections no longer count.
    """

    datacenter: str
    is_caller: bool
    gauge: Level | None = None
    server_ports: list[ConnectionLimit] = field(default_factory=list)


class RelayShares:
    """
    The relays of one kind. A datacenter gets another one while it has fewer than remain free. So one alone gets half of
    them, and always leaves some for the next. A relay counts from its request until both of its connections are over.
    """

    def __init__(self, maximum: int, network: LimitedNetwork, metrics: RelayMetrics) -> None:
        self._maximum = maximum
        self._network = network
        self._metrics = metrics
        self._bulk_poller = BulkPoller()
        self._relays: dict[Relay, _Use] = {}
        self._counts: Counter[str] = Counter()

    def create[R: Relay](self, kind: type[R], datacenter: str, *, is_caller: bool) -> R:
        """
        Return a new relay that counts for a datacenter.

        @param is_caller: whether the request comes from that datacenter; otherwise it goes there.
        @raise NoWay: the datacenter has its share.
        """
        files = self._network.share(RELAYS)
        free = self._maximum - len(self._relays)
        free_by_files = self._network.files_left(files) // FILES_PER_RELAY
        count = self._counts[datacenter]
        if count >= min(free, free_by_files):
            self._metrics.refused(datacenter)
            advice = " by its limit of open files" if free_by_files < free else ""
            raise NoWay(f"the server relays {count} connections for {datacenter}, which is its share{advice}")
        relay = kind(self._bulk_poller, self._on_end)
        relay.on_connected = self._on_connected
        self._relays[relay] = _Use(datacenter, is_caller)
        self._counts[datacenter] += 1
        files.add(FILES_PER_RELAY)
        return relay

    def abort_all(self) -> None:
        """Abort all relays."""
        for relay in [*self._relays]:
            relay.abort()

    def _on_connected(self, relay: Relay) -> None:
        use = self._relays[relay]
        ends = (relay.near, relay.far) if use.is_caller else (relay.far, relay.near)
        use.gauge = self._metrics.connected(use.datacenter, *ends)
        for end in ends:
            if (limit := self._network.server_port_limit(end.transport)) is not None:
                limit.count -= 1
                use.server_ports.append(limit)

    def _on_end(self, relay: Relay) -> None:
        use = self._relays.pop(relay)
        self._counts[use.datacenter] -= 1
        if not self._counts[use.datacenter]:
            del self._counts[use.datacenter]
        self._network.share(RELAYS).add(-FILES_PER_RELAY)
        for limit in use.server_ports:  # each has subtracted its connection at its end
            limit.count += 1
        if use.gauge is not None:
            use.gauge.value -= 1
