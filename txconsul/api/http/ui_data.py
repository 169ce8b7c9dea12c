"""
C{/v1/internal/ui/}: what the web UI reads.

Source: Consul's internal UI endpoints, which its web UI uses; they are not documented.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import msgspec

from txconsul.api.http import responses
from txconsul.api.http.actions import API, BOTH, IGNORED, PARTITION, Action, Prepare, Render, RouteCall
from txconsul.api.http.catalog.nodes_and_services import of_gateway
from txconsul.api.http.mesh.intentions import render_intentions
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.route_definition import (
    Route,
    datacenter,
    of_datacenter,
    of_node,
    options_of,
    reads,
    required_name,
)
from txconsul.api.methods import ui
from txconsul.api.methods.ui import behind_gateway
from txconsul.door.method_registry import Method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, NotFound
from txconsul.language.go.quote import quote
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest, NodeSpecificRequest, ServiceSpecificRequest
from txconsul.records.codec.json_pieces import map_rows
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.query import Context
from txconsul.records.ui import NodeInfo, ServiceInfo, ServiceListing, ServiceTopology

if TYPE_CHECKING:
    from txconsul.state.catalog.list_rows import LazyRow

_VERSION = "consul-version"
_KINDS = frozenset({"", "ingress-gateway", "api-gateway"})


# ---- requests ----


def _of_all_from_peer(api: API, target: RequestTarget, rest: bytes) -> DCSpecificRequest:
    return msgspec.structs.replace(of_datacenter(api, target, rest), peer_name=target.get("peer"))


def _of_node(api: API, target: RequestTarget, rest: bytes) -> NodeSpecificRequest:
    return msgspec.structs.replace(of_node(api, target, rest), peer_name=target.get("peer"))


def _of_topology(api: API, target: RequestTarget, rest: bytes) -> ServiceSpecificRequest:
    options, name = options_of(api, target), required_name(rest, "service name")
    if not target.has("kind"):
        raise BadRequest("Missing service kind")
    kind = target.get("kind")
    if kind not in _KINDS:
        raise BadRequest(f"Unsupported service kind {quote(kind)}")
    dc = datacenter(api, target)
    return ServiceSpecificRequest(datacenter=dc, service_name=name, service_kind=kind, options=options)


# ---- responses ----


def _render_rows(api: API, call: RouteCall, result: ReadResponse[Sequence[LazyRow]]) -> HTTPResponse:
    return responses.view_response(api, call, result, _rows_json, responses.meta_head(result))


def _rows_json(rows: Sequence[LazyRow]) -> Iterable[object]:
    return _without_none(map_rows(lambda row: row.json_value(), rows))


def _without_none(rows: Iterable[object]) -> Iterable[object]:
    """Leave out the rows whose object was deleted meanwhile."""
    return [row for row in rows if row is not None] if isinstance(rows, list) else filter(_is_not_none, rows)


def _is_not_none(row: object) -> bool:
    return row is not None


def _render_nodes(api: API, call: RouteCall, result: ReadResponse[Sequence[LazyRow]]) -> HTTPResponse:
    versions = _versions(api)

    def node_json(row: LazyRow) -> object:
        node = row.record
        node_with_version = None if node is None else _with_version(node, versions)
        return row.json_value() if node_with_version is node else node_with_version

    rows = result.value
    return responses.cached_json_response(
        api, call, (rows, versions), lambda: _without_none(map_rows(node_json, rows)), responses.meta_head(result)
    )


def _versions(api: API) -> dict[str, str]:
    """The Consul versions of the members, by address."""
    versions: dict[str, str] = api.door.call(ui.versions.name, DCSpecificRequest(), Context())
    return versions


def _with_version(node: NodeInfo, versions: dict[str, str]) -> NodeInfo:
    """Add C{consul-version} to the metadata of a node that lacks it, from the member with its address."""
    version = versions.get(node.address)
    if version is None or _VERSION in (node.meta or {}):
        return node
    return msgspec.structs.replace(node, meta={**(node.meta or {}), _VERSION: version})


def _render_node(api: API, call: RouteCall, result: ReadResponse[NodeInfo | None]) -> HTTPResponse:
    if result.value is None:
        return responses.empty_response(api.settings, 404, responses.gzip_meta_head(call, result))
    node = _with_version(result.value, _versions(api))
    return responses.cached_json_response(api, call, node, lambda: node, responses.meta_head(result))


def _render_topology(api: API, call: RouteCall, result: ReadResponse[Sequence[ServiceTopology]]) -> HTTPResponse:
    return responses.view_response(
        api, call, result, _filtered_topology_json if result.hidden else _topology_json, responses.meta_head(result)
    )


def _topology_json(values: Sequence[ServiceTopology]) -> ServiceTopology:
    return values[0]


def _render_gateway_services(api: API, call: RouteCall, result: ReadResponse[Iterable[ServiceInfo]]) -> HTTPResponse:
    services = behind_gateway(result.value, datacenter(api, call.target), api.settings.domains)
    return responses.json_value(api.settings, services, call.pretty, responses.meta_head(result))


def _render_exported_services(api: API, call: RouteCall, result: ReadResponse[Iterable[ServiceName]]) -> HTTPResponse:
    """Render the services that are exported to a peer. Only their names are known."""
    dc = datacenter(api, call.target)
    listings = [ServiceListing(name=service.name, datacenter=dc) for service in result.value]
    return responses.json_value(api.settings, listings, call.pretty, responses.meta_head(result))


def _refuse_metrics_proxy(api: API, call: RouteCall, request: Request) -> HTTPResponse:
    raise NotFound("UI is not enabled")


def _reads[R: Record, V](method: Method[R, V], prepare: Prepare[R], render: Render[V]) -> dict[str, Action]:
    """The GET of a UI route. Its errors also have the headers of an index, as in Consul."""
    return {"GET": reads(method, prepare, render, BOTH, True)}


def _filtered_topology_json(values: Sequence[ServiceTopology]) -> ServiceTopology:
    """The topology of a service, marked as filtered by ACLs."""
    return msgspec.structs.replace(values[0], filtered_by_acls=True)


ROUTES = [
    Route(b"/v1/internal/ui/metrics-proxy/", {"GET": Action(_refuse_metrics_proxy, tenancy=IGNORED)}),
    Route(b"/v1/internal/ui/nodes", _reads(ui.nodes, of_datacenter, _render_nodes)),
    Route(b"/v1/internal/ui/node/", _reads(ui.node, _of_node, _render_node)),
    Route(b"/v1/internal/ui/services", _reads(ui.services, _of_all_from_peer, _render_rows)),
    Route(
        b"/v1/internal/ui/exported-services", _reads(ui.exported_services, _of_all_from_peer, _render_exported_services)
    ),
    Route(b"/v1/internal/ui/catalog-overview", {"GET": reads(ui.catalog_overview, of_datacenter, tenancy=PARTITION)}),
    Route(
        b"/v1/internal/ui/gateway-services-nodes/",
        _reads(ui.gateway_service_dump, of_gateway, _render_gateway_services),
    ),
    Route(b"/v1/internal/ui/gateway-intentions/", _reads(ui.gateway_intentions, of_gateway, render_intentions)),
    Route(b"/v1/internal/ui/service-topology/", _reads(ui.topology, _of_topology, _render_topology)),
]
