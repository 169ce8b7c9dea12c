"""C{/v1/operator/agents}, C{/v1/operator/agent/} and C{/v1/operator/authority}."""

from __future__ import annotations

from txconsul.api.actions import API, IGNORED, RouteCall
from txconsul.api.route_definition import Route, calls, datacenter, decode_path, of_datacenter, reads
from txconsul.endpoints.secure import agents
from txconsul.errors import BadRequest
from txconsul.http.request import Request
from txconsul.records.secure.operator import RemoveAgentRequest, RotateAuthorityRequest


def _remove_request(api: API, call: RouteCall, request: Request) -> RemoveAgentRequest:
    if not call.path_suffix:
        raise BadRequest("Missing node name")
    return RemoveAgentRequest(datacenter=datacenter(api, call.target), name=decode_path(call.path_suffix))


def _rotate_request(api: API, call: RouteCall, request: Request) -> RotateAuthorityRequest:
    distrust = call.target.has("distrust")
    if distrust and call.target.get("distrust") not in ("", "true"):
        raise BadRequest("The parameter distrust takes no value, or true")
    return RotateAuthorityRequest(datacenter=datacenter(api, call.target), distrust=distrust)


ROUTES = [
    Route(b"/v1/operator/agents", {"GET": reads(agents.list_agents, of_datacenter, tenancy=IGNORED)}),
    Route(b"/v1/operator/agent/", {"DELETE": calls(agents.remove_agent, _remove_request, tenancy=IGNORED)}),
    Route(b"/v1/operator/authority", {"GET": reads(agents.authority_status, of_datacenter, tenancy=IGNORED)}),
    Route(b"/v1/operator/authority/rotate", {"PUT": calls(agents.rotate_authority, _rotate_request, tenancy=IGNORED)}),
]
