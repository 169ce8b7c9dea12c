"""
C{/v1/catalog/} and C{/v1/health/}.

Source: Consul's documentation of the catalog and health HTTP APIs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, TypeVar

import msgspec
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.python.failure import Failure

from txconsul.api.field_aliases import deregistration, registration
from txconsul.api.request_dispatch import API
from txconsul.api.request_target import Target, read_options
from txconsul.api.responses import (
    cache_head,
    cached_json_response,
    consistency_head,
    json_value,
    meta_head,
    view_response,
)
from txconsul.api.route_definition import (
    BOTH,
    PARTITION,
    Action,
    Call,
    Prepare,
    R,
    Render,
    Route,
    Tenancy,
    V,
    asks,
    datacenter,
    named,
    of_node,
    options_of,
    read_body,
    reads,
    render_true,
    source,
)
from txconsul.api.wan_addresses import is_far, reached, showing
from txconsul.codec.json_pieces import Members, each
from txconsul.door.method_registry import Method, ReadResponse
from txconsul.endpoints.catalog import reads as catalog
from txconsul.endpoints.catalog import registration as catalog_writes
from txconsul.endpoints.mesh import gateways
from txconsul.errors import BadRequest, InvalidRequest, NoLeader, NoPathToDatacenter, RemoteError, Unavailable
from txconsul.http.request import Request
from txconsul.http.response import Response
from txconsul.language.go.strconv import parse_bool
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode, DeregisterRequest, Node, RegisterRequest, ServiceNode
from txconsul.records.catalog.requests import (
    ChecksInStateRequest,
    DCSpecificRequest,
    NodeSpecificRequest,
    ServiceSpecificRequest,
)
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.virtual_ip import AssignServiceManualVIPsRequest

Part = TypeVar("Part", bound=Record | None)
Change = TypeVar("Change", RegisterRequest, DeregisterRequest, AssignServiceManualVIPsRequest)

#: The parameters that set the consistency mode.
_FRESHNESS = frozenset({"stale", "consistent", "leader", "cached", "max_stale"})
#: Consul serves blocking queries for service health from a streamed view, and reports that in a header.
_BLOCKING, _STREAMING = b"Query-Backend: blocking-query", b"Query-Backend: streaming"


def _consistency_head(call: Call, result: ReadResponse) -> bytes:
    """The headers with the freshness of the response, and the consistency mode of the read."""
    return meta_head(result) + consistency_head(call.prepared.options, result)


def _render(api: API, call: Call, result: ReadResponse) -> Response:
    return view_response(api, call, result, _as_it_is, _consistency_head(call, result))


def _render_nodes(api: API, call: Call, result: ReadResponse[Iterable[Node]]) -> Response:
    return _show_rows(api, call, result, _as_it_is)


def _show_rows(
    api: API, call: Call, result: ReadResponse[Iterable[V]], show: Callable[[Iterable[V]], object]
) -> Response:
    show = showing(api.settings, call.prepared.datacenter, show)
    return view_response(api, call, result, show, _consistency_head(call, result))


def _as_it_is(value: V) -> V:
    return value


def _render_datacenters(api: API, call: Call, result: object) -> Response:
    """Names, without an index."""
    if type(result) is ReadResponse and result.cached is not None:
        return json_value(api.settings, result.value, call.pretty, cache_head(result.cached))
    return json_value(api.settings, result, call.pretty)


def _render_checks(api: API, call: Call, result: ReadResponse[Iterable[HealthCheck]]) -> Response:
    return view_response(api, call, result, _show_checks, _consistency_head(call, result))


def _show_checks(checks: Iterable[HealthCheck]) -> Iterable[HealthCheck]:
    """Checks, whose lists are never null."""
    return each(_show_check, checks)


def _show_check(check: HealthCheck) -> HealthCheck:
    return _fill_empty(check, service_tags=())


def _render_instances(api: API, call: Call, result: ReadResponse[Iterable[ServiceNode]]) -> Response:
    return _show_rows(api, call, result, _show_instances)


def _show_instances(instances: Iterable[ServiceNode]) -> Iterable[ServiceNode]:
    """Instances of a service, whose lists and maps are never null."""
    return each(lambda instance: _fill_empty(instance, service_tags=(), service_meta={}), instances)


def _render_health(api: API, call: Call, result: ReadResponse) -> Response:
    head = _consistency_head(call, result)
    how = _show_health
    if _uses_streaming(api, call):
        head, how = head.replace(_BLOCKING, _STREAMING), _show_streamed
        if call.prepared.connect:
            how = _show_streamed_mesh
        if call.prepared.connect and call.prepared.service_tags:
            tagged = [instance for instance in result.value if _has_tags(instance.service, call.prepared.service_tags)]
            result = msgspec.structs.replace(result, value=tagged, view=None)
    show = showing(api.settings, call.prepared.datacenter, how)
    return view_response(api, call, result, show, head)


def _uses_streaming(api: API, call: Call) -> bool:
    """Whether Consul would respond from a view that servers keep current by streaming."""
    request = call.prepared
    return (
        (request.options.min_query_index > 0 or request.options.use_cache)
        and api.settings.read_defaults.streaming
        and not (call.target.get("near") or request.merge_central_config or request.ingress)
    )


def _show_health(instances: Iterable[CheckServiceNode]) -> Iterable[dict[str, object]]:
    """Instances with their checks, whose lists are never null."""
    return each(_show_instance, instances)


def _show_instance(instance: CheckServiceNode) -> dict[str, object]:
    checks = [_show_check(check) for check in instance.checks or ()]
    return {"Node": instance.node, "Service": _fill_empty(instance.service, tags=()), "Checks": checks}


def _show_streamed(instances: Iterable[CheckServiceNode]) -> Iterable[dict[str, object]]:
    """Format instances like Consul's streaming views, which have no empty maps."""
    return each(_show_streamed_instance, instances)


