"""
Routes, and the functions that their actions are made of.

A route is a path with an L{Action} for each HTTP method. What follows from the target alone, such as the request
record, is cached: records are immutable, and clients repeat themselves.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, BOTH, Action, Build, Prepare, Rename, Render, RouteCall, Tenancy
from txconsul.api.http.request_target import RequestTarget, cache_control, read_options, with_cache_control
from txconsul.api.http.responses import (
    JSON,
    bytes_response,
    filtered_head,
    json_value,
    meta_head,
    unchanged,
    view_response,
)
from txconsul.door.method_registry import AgentResponse, Method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest
from txconsul.interfaces import ICaller
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest, NodeSpecificRequest, ServiceSpecificRequest
from txconsul.records.codec import json
from txconsul.records.query import NOWHERE, Context, QueryOptions, QuerySource


class Route(NamedTuple):
    """
    One route: C{path} is exact, or a prefix if it ends with a slash.

    @ivar methods: in the order of the Allow header; C{*} stands for every method.
    """

    path: bytes
    methods: dict[str, Action]


def datacenter(api: API, target: RequestTarget) -> str:
    """The datacenter of a request; C{?datacenter} has priority over C{?dc}."""
    query = target.query
    if "dc" in query or "datacenter" in query:
        return target.get("datacenter") or target.get("dc") or api.settings.datacenter
    return api.settings.datacenter


def options_of(api: API, target: RequestTarget) -> QueryOptions:
    """The query options of a read."""
    return target.options or read_options(target, api.settings.read_defaults)


def of_datacenter(api: API, target: RequestTarget, path_suffix: bytes) -> DCSpecificRequest:
    """The request of a read that names only a datacenter."""
    return DCSpecificRequest(options=options_of(api, target), datacenter=datacenter(api, target))


def of_node(api: API, target: RequestTarget, path_suffix: bytes) -> NodeSpecificRequest:
    """The request of a read that names a node."""
    options = options_of(api, target)
    return NodeSpecificRequest(
        datacenter=datacenter(api, target), node=required_name(path_suffix, "node name"), options=options
    )


def rename_node(request: NodeSpecificRequest, name: bytes) -> NodeSpecificRequest:
    """The same request for another node."""
    return replace(request, node=name.decode())


def rename_service(request: ServiceSpecificRequest, name: bytes) -> ServiceSpecificRequest:
    """The same request for another service."""
    return replace(request, service_name=name.decode())


def of_nothing(api: API, target: RequestTarget, path_suffix: bytes) -> DCSpecificRequest:
    """The request of a read without parameters."""
    return DCSpecificRequest()


def query_source(api: API, target: RequestTarget) -> QuerySource:
    """The node of C{?near}, by whose distance results are sorted; C{_agent} is this agent's own node."""
    near = target.get("near")
    if not near:
        return NOWHERE
    return QuerySource(datacenter=datacenter(api, target), node=api.settings.node_name if near == "_agent" else near)


def decode_path(path_suffix: bytes) -> str:
    """Decode a part of a path. Bytes that are not UTF-8 become surrogates."""
    return path_suffix.decode("utf-8", "surrogateescape")


def required_name(path_suffix: bytes, what: str) -> str:
    """
    The name or ID at the end of a path.

    @param what: its description in the error.
    @raise BadRequest: it is empty.
    """
    if not path_suffix:
        raise BadRequest(f"Missing {what}")
    return decode_path(path_suffix)


def read_body[R: Record](
    record: type[R],
    body: bytes,
    error_prefix: str = "Request decode failed",
    change: Callable[[object], object] = lambda parsed: parsed,
    *,
    explains_namespaces: bool = False,
) -> R:
    """
    A request's body as a record.

    @param error_prefix: the start of the error.
    @param change: called with the decoded JSON, before it becomes a record.
    @param explains_namespaces: whether the error has a hint if the body names a namespace.
    @raise BadRequest: the body is not valid.
    """
    try:
        return json.from_json(record, change(json.parse(body)), strict=True)
    except json.BadJSON as error:
        is_namespace = explains_namespaces and str(error) == 'json: unknown field "Namespace"'
        hint = " - Namespaces are a Consul Enterprise feature" if is_namespace else ""
        raise BadRequest(f"{error_prefix}: {error}{hint}") from None


