"""C{/v1/txconsul/timeline}. Consul has no such path."""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, RouteCall
from txconsul.api.http.catalog.failing import limit_of
from txconsul.api.http.route_definition import Route, calls, datacenter
from txconsul.api.methods.operator.timeline import datacenter_timeline
from txconsul.net.http_server.request import Request
from txconsul.records.operator.timeline import TimelineRequest


def _request(api: API, call: RouteCall, request: Request) -> TimelineRequest:
    target = call.target
    return TimelineRequest(datacenter=datacenter(api, target), token=call.context.token, limit=limit_of(target))


ROUTES = [Route(b"/v1/txconsul/timeline", {"GET": calls(datacenter_timeline, _request, tenancy=IGNORED)})]
