"""C{/v1/operator/datacenter/NAME}."""

from __future__ import annotations

from txconsul.api.actions import API, IGNORED, RouteCall
from txconsul.api.responses import json_value
from txconsul.api.route_definition import Route, calls, datacenter, decode_path
from txconsul.errors import BadRequest
from txconsul.http.request import Request
from txconsul.http.response import HTTPResponse
from txconsul.methods.secure.datacenters import forget
from txconsul.records.secure.datacenters import ForgetDatacenterRequest


def _forget_request(api: API, call: RouteCall, request: Request) -> ForgetDatacenterRequest:
    if not call.path_suffix:
        raise BadRequest("Missing datacenter name")
    return ForgetDatacenterRequest(datacenter=datacenter(api, call.target), name=decode_path(call.path_suffix).lower())


def _render_forgotten(api: API, call: RouteCall, _: object) -> HTTPResponse:
    return json_value(api.settings, True, call.pretty)


ROUTES = [
    Route(b"/v1/operator/datacenter/", {"DELETE": calls(forget, _forget_request, _render_forgotten, tenancy=IGNORED)})
]
