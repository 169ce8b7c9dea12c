"""Divides the connections that a server relays among the datacenters, and counts their open files."""

from __future__ import annotations

from collections import Counter
from functools import partial

from txconsul.agent.dial_out.relay_counts import RelayCounts
from txconsul.agent.dial_out.targets import NoWay
from txconsul.agent.listeners.limited_network import RELAYS, LimitedNetwork
from txconsul.net.poller import BulkPoller
from txconsul.net.relay import Relay

FILES_PER_RELAY = 2


class RelayShares:
    """
    The relays of one kind. A datacenter gets another one while it has fewer than remain free. So one alone gets half of
    them, and leaves some for the next. A relay counts from its request until both of its connections are over.
    """

    def __init__(self, maximum: int, network: LimitedNetwork, counts: RelayCounts) -> None:
        self._maximum = maximum
        self._network = network
        self._counts = counts
        self._bulk_poller = BulkPoller()
        #: Each with the datacenter for which it counts.
        self._relays: dict[Relay, str] = {}
        self._by_datacenter: Counter[str] = Counter()

    def create[R: Relay](self, kind: type[R], datacenter: str, *, is_caller: bool) -> R:
        """
        Return a new relay that counts for a datacenter.

        @param is_caller: whether the request comes from that datacenter; otherwise it goes there.
        @raise NoWay: the datacenter has its share.
        """
        files = self._network.share(RELAYS)
        free = self._maximum - len(self._relays)
        free_by_files = self._network.files_left(files) // FILES_PER_RELAY
        count = self._by_datacenter[datacenter]
        if count >= min(free, free_by_files):
            self._counts.refused(datacenter)
            cause = " by its limit of open files" if free_by_files < free else ""
            raise NoWay(f"the server relays {count} connections for {datacenter}, which is its share{cause}")
        relay = kind(self._bulk_poller, self._on_end)
        relay.on_connected = partial(self._counts.connected, datacenter=datacenter, is_caller=is_caller)
        self._relays[relay] = datacenter
        self._by_datacenter[datacenter] += 1
        files.add(FILES_PER_RELAY)
        return relay

    def abort_all(self) -> None:
        """Abort all relays."""
        for relay in [*self._relays]:
            relay.abort()

    def _on_end(self, relay: Relay) -> None:
        datacenter = self._relays.pop(relay)
        self._by_datacenter[datacenter] -= 1
        if not self._by_datacenter[datacenter]:
            del self._by_datacenter[datacenter]
        self._network.share(RELAYS).add(-FILES_PER_RELAY)
        self._counts.ended(relay)
