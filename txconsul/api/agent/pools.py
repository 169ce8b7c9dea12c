"""
C{/v1/agent/}: join and leave the gossip pools.

Source: Consul's documentation of the agent HTTP API.
"""

from __future__ import annotations

from txconsul.api.request_dispatch import API
from txconsul.api.route_definition import IGNORED, PARTITION, Call, Route, calls, decode_path, render_nothing
from txconsul.endpoints.agent import control
from txconsul.http.request import Request
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.member import ForceLeaveRequest, JoinRequest


def _join_request(api: API, call: Call, request: Request) -> JoinRequest:
    return JoinRequest(address=decode_path(call.path_suffix), wan=call.target.get("wan") != "")


def _force_leave_request(api: API, call: Call, request: Request) -> ForceLeaveRequest:
    return ForceLeaveRequest(
        node=decode_path(call.path_suffix), wan=call.target.has("wan"), prune=call.target.has("prune")
    )


ROUTES = [
    Route(b"/v1/agent/join/", {"PUT": calls(control.join, _join_request, render_nothing, tenancy=PARTITION)}),
    Route(
        b"/v1/agent/leave",
        {"PUT": calls(control.leave, lambda *_: DCSpecificRequest(), render_nothing, tenancy=IGNORED)},
    ),
    Route(
        b"/v1/agent/force-leave/",
        {"PUT": calls(control.force_leave, _force_leave_request, render_nothing, tenancy=PARTITION)},
    ),
]