def _show_streamed_instance(instance: CheckServiceNode) -> dict[str, object]:
    node = _without_empty(instance.node, "meta", "tagged_addresses")
    return _show_instance(
        msgspec.structs.replace(instance, node=node, service=_without_empty(instance.service, "meta"))
    )


def _show_streamed_mesh(instances: Iterable[CheckServiceNode]) -> Iterable[dict[str, object]]:
    """Format mesh instances like Consul's streaming views, which have only gateways that are registered as such."""
    return _show_streamed(
        [instance for instance in instances if instance.service is not None and _is_in_mesh(instance.service)]
    )


def _is_in_mesh(service: NodeService) -> bool:
    return service.connect.native or service.kind in ("connect-proxy", "terminating-gateway")


def _has_tags(service: NodeService, wanted: Iterable[str]) -> bool:
    """
    Whether an instance in the mesh has these tags. Consul checks them only in a streamed view, and not for terminating
    gateways.
    """
    given = {tag.lower() for tag in service.tags or ()}
    return service.kind == "terminating-gateway" or all(tag.lower() in given for tag in wanted)


def _without_empty(record: Part, *names: str) -> Part:
    empty = {name: None for name in names if getattr(record, name) == {}}
    return msgspec.structs.replace(record, **empty) if empty else record  # type: ignore[type-var]


def _fill_empty(record: Part, **empties: object) -> Part:
    """The record with empty lists and maps instead of null."""
    missing = {name: empty for name, empty in empties.items() if getattr(record, name) is None}
    return msgspec.structs.replace(record, **missing) if missing else record  # type: ignore[type-var]


def _render_node(api: API, call: Call, result: ReadResponse) -> Response:
    """A node with its services by ID; null if there is none."""

    def make() -> object:
        if result.value is None:
            return None
        node, services = result.value
        services_json = each(lambda item: (item[0], _service_json(api, call, item[1])), services.items())
        return {
            "Node": reached(node) if is_far(api.settings, call.prepared.datacenter) else node,
            "Services": dict(services_json) if isinstance(services_json, list) else Members(services_json),
        }

    return cached_json_response(api, call, result.value, make, _consistency_head(call, result))


def _render_node_list(api: API, call: Call, result: ReadResponse) -> Response:
    """A node with a list of its services."""
    node, services = result.value or (None, {})
    services_json = each(lambda service: _service_json(api, call, service), services.values())
    body = {
        "Node": reached(node) if is_far(api.settings, call.prepared.datacenter) else node,
        "Services": services_json if services or (node and result.hidden) else None,
    }
    return json_value(api.settings, body, call.pretty, _consistency_head(call, result))


