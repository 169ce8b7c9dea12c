"""
The rate limits of an agent's requests: one set for its own requests and its clients, one for RPC from other agents.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.all_methods import METHODS
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.dispatcher import Door
from txconsul.door.method_registry import as_server
from txconsul.door.rate_limits import ClientRateLimit, LimitedRequests, RateLimiter, ServerRateLimits, TokenLookups
from txconsul.metrics.metrics import Metrics
from txconsul.records.config_entry.rate_limits import LIMIT_KINDS
from txconsul.records.operator.doctor import LimitedCount, RequestCounts
from txconsul.records.operator.entrances import LIMIT, RPC, EntranceFailure
from txconsul.rpc.router import RoutableServer
from txconsul.state.db.watches import config_entries

if TYPE_CHECKING:
    from txconsul.agent.listeners.limit_entries import LimitEntries
    from txconsul.door.address_limits import ServerSources
    from txconsul.door.server_context import ServerContext


class RateLimiters:
    """
    See L{txconsul.door.rate_limits}. A server also follows the config entries that set limits.

    @param servers: returns the other servers of all datacenters.
    @ivar own: for this agent and its clients.
    @ivar others: for requests on the server port.
    """

    def __init__(
        self,
        configuration: AgentConfiguration,
        door: Door,
        seconds: Callable[[], float],
        metrics: Metrics,
        servers: Callable[[], Iterable[RoutableServer]] = tuple,
    ) -> None:
        self._agent = agent = door.context
        self._server = as_server(agent) if configuration.server else None
        self._settings = configuration.limits
        self._seconds = seconds
        self._servers = servers
        self._calls = ClientRateLimit(METHODS, seconds, metrics)
        self._requests = ServerRateLimits(METHODS, lambda: agent.status.is_leader, seconds, metrics)
        self._limited = LimitedRequests(seconds, metrics)
        self._lookups = TokenLookups(agent)
        self._entries: LimitEntries | None = None
        self._on_address_limits: Callable[[bool], object] = lambda has_any: None
        self.own = RateLimiter(door, (), self._limited, self._lookups)
        self.others = RateLimiter(door, (), self._limited, self._lookups)
        self._follow_entries()
        metrics.entrances.checks.append(self._refusing_all)

    def change(self, configuration: AgentConfiguration) -> None:
        """Apply C{limits.rpc_rate}, C{limits.rpc_max_burst} and, on a server, C{limits.request_limits}."""
        self._settings = configuration.limits
        self._update()

    def on_address_limits(self, callback: Callable[[bool], object]) -> None:
        """Call back now and after each change, with whether requests are limited by their address."""
        self._on_address_limits = callback
        self._update()

    def _refusing_all(self) -> list[EntranceFailure]:
        errors = [*self._calls.refusing_all(), *self._requests.refusing_all()]
        return [EntranceFailure(entrance=RPC, cause=LIMIT, error="; ".join(errors))] if errors else []

    def _follow_entries(self) -> None:
        if self._server is not None:
            self._server.store.derived.wait([*map(config_entries, LIMIT_KINDS)], self._follow_entries)
        self._update()

    def _update(self) -> None:
        settings = self._settings
        self._calls.change(settings.rpc_rate, settings.rpc_max_burst)
        if self._server is not None and not self._apply_entries(self._server):
            self._requests.change(
                settings.request_mode,
                settings.request_read_rate,
                settings.request_write_rate,
                settings.token_read_rate,
                settings.token_write_rate,
            )
        by_address = [limits for limits in self._entries.by_address if limits.on] if self._entries else []
        # What one address sends beyond its limit must not use up the limit of all.
        self.others.limits = (*by_address, self._requests)
        self.own.limits = (*by_address, self._calls, self._requests)
        if self.own.exemptions is None and any(limit.on for limit in self.own.limits):
            from txconsul.door.limit_exemptions import LimitExemptions

            exemptions = LimitExemptions(self._agent, self._lookups, self._server_addresses.has_sent)
            self.own.exemptions = self.others.exemptions = exemptions
        self.own.update()
        self.others.update()
        self._on_address_limits(bool(by_address))

    def _apply_entries(self, server: ServerContext) -> bool:
        """Apply the config entries for limits, and return whether one of them replaces C{limits.request_limits}."""
        kinds = LIMIT_KINDS if self._settings.uses_limit_entries else ()
        entries = [entry for kind in kinds for entry in server.store.config_entries.list(kind)]
        if entries and self._entries is None:
            from txconsul.agent.listeners.limit_entries import LimitEntries

            self._entries = LimitEntries(self._requests, self._server_addresses.has_sent, self._seconds)
            server.refusing_limits = self._entries.refusing
        return self._entries is not None and self._entries.apply(entries)

    @cached_property
    def _server_addresses(self) -> ServerSources:
        from txconsul.door.address_limits import ServerSources

        return ServerSources(lambda: [server.address for server in self._servers()], self._seconds)

    async def add_limited(self, counting: Deferred[RequestCounts]) -> RequestCounts:
        """Count the requests that exceed a limit until C{counting} fires, and add them to its result."""
        counter = self._limited.counters[counting] = Counter()
        try:
            counts = await counting
        finally:
            del self._limited.counters[counting]
        rows = [
            LimitedCount(accessor_id=accessor, limit=limit, requests=count)
            for (accessor, limit), count in counter.most_common()
        ]
        return replace(counts, limited=tuple(rows))
