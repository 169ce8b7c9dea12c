"""The leader's gauges of failed agents and of services that get no requests. Consul has no such metrics."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf, nan

from twisted.logger import Logger

from txconsul.api.methods.catalog.failing import count_failures
from txconsul.door.server_context import ServerContext
from txconsul.metrics.metrics import Gauge

#: The least seconds between two counts.
PAUSE_SECONDS = 5.0


class HealthGauges:
    """
    Reports the last count, and starts the next one in the background if the catalog has changed. So a scrape does not
    wait for the catalog. The agent itself reads its gauges every ten seconds, which keeps the count current.
    """

    _log = Logger("txconsul.leader")

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._counts: tuple[float, float] = nan, nan
        self._counted_index: int | None = None
        self._next_count = -inf

    def gauges(self) -> Iterator[Gauge]:
        """Yield the gauges. They have a value only on the leader."""
        server = self._server
        index = server.store.catalog.everything_index()
        if not server.status.is_leader:
            self._counts, self._counted_index = (nan, nan), None
        elif index != self._counted_index and server.clock.seconds() >= self._next_count:
            self._counted_index, self._next_count = index, inf
            counting = server.slices.queue(count_failures(server.store)).addCallback(self._keep)
            counting.addErrback(lambda reason: self._log.failure("Cannot count the failures in the catalog", reason))
            counting.addCallback(self._pause)
        labels = (("datacenter", server.status.datacenter),)
        yield Gauge("health.failed_agents", self._counts[0], labels)
        yield Gauge("health.failed_services", self._counts[1], labels)

    def _keep(self, counts: tuple[int, int]) -> None:
        self._counts = counts

    def _pause(self, _: None) -> None:
        self._next_count = self._server.clock.seconds() + PAUSE_SECONDS
