"""
C{/v1/internal/federation-state}: the mesh gateways of each datacenter.

Source: Consul's own agents and gateways, which use it; it has no page in the documentation.
"""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import empty_response, gzip_meta_head, json_value, meta_fields, meta_head
from txconsul.api.http.route_definition import Route, datacenter, of_datacenter, options_of, reads, required_name
from txconsul.api.methods.mesh import federation
from txconsul.door.read_responses import ReadResponse
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.codec.json import to_json
from txconsul.records.mesh.federation import FederationState, FederationStateOf


def _state_request(api: API, target: RequestTarget, rest: bytes) -> FederationStateOf:
    name = required_name(rest, "datacenter name")
    return FederationStateOf(options=options_of(api, target), datacenter=datacenter(api, target), name=name)


def _render_state(api: API, call: RouteCall, result: ReadResponse[FederationState | None]) -> HTTPResponse:
    """Render a federation state, with the query metadata in the body as well as in the headers."""
    if result.value is None:
        return empty_response(api.settings, 404, gzip_meta_head(call, result))
    body = {"State": to_json(FederationState)(result.value), **meta_fields(result), "ResultsFilteredByACLs": False}
    return json_value(api.settings, body, call.pretty, meta_head(result))


ROUTES = [
    Route(
        b"/v1/internal/federation-states",
        {"GET": reads(federation.list_, of_datacenter, tenancy=IGNORED, meta_on_error=True)},
    ),
    Route(
        b"/v1/internal/federation-states/mesh-gateways",
        {"GET": reads(federation.mesh_gateways, of_datacenter, tenancy=IGNORED, meta_on_error=True)},
    ),
    Route(
        b"/v1/internal/federation-state/",
        {"GET": reads(federation.get, _state_request, _render_state, IGNORED, meta_on_error=False)},
    ),
]
