"""
C{/v1/event/}: user events.

Source: Consul's documentation of the event HTTP API.
"""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.python.failure import Failure

from txconsul.api.http.actions import API, IGNORED, RouteCall
from txconsul.api.http.request_target import RequestTarget, read_wait
from txconsul.api.http.responses import HIDDEN, json_value
from txconsul.api.http.route_definition import Route, calls, datacenter, reads, required_name
from txconsul.api.methods.agent import events
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.event import EventListRequest, FireRequest, UserEvent
from txconsul.records.query import QueryOptions


def _fire_request(api: API, call: RouteCall, request: Request) -> FireRequest:
    name, target = required_name(call.path_suffix, "name"), call.target
    event = UserEvent(
        name=name,
        payload=request.body or None,
        node_filter=target.get("node"),
        service_filter=target.get("service"),
        tag_filter=target.get("tag"),
    )
    return FireRequest(to=datacenter(api, target), event=event, token=call.context.token)


_FIRE = calls(events.fire, _fire_request, tenancy=IGNORED)


def _serve_fire(api: API, call: RouteCall, request: Request) -> Deferred[HTTPResponse]:
    deferred: Deferred[Any] = maybeDeferred(_FIRE.serve, api, call, request)
    return deferred.addErrback(_translate_unknown_token)


def _translate_unknown_token(failure: Failure) -> Failure:
    """Firing an event with an unknown token has status 500 instead of 403, as in Consul."""
    unknown = failure.check(PermissionDenied) and PermissionDenied.text not in str(failure.value)
    return Failure(InvalidRequest(str(failure.value))) if unknown else failure


def _list_request(api: API, target: RequestTarget, rest: bytes) -> EventListRequest:
    wait, index = read_wait(target)
    return EventListRequest(name=target.get("name"), options=QueryOptions(min_query_index=index, max_query_time=wait))


def _render_list(api: API, call: RouteCall, result: ReadResponse[object]) -> HTTPResponse:
    """Render the agent's recent events. Of the query metadata, they have only the index."""
    head = b"X-Consul-Index: %d\r\n" % result.index
    return json_value(api.settings, result.value, call.pretty, head + HIDDEN if result.hidden else head)


ROUTES = [
    Route(b"/v1/event/fire/", {"PUT": _FIRE._replace(serve=_serve_fire)}),
    Route(
        b"/v1/event/list", {"GET": reads(events.list_, _list_request, _render_list, IGNORED, uses_cache_control=False)}
    ),
]