def _service_json(api: API, call: Call, service: NodeService) -> NodeService:
    """A service whose lists are never null."""
    filled = _fill_empty(service, tags=())
    return reached(filled) if is_far(api.settings, call.prepared.datacenter) else filled


def _meta_filters(target: Target) -> dict[str, str] | None:
    """The C{?node-meta=name:value} parameters."""
    given = target.query.get("node-meta")
    if not given:
        return None
    pairs = (pair.partition(":") for pair in given)
    return {name: value for name, _, value in pairs}


def _of_dc(api: API, target: Target, rest: bytes) -> DCSpecificRequest:
    return DCSpecificRequest(
        options=options_of(api, target),
        datacenter=datacenter(api, target),
        node_meta_filters=_meta_filters(target),
        source=source(api, target),
    )


def _of_datacenters(api: API, target: Target, rest: bytes) -> DCSpecificRequest:
    """Every agent knows the datacenters; the request has only the cache options."""
    freshness = {name: values for name, values in target.query.items() if name in _FRESHNESS}
    return DCSpecificRequest(
        options=read_options(target._replace(query=freshness), api.settings.read_defaults),
        datacenter=api.settings.datacenter,
    )


def _of_node_merged(api: API, target: Target, rest: bytes) -> NodeSpecificRequest:
    request = of_node(api, target, rest)
    return msgspec.structs.replace(request, merge_central_config=target.has("merge-central-config"))


def _of_service(api: API, target: Target, rest: bytes) -> ServiceSpecificRequest:
    options = options_of(api, target)
    return ServiceSpecificRequest(
        datacenter=datacenter(api, target),
        service_name=named(rest, "service name"),
        service_tags=tuple(target.query.get("tag", ())),
        node_meta_filters=_meta_filters(target),
        merge_central_config=target.has("merge-central-config"),
        peer_name=target.get("peer"),
        source=source(api, target),
        options=options,
    )


def _of_checks(api: API, target: Target, rest: bytes) -> ServiceSpecificRequest:
    """C{?peer} counts only for instances, as in Consul."""
    return msgspec.structs.replace(_of_service(api, target, rest), peer_name="")


def _of_mesh(api: API, target: Target, rest: bytes) -> ServiceSpecificRequest:
    return msgspec.structs.replace(_of_service(api, target, rest), connect=True)


def _of_health(api: API, target: Target, rest: bytes) -> ServiceSpecificRequest:
    group = target.get("sg") or target.get("sameness-group")
    if group and target.get("peer"):
        raise BadRequest("peer-name and sameness-group are mutually exclusive")
    request = _of_service(api, target, rest)
    if group:
        raise InvalidRequest("sameness groups are not supported in consul CE")
    if not target.has("passing"):
        return request
    try:
        return msgspec.structs.replace(request, must_be_passing=parse_bool(target.get("passing") or "true"))
    except ValueError:
        raise BadRequest("Invalid value for ?passing") from None


def _of_mesh_health(api: API, target: Target, rest: bytes) -> ServiceSpecificRequest:
    return msgspec.structs.replace(_of_health(api, target, rest), connect=True)


def _of_ingress_health(api: API, target: Target, rest: bytes) -> ServiceSpecificRequest:
    return msgspec.structs.replace(_of_health(api, target, rest), ingress=True)


def of_gateway(api: API, target: Target, rest: bytes) -> ServiceSpecificRequest:
    """The request of a read that names a gateway."""
    options, name = options_of(api, target), named(rest, "gateway name")
    return ServiceSpecificRequest(datacenter=datacenter(api, target), service_name=name, options=options)


def _of_state(api: API, target: Target, rest: bytes) -> ChecksInStateRequest:
    options = options_of(api, target)
    return ChecksInStateRequest(
        datacenter=datacenter(api, target),
        state=named(rest, "check state"),
        node_meta_filters=_meta_filters(target),
        source=source(api, target),
        options=options,
    )


