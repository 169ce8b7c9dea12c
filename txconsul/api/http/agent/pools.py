"""
C{/v1/agent/}: join and leave the gossip pools. C{/v1/txconsul/members}: the members of the servers' pools.

Source: Consul's documentation of the agent HTTP API.
"""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, PARTITION, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import JSON, bytes_response
from txconsul.api.http.route_definition import Route, calls, datacenter, decode_path, reads, render_nothing
from txconsul.api.methods.agent import control
from txconsul.api.methods.operator.members import pool_members
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.catalog.requests import DCSpecificRequest, MembersRequest
from txconsul.records.member import ForceLeaveRequest, JoinRequest


def _join_request(api: API, call: RouteCall, request: Request) -> JoinRequest:
    wan = call.target.get("wan") != "" and call.target.is_on("wan")  # as in Consul, it needs a value here
    return JoinRequest(address=decode_path(call.path_suffix), wan=wan)


def _force_leave_request(api: API, call: RouteCall, request: Request) -> ForceLeaveRequest:
    return ForceLeaveRequest(
        node=decode_path(call.path_suffix), wan=call.target.is_on("wan"), prune=call.target.is_on("prune")
    )


def _members_request(api: API, target: RequestTarget, rest: bytes) -> MembersRequest:
    return MembersRequest(datacenter=datacenter(api, target), wan=target.has("wan"))


def _render_leave(api: API, call: RouteCall, problem: str) -> HTTPResponse:
    """Say in a header why the leave is incomplete. The status is 200 as in Consul, since the agent stops anyway."""
    head = f"X-Consul-Leave-Incomplete: {problem}\r\n".encode() if problem else b""
    return bytes_response(api.settings, b"", head + JSON)


ROUTES = [
    Route(
        b"/v1/txconsul/members",
        {"GET": reads(pool_members, _members_request, tenancy=IGNORED, uses_cache_control=False)},
    ),
    Route(b"/v1/agent/join/", {"PUT": calls(control.join, _join_request, render_nothing, tenancy=PARTITION)}),
    Route(
        b"/v1/agent/leave",
        {"PUT": calls(control.leave, lambda *_: DCSpecificRequest(), _render_leave, tenancy=IGNORED)},
    ),
    Route(
        b"/v1/agent/force-leave/",
        {"PUT": calls(control.force_leave, _force_leave_request, render_nothing, tenancy=PARTITION)},
    ),
]
