"""C{GET /v1/catalog/datacenters?relayed}: the datacenters to which mesh calls from this agent go through servers."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred

from txconsul.api.http.actions import API, Action, RouteCall
from txconsul.door.read_responses import ReadResponse
from txconsul.net.http_server.request import Request


def with_relayed_variant(listing: Action) -> Action:
    """Return the action that lists datacenters, extended by C{?relayed}."""

    async def relayed_names(api: API, call: RouteCall, request: Request) -> list[str]:
        result: Any = await maybeDeferred(listing.serve, api, call, request)
        names = result.value if isinstance(result, ReadResponse) else result  # the agent's cache wraps the list
        reachable = api.reachable
        return [name for name in names if reachable is not None and (await reachable.is_relayed(name, 0)).value]

    def serve(api: API, call: RouteCall, request: Request) -> Deferred[list[str]]:
        return Deferred.fromCoroutine(relayed_names(api, call, request))

    return listing._replace(variants=(("relayed", listing._replace(serve=serve)),))