def _reads(
    method: Method[R, ReadResponse[V]],
    prepare: Prepare[R],
    render: Render[ReadResponse[V]] = _render,
    tenancy: Tenancy = BOTH,
    meta_on_error: bool = True,
    cached: bool = False,
) -> dict[str, Action]:
    return {"GET": reads(method, prepare, render, tenancy, meta_on_error, cached=cached)}


class NothingStreamed(Unavailable):
    """No server can be reached to keep a view current, and none is cached."""

    status = 503
    text = "resolver error: resolver produced no addresses"


def _reads_health(prepare: Prepare[ServiceSpecificRequest]) -> dict[str, Action]:
    action = _reads(catalog.health_service_nodes, prepare, _render_health, meta_on_error=False, cached=True)["GET"]

    def serve(api: API, call: Call, request: Request) -> Response | Deferred[Response]:
        if not (call.prepared.options.use_cache and _uses_streaming(api, call)):
            return action.serve(api, call, request)
        deferred: Deferred[Any] = maybeDeferred(action.serve, api, call, request)
        return deferred.addErrback(_translate_stream_error)

    return {"GET": action._replace(serve=serve)}


def _translate_stream_error(failure: Failure) -> Failure:
    """Replace errors of an unreachable server. C{NoLeader} stays: a server returned it."""
    error = failure.value
    if (isinstance(error, Unavailable) and not isinstance(error, NoLeader)) or (
        isinstance(error, RemoteError) and str(error).endswith(NoPathToDatacenter.text)
    ):
        raise NothingStreamed() from None
    return failure


def _register(api: API, call: Call, request: Request) -> RegisterRequest:
    return _read_change(api, RegisterRequest, request.body, registration)


def _deregister(api: API, call: Call, request: Request) -> DeregisterRequest:
    return _read_change(api, DeregisterRequest, request.body, deregistration)


def _read_change(api: API, record: type[Change], body: bytes, change: Callable[[object], object] = _as_it_is) -> Change:
    """The record of a write with its datacenter: the one in the body. As in Consul, C{?dc} has no effect here."""
    read = read_body(record, body, change=change, explains_namespaces=True)
    return read if read.datacenter else msgspec.structs.replace(read, datacenter=api.settings.datacenter)


def _assign_vips(api: API, call: Call, request: Request) -> AssignServiceManualVIPsRequest:
    return _read_change(api, AssignServiceManualVIPsRequest, request.body)


ROUTES = [
    Route(b"/v1/internal/service-virtual-ip", {"PUT": asks(gateways.assign_manual_service_vips, _assign_vips)}),
    Route(b"/v1/catalog/register", {"PUT": asks(catalog_writes.register, _register, render_true)}),
    Route(b"/v1/catalog/deregister", {"PUT": asks(catalog_writes.deregister, _deregister, render_true)}),
    Route(
        b"/v1/catalog/datacenters",
        {"GET": reads(catalog.datacenters, _of_datacenters, _render_datacenters, Tenancy(), cached=True)},
    ),
    Route(b"/v1/catalog/nodes", _reads(catalog.nodes, _of_dc, _render_nodes, PARTITION)),
    Route(b"/v1/catalog/services", _reads(catalog.services, _of_dc, cached=True)),
    Route(b"/v1/catalog/node/", _reads(catalog.node_services, of_node, _render_node)),
    Route(b"/v1/catalog/node-services/", _reads(catalog.node_services, _of_node_merged, _render_node_list)),
    Route(b"/v1/catalog/service/", _reads(catalog.service_nodes, _of_service, _render_instances, cached=True)),
    Route(b"/v1/catalog/connect/", _reads(catalog.service_nodes, _of_mesh, _render_instances, cached=True)),
    Route(b"/v1/catalog/gateway-services/", _reads(gateways.gateway_services, of_gateway)),
    Route(b"/v1/health/node/", _reads(catalog.node_checks, of_node, _render_checks)),
    Route(b"/v1/health/checks/", _reads(catalog.service_checks, _of_checks, _render_checks)),
    Route(b"/v1/health/state/", _reads(catalog.checks_in_state, _of_state, _render_checks)),
    Route(b"/v1/health/service/", _reads_health(_of_health)),
    Route(b"/v1/health/connect/", _reads_health(_of_mesh_health)),
    Route(b"/v1/health/ingress/", _reads_health(_of_ingress_health)),
]