def render_result[V](
    api: API, outcome: V | Deferred[V], call: RouteCall, render: Render[V]
) -> HTTPResponse | Deferred[HTTPResponse]:
    """Render the result of a method, at once or when its Deferred fires."""
    if isinstance(outcome, Deferred):
        return outcome.addCallback(lambda result: render(api, call, result))
    return render(api, call, outcome)


def respond[R: Record, V](
    api: API, call: RouteCall, method: Method[R, V], record: R, render: Render[V], door: ICaller | None = None
) -> HTTPResponse | Deferred[HTTPResponse]:
    """
    Call a method with the request's token, and render its result.

    @param door: called instead of C{api.door}.
    """
    outcome = (api.door if door is None else door).call(method.name, record, call.context)
    if type(outcome) is Deferred:
        return outcome.addCallback(lambda result: render(api, call, result))
    return render(api, call, outcome)


def call_door[R: Record, V](door: ICaller, method: Method[R, V], record: R, context: Context) -> V | Deferred[V]:
    """Call a method, for routes that need another token than the request's, or translate errors."""
    outcome: V | Deferred[V] = door.call(method.name, record, context)
    return outcome


def check_cache_control(call: RouteCall) -> None:
    """
    Refuse a malformed Cache-Control header where a valid one has no effect.

    @raise BadRequest: an age is not a number.
    """
    if call.control:
        cache_control(call.control)


def prepared_record(api: API, call: RouteCall, request: Request) -> Any:
    """Return the request record that L{Action.prepare} made from the target, for routes that ignore the body."""
    if call.control:
        cache_control(call.control)
    return call.prepared


def render_value(api: API, call: RouteCall, result: object) -> HTTPResponse:
    """A value as JSON, with the query metadata as headers if it is from a read."""
    if type(result) is ReadResponse:
        if result.view is not None:
            return view_response(api, call, result, unchanged, meta_head(result))
        return json_value(api.settings, result.value, call.pretty, meta_head(result))
    if type(result) is AgentResponse:
        return json_value(api.settings, result.value, call.pretty, filtered_head(result))
    return json_value(api.settings, result, call.pretty)


def render_nothing(api: API, call: RouteCall, _: object) -> HTTPResponse:
    """A response with an empty body, whatever the method returned."""
    return bytes_response(api.settings, b"", JSON)


def render_true(api: API, call: RouteCall, _: object) -> HTTPResponse:
    """A response with C{true}, whatever the method returned."""
    return json_value(api.settings, True, True) if call.pretty else api.true_response


def render_id(api: API, call: RouteCall, id: object) -> HTTPResponse:
    """A response with the ID of a new object."""
    return json_value(api.settings, {"ID": id}, call.pretty)


def reads[R: Record, V](
    method: Method[R, V],
    prepare: Prepare[R],
    render: Render[V] = render_value,
    tenancy: Tenancy = BOTH,
    meta_on_error: bool = False,
    uses_cache_control: bool = True,
    cached: bool = False,
    rename: Rename[R] | None = None,
) -> Action:
    """
    The action of a GET, which calls one method with a record made from the target.

    @param uses_cache_control: whether the Cache-Control header has an effect.
    @param cached: whether C{?cached} uses the agent's cache.
    """

    def serve(api: API, call: RouteCall, request: Request) -> object:
        record = call.prepared
        if call.control and uses_cache_control:
            record = replace(record, options=with_cache_control(record.options, call.control))
        door = api.cache if cached and record.options.use_cache else api.door
        return door.call(method.name, record, call.context)

    return Action(serve, prepare, tenancy, meta_on_error, render, rename)


def calls[R: Record, V](
    method: Method[R, V],
    build: Build[R],
    render: Render[V] = render_value,
    prepare: Prepare[object] | None = None,
    tenancy: Tenancy = BOTH,
    meta_on_error: bool = False,
) -> Action:
    """The action that calls one method with a record made from the target and the body."""

    def serve(api: API, call: RouteCall, request: Request) -> object:
        return api.door.call(method.name, build(api, call, request), call.context)

    return Action(serve, prepare, tenancy, meta_on_error, render)
