"""
The rate limits of an agent's requests: one set for its own requests and its clients, one for RPC from other agents.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.agent.configuration.agent_configuration import AgentConfiguration
from txconsul.door.dispatcher import Door
from txconsul.door.rate_limits import ClientRateLimit, LimitedRequests, RateLimiter, ServerRateLimits, TokenLookups
from txconsul.endpoints.methods import METHODS
from txconsul.metrics.metrics import Metrics
from txconsul.records.operator.doctor import LimitedCount, RequestCounts


class RateLimiters:
    """
    See L{txconsul.door.rate_limits}.

    @ivar own: for this agent and its clients.
    @ivar others: for requests on the server port.
    """

    def __init__(
        self, configuration: AgentConfiguration, door: Door, seconds: Callable[[], float], metrics: Metrics
    ) -> None:
        server = door.context
        self._calls = ClientRateLimit(METHODS, seconds, metrics)
        self._requests = ServerRateLimits(METHODS, lambda: server.status.is_leader, seconds, metrics)
        self._limited = LimitedRequests(seconds, metrics)
        lookups = TokenLookups(server)
        self.own = RateLimiter(door, (self._calls, self._requests), self._limited, lookups)
        self.others = RateLimiter(door, (self._requests,), self._limited, lookups)
        self.change(configuration)

    def change(self, configuration: AgentConfiguration) -> None:
        """Apply C{limits.rpc_rate}, C{limits.rpc_max_burst} and, on a server, C{limits.request_limits}."""
        limits = configuration.limits
        self._calls.change(limits.rpc_rate, limits.rpc_max_burst)
        if configuration.server:
            self._requests.change(
                limits.request_mode,
                limits.request_read_rate,
                limits.request_write_rate,
                limits.token_read_rate,
                limits.token_write_rate,
            )
        self.own.update()
        self.others.update()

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
