"""
C{/v1/discovery-chain/}: the compiled discovery chain of a service.

Source: Consul's documentation of the discovery chain's HTTP API.
"""

from __future__ import annotations

from typing import Annotated

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, Action, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import consistency_head, error_response, meta_head, view_response
from txconsul.api.http.route_definition import Route, datacenter, options_of, reads, required_name, respond
from txconsul.api.methods.mesh import discovery_chain
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.base import DURATION_INPUT, Duration, Record
from txconsul.records.catalog.services import MeshGatewayConfig
from txconsul.records.codec import json
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain, DiscoveryChainRequest
from txconsul.records.weak_decode import from_mapping

_MODES = ("", "none", "local", "remote")


class _Overrides(Record, frozen=True):
    """Settings that have priority over config entries."""

    override_connect_timeout: Annotated[Duration, DURATION_INPUT] = 0
    override_mesh_gateway: MeshGatewayConfig = MeshGatewayConfig()
    override_protocol: str = ""


def _chain_request(api: API, target: RequestTarget, rest: bytes) -> DiscoveryChainRequest:
    options = options_of(api, target)
    return DiscoveryChainRequest(
        datacenter=datacenter(api, target),
        name=required_name(rest, "chain name"),
        evaluate_in_datacenter=target.get("compile-dc"),
        options=options,
    )


def _serve_with_overrides(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    try:
        chain_request = _with_overrides(call.prepared, request.body)
    except BadRequest as error:
        return error_response(api.settings, error)  # without the headers of an index: no server was called
    door = api.cache if chain_request.options.use_cache else api.door
    return respond(api, call, discovery_chain.get, chain_request, _render_chain, door)


def _with_overrides(request: DiscoveryChainRequest, body: bytes) -> DiscoveryChainRequest:
    """@raise BadRequest: the body is not valid."""
    try:
        overrides, _ = from_mapping(_Overrides, json.parse(body))
    except BadRequest as error:
        raise BadRequest(f"Request decoding failed: {error}") from None
    if overrides.override_mesh_gateway.mode not in _MODES:
        raise BadRequest("Invalid OverrideMeshGateway.Mode parameter")
    return replace(request, **{name: getattr(overrides, name) for name in overrides.__struct_fields__})


def _render_chain(api: API, call: RouteCall, result: ReadResponse[list[CompiledDiscoveryChain]]) -> HTTPResponse:
    head = meta_head(result) + consistency_head(call.prepared.options, result)
    return view_response(api, call, result, _chain_json, head)


def _chain_json(value: list[CompiledDiscoveryChain]) -> dict[str, CompiledDiscoveryChain]:
    return {"Chain": value[0]}


ROUTES = [
    Route(
        b"/v1/discovery-chain/",
        {
            "GET": reads(discovery_chain.get, _chain_request, _render_chain, meta_on_error=True, cached=True),
            "POST": Action(_serve_with_overrides, _chain_request, meta_on_error=True),
        },
    )
]
