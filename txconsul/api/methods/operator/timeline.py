"""The timeline of a datacenter. Consul has no such methods."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.catalog.failing import require_limit
from txconsul.door.agent_context import require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, server
from txconsul.records.catalog.failing import HISTORY_ROWS_MAX
from txconsul.records.operator.timeline import ServerTimeline, Timeline, TimelineRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

_STARTING = "The agent is still starting"


def _limit(request: TimelineRequest) -> int:
    require_limit(request.limit)
    return min(request.limit, HISTORY_ROWS_MAX)


@server("Operator.ServerTimeline", TimelineRequest, reply=ServerTimeline)
def server_timeline(
    server: ServerContext, request: TimelineRequest, authorizer: Authorizer
) -> Deferred[ServerTimeline]:
    """What this server has recorded."""
    authorizer.require("read", "operator")
    return require_part(server.agent.timeline, _STARTING).own(authorizer, _limit(request))


@server("Operator.Timeline", TimelineRequest, Rule.AGENT, checks_token=False, reply=Timeline)
async def datacenter_timeline(server: DoorContext, request: TimelineRequest, authorizer: Authorizer) -> Timeline:
    """The events and the load of a datacenter. Each server checks the token for its own part."""
    request = replace(request, limit=_limit(request))
    return await require_part(server.agent.timeline, _STARTING).collect(request)
