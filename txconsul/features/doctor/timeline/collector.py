"""Responds to requests for the timeline. It needs no leader, and waits only briefly for a silent server."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, DeferredList

from txconsul.agent.pools.pools import Pools
from txconsul.agent.routing.routing import Routing
from txconsul.agent.timed_calls import HEAD_START_SECONDS, AllFailed, first_result, raise_own_class, within
from txconsul.api.methods.operator.timeline import datacenter_timeline, server_timeline
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import as_server, call_method
from txconsul.errors import NoPathToDatacenter, NotFound, PermissionDenied, Unavailable, drop_frames, is_unknown_method
from txconsul.features.doctor.reports.reporter import servers_in
from txconsul.features.doctor.timeline.merging import merge
from txconsul.records.operator.timeline import ServerTimeline, Timeline, TimelineRequest
from txconsul.records.query import Context
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts

if TYPE_CHECKING:
    from txconsul.features.doctor.timeline.recorder import TimelineRecorder

#: Seconds for the record of one server.
RECORD_SECONDS = 1.5
#: Seconds for the timeline of another datacenter. A client agent waits a little longer than its servers.
REMOTE_SECONDS = 3.5
NO_TIMELINE = "The servers have no timeline: they run Consul"


class TimelineCollector:
    """Asks the servers for their timelines; see L{txconsul.door.agent_context.TimelineSource}."""

    def __init__(
        self,
        recorder: TimelineRecorder | None,
        pools: Pools,
        routing: Routing,
        context: DoorContext,
        wall_ns: Callable[[], int],
    ) -> None:
        """
        Prepare to collect.

        @param recorder: None in a client agent.
        """
        self._recorder = recorder
        self._pools = pools
        self._routing = routing
        self._context = context
        self._datacenter = context.status.datacenter
        self._wall_ns = wall_ns

    def own(self, authorizer: Authorizer, limit: int) -> Deferred[ServerTimeline]:
        """Return what this server has recorded, as far as a token may read it."""
        assert self._recorder is not None
        return self._context.slices.run(self._recorder.read(authorizer, limit))

    async def collect(self, request: TimelineRequest) -> Timeline:
        """Return the timeline of a datacenter, from all its servers that respond."""
        request = replace(request, datacenter=request.datacenter or self._datacenter)
        servers, this_server = servers_in(self._pools.lan.core.members, self._datacenter), as_server(self._context)
        if this_server is None:
            return await self._forward(servers, request, REMOTE_SECONDS + 2 * HEAD_START_SECONDS)
        if request.datacenter == self._datacenter:
            return await self._ask_all(servers, request)
        wan = self._pools.wan
        servers = [] if wan is None or wan.node is None else servers_in(wan.node.members, request.datacenter)
        if not servers:
            raise NoPathToDatacenter()
        if request.token and not this_server.status.caught_up:
            raise Unavailable("This server cannot check yet whether the token may leave its datacenter")
        if (stored := this_server.store.tables.acl.tokens.rows.get(request.token)) is not None and stored.local:
            request = replace(request, token="")  # as for other requests: it is valid only here
        return await self._forward(servers, request, REMOTE_SECONDS)

    def _ask(self, server: ServerParts, method: str, request: TimelineRequest) -> Deferred[Any]:
        return self._routing.forwarder.ask(server, method, request, request.token).addErrback(raise_own_class)

    async def _forward(self, servers: Sequence[ServerParts], request: TimelineRequest, seconds: float) -> Timeline:
        capable = sorted(
            [one for one in servers if one.has_extensions], key=lambda server: server.status is not MemberStatus.ALIVE
        )
        if servers and not capable:
            raise NotFound(NO_TIMELINE)
        attempts = [partial(self._ask, server, datacenter_timeline.name, request) for server in capable]
        try:
            result: Timeline = await first_result(attempts, seconds, self._context.clock, HEAD_START_SECONDS)
        except AllFailed as failure:
            raise _explain(failure.errors) from None
        return result

    async def _ask_all(self, servers: Sequence[ServerParts], request: TimelineRequest) -> Timeline:
        """Merge the timelines of all servers. Each checks the token itself, so this works just after a restart too."""
        context = self._context
        other_servers = [server for server in servers if server.name != context.own_name]
        calls: list[Deferred[Any]] = [
            call_method(context.ask, server_timeline, request, Context(token=request.token, source="timeline"))
        ]
        calls += [
            self._ask(server, server_timeline.name, request)
            for server in other_servers
            if server.has_extensions and server.status is MemberStatus.ALIVE
        ]
        results = await DeferredList([within(RECORD_SECONDS, context.clock, one) for one in calls], consumeErrors=True)
        records = [result for succeeded, result in results if succeeded]
        errors = [result.value for succeeded, result in results if not succeeded]
        for succeeded, result in results:
            if not succeeded:
                drop_frames(result)
        if not results[0][0] and isinstance(errors[0], PermissionDenied):
            raise errors[0]
        if not records:
            raise _explain(errors)
        merged = merge(records, request.limit, self._wall_ns())
        missing = [server.name for server in servers if server.name not in merged.servers]
        return replace(merged, datacenter=self._datacenter, missing_servers=tuple(missing))


def _explain(errors: Sequence[BaseException]) -> BaseException:
    """Return the error to respond with, given the errors of all servers that were asked for a timeline."""
    unsupported = [error for error in errors if is_unknown_method(error) or NO_TIMELINE in str(error)]
    if errors and len(unsupported) == len(errors):
        return NotFound(NO_TIMELINE)
    for error in errors:
        if isinstance(error, PermissionDenied | NoPathToDatacenter):
            return error
    causes = [str(error) for error in errors if error not in unsupported]
    return Unavailable("No server has responded with its timeline" + (f": {causes[0]}" if causes else ""))
