"""Tries a consistent read, for C{/readyz} and the doctor."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import within
from txconsul.api.methods.catalog.reads import node_services
from txconsul.door.door_context import DoorContext, NextHop
from txconsul.door.method_registry import call_method
from txconsul.errors import (
    CallLost,
    LeadershipLost,
    NoLeader,
    RetryLater,
    ServerUnreachable,
    TooManyRequests,
)
from txconsul.net.shared_results import SharedResults
from txconsul.records.catalog.requests import NodeSpecificRequest
from txconsul.records.query import ITSELF, Context, QueryOptions

if TYPE_CHECKING:
    from txconsul.raft.runner.consensus import Consensus

#: A probe without a result after so many seconds has failed. A server's report must not take much longer.
PROBE_SECONDS = 2.5
#: Seconds for which a result is used again.
RESULT_SECONDS = 1.5
#: Seconds before the second attempt, if the leader has just changed, or a server has stopped.
RETRY_SECONDS = 0.4
#: A consistent read of a node that does not exist. It needs no permission, and Consul's servers have it.
_READ = NodeSpecificRequest(node="txconsul probe", options=QueryOptions(require_consistent=True))


class ReadProbe:
    """Tests whether this agent can serve reads. All requests share the result."""

    def __init__(self, context: DoorContext, consensus: Consensus | None, routing: Routing) -> None:
        """
        Prepare the probe of one agent.

        @param consensus: None in a client agent.
        """
        self._context, self._clock, self._consensus, self._routing = context, context.clock, consensus, routing
        self._reads: SharedResults[bool] = SharedResults(self._clock, lambda _: RESULT_SECONDS, 2 * PROBE_SECONDS)

    def can_read(self) -> Deferred[bool]:
        """
        Try a consistent read, and return whether it worked. A read that a rate limit refuses counts as working, because
        it has reached a server.
        """
        return self._reads.get(None, lambda: Deferred.fromCoroutine(self._can_read()))

    async def _can_read(self) -> bool:
        try:
            await within(PROBE_SECONDS, self._clock, Deferred.fromCoroutine(self.twice(self.read)))
        except Exception as error:  # a user's request would fail with it, too
            return isinstance(error, TooManyRequests | RetryLater)
        return True

    async def twice(self, attempt: Callable[[], Awaitable[bool | None]]) -> bool | None:
        """
        Make an attempt, and repeat it once if the leader has changed or one server was lost. Neither is a failure.
        """
        try:
            return await attempt()
        except NoLeader, LeadershipLost, ServerUnreachable, CallLost:
            if self._consensus is not None and not self._consensus.leader_id:
                raise
        await deferLater(self._clock, RETRY_SECONDS)
        return await attempt()

    async def read(self, datacenter: str = "") -> None:
        """
        Read as a user does. The door would hold the request while there is no leader, and repeat one that a rate limit
        refuses. So the door gets only the requests that this server can serve.
        """
        own_status = self._context.status
        request = replace(_READ, datacenter=datacenter or own_status.datacenter)
        if datacenter or not own_status.is_server:
            next_hop = NextHop.DATACENTER if datacenter else NextHop.SERVER
            await self._routing.forwarder.send(next_hop, node_services.name, request, Context())
        elif own_status.leader_known:
            await call_method(self._context.ask, node_services, request, ITSELF)
        else:
            raise NoLeader()
