"""
C{/v1/operator/features} and C{/v1/operator/feature/}.

Source: Consul 2.1's documentation of the feature gate HTTP API.
"""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import json_value, meta_head
from txconsul.api.http.route_definition import Route, calls, datacenter, decode_path, options_of, read_body, reads
from txconsul.api.methods.operator.feature_gates import get_gates, set_gate
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest
from txconsul.language.go.strconv import parse_decimal_uint
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.operator.feature_gates import (
    FeatureGate,
    FeatureGateQueryRequest,
    FeatureGateSetBody,
    FeatureGateSetRequest,
)


def _name(api: API, target: RequestTarget, path_suffix: bytes) -> str:
    if not path_suffix:
        raise BadRequest("feature gate name is required")
    return decode_path(path_suffix)


def _of_all(api: API, target: RequestTarget, path_suffix: bytes) -> FeatureGateQueryRequest:
    return FeatureGateQueryRequest(datacenter=datacenter(api, target), options=options_of(api, target))


def _of_one(api: API, target: RequestTarget, path_suffix: bytes) -> FeatureGateQueryRequest:
    name = _name(api, target, path_suffix)
    return FeatureGateQueryRequest(datacenter=datacenter(api, target), name=name, options=options_of(api, target))


def _render_one(api: API, call: RouteCall, result: ReadResponse[list[FeatureGate]]) -> HTTPResponse:
    return json_value(api.settings, result.value[0], call.pretty, meta_head(result))


def _set_request(api: API, call: RouteCall, request: Request) -> FeatureGateSetRequest:
    prefix = "error parsing feature gate setting"
    enabled = read_body(FeatureGateSetBody, request.body, prefix).enabled
    if enabled is None:
        raise BadRequest(f"{prefix}: Enabled is required")
    try:
        index = parse_decimal_uint(call.target.get("cas") or "0")
    except ValueError as error:
        raise BadRequest(f"error parsing cas value: {error}") from None
    return FeatureGateSetRequest(
        datacenter=datacenter(api, call.target), name=call.prepared, enabled=enabled, expected_policy_index=index
    )


ROUTES = [
    Route(b"/v1/operator/features", {"GET": reads(get_gates, _of_all, tenancy=IGNORED)}),
    Route(
        b"/v1/operator/feature/",
        {
            "GET": reads(get_gates, _of_one, _render_one, IGNORED),
            "PUT": calls(set_gate, _set_request, prepare=_name, tenancy=IGNORED),
        },
    ),
]
