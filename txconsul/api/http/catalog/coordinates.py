"""
C{/v1/coordinate/}.

Source: Consul's documentation of the coordinate HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from txconsul.api.http.actions import API, BOTH, IGNORED, PARTITION, Prepare, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import empty_response, gzip_meta_head, json_value, meta_head
from txconsul.api.http.route_definition import (
    Route,
    calls,
    datacenter,
    decode_path,
    of_datacenter,
    of_nothing,
    options_of,
    read_body,
    reads,
    render_nothing,
)
from txconsul.api.methods.catalog import coordinates as methods
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import TxconsulError
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import Coordinate, CoordinateUpdateRequest
from txconsul.records.catalog.requests import NodeSpecificRequest


class CoordinatesDisabled(TxconsulError):
    """C{disable_coordinates} is set."""

    status = 401
    text = "Coordinate support disabled"


def _if_enabled[R: Record](prepare: Prepare[R]) -> Prepare[R]:
    """Wrap a function, so that it refuses requests if coordinates are disabled."""

    def prepare_if_enabled(api: API, target: RequestTarget, rest: bytes) -> R:
        if not api.settings.coordinates:
            raise CoordinatesDisabled()
        return prepare(api, target, rest)

    return prepare_if_enabled


def _of_node(api: API, target: RequestTarget, rest: bytes) -> NodeSpecificRequest:
    return NodeSpecificRequest(
        options=options_of(api, target), datacenter=datacenter(api, target), node=decode_path(rest)
    )


def _update_request(api: API, call: RouteCall, request: Request) -> CoordinateUpdateRequest:
    record = read_body(CoordinateUpdateRequest, request.body)
    target = call.target
    dc = target.get("datacenter") or target.get("dc") or record.datacenter or api.settings.datacenter
    return msgspec.structs.replace(record, datacenter=dc, token="")


def _of_segment(target: RequestTarget, coordinates: Iterable[Coordinate]) -> list[Coordinate]:
    """The coordinates of the segment in C{?segment}, which may be empty; all without that parameter."""
    if not target.has("segment"):
        return list(coordinates)
    segment = target.get("segment")
    return [entry for entry in coordinates if entry.segment == segment]


def _render_all(api: API, call: RouteCall, result: ReadResponse[Iterable[Coordinate]]) -> HTTPResponse:
    return json_value(api.settings, _of_segment(call.target, result.value), call.pretty, meta_head(result))


def _render_node(api: API, call: RouteCall, result: ReadResponse[Iterable[Coordinate]]) -> HTTPResponse:
    """The coordinates of a node; status 404 if it has none, as in Consul."""
    coordinates = _of_segment(call.target, result.value)
    if not coordinates:
        return empty_response(api.settings, 404, gzip_meta_head(call, result))
    return json_value(api.settings, coordinates, call.pretty, meta_head(result))


ROUTES = [
    Route(
        b"/v1/coordinate/datacenters",
        {"GET": reads(methods.datacenters, _if_enabled(of_nothing), tenancy=IGNORED, uses_cache_control=False)},
    ),
    Route(
        b"/v1/coordinate/nodes", {"GET": reads(methods.nodes, _if_enabled(of_datacenter), _render_all, PARTITION, True)}
    ),
    Route(b"/v1/coordinate/node/", {"GET": reads(methods.node, _if_enabled(_of_node), _render_node, PARTITION, True)}),
    Route(
        b"/v1/coordinate/update",
        {"PUT": calls(methods.update, _update_request, render_nothing, _if_enabled(of_nothing), tenancy=BOTH)},
    ),
]
