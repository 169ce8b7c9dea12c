"""C{/v1/txconsul/mesh/subscribe}: the stream of a Python program in the mesh."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from txconsul.api.http.actions import API, RouteCall
from txconsul.api.http.request_dispatch import own_token
from txconsul.api.http.route_definition import Route, calls, read_body
from txconsul.api.methods.mesh import subscriptions
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.mesh.subscriptions import PATH, MeshSubscribeRequest

#: Without the last header, nginx holds updates back until its buffer is full.
_HEAD = b"Content-Type: application/x-ndjson\r\nCache-Control: no-store\r\nX-Accel-Buffering: no\r\n"


def _subscribe_request(api: API, call: RouteCall, request: Request) -> MeshSubscribeRequest:
    return replace(read_body(MeshSubscribeRequest, request.body), datacenter="", token=own_token(request))


def _render_stream(api: API, call: RouteCall, lines: Iterator[object]) -> HTTPResponse:
    return HTTPResponse(200, api.settings.common_head + _HEAD, lines)


ROUTES = [Route(PATH.encode(), {"POST": calls(subscriptions.subscribe, _subscribe_request, _render_stream)})]
