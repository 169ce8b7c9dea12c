"""
C{/v1/connect/intentions} and C{/v1/agent/connect/authorize}: which services may connect to which.

Source: Consul's documentation of the intentions HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.api.http.actions import API, BOTH, IGNORED, Action, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import cache_head, consistency_head, json_value, meta_head, view_response
from txconsul.api.http.route_definition import (
    Route,
    calls,
    datacenter,
    decode_path,
    options_of,
    read_body,
    reads,
    render_id,
    render_true,
    render_value,
    respond,
)
from txconsul.api.methods.mesh import intentions
from txconsul.door.method_registry import call_method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.codec.json_pieces import map_rows
from txconsul.records.mesh import intentions as records
from txconsul.records.raft.log import NO_TIME

_PEER = "peer:"


class _ServiceName(NamedTuple):
    """A service in a query: C{name}, C{namespace/name}, or with a partition or a peer in front."""

    name: str
    namespace: str = ""
    peer: str = ""


def _parse(string: str, *, peers: bool = False) -> _ServiceName:
    """
    @param peers: whether a peer is allowed.
    @raise ValueError: the name is not valid.
    """
    if string.startswith(_PEER) and not peers:
        raise ValueError("cannot specify a peer here")
    first, *rest = string.split("/")
    if len(rest) > 2:
        raise ValueError("input can contain at most two '/'")
    if first.startswith(_PEER):
        if not rest:
            raise ValueError("need to specify the service name as well")
        return _ServiceName(rest[-1], rest[0] if len(rest) == 2 else "", first[len(_PEER) :])
    return _ServiceName(rest[-1], rest[-2] if len(rest) == 2 else first) if rest else _ServiceName(first)


def _parse_name(target: RequestTarget, parameter: str, *, peers: bool = False, required: bool = False) -> _ServiceName:
    """
    The service in a parameter.

    @param required: whether an empty name is an error.
    @raise InvalidRequest: the parameter is missing, repeated or not valid.
    """
    values = target.query.get(parameter, [])
    if len(values) != 1 or (required and not values[0]):
        raise InvalidRequest(f"required query parameter '{parameter}' not set")
    try:
        return _parse(values[0], peers=peers)
    except ValueError as error:
        raise InvalidRequest(f"{parameter} {quote(values[0])} is invalid: {error}") from None


# ---- reading ----


def _list_request(api: API, target: RequestTarget, rest: bytes) -> records.IntentionListRequest:
    return records.IntentionListRequest(options=options_of(api, target), datacenter=datacenter(api, target))


def _query_request(api: API, target: RequestTarget) -> records.IntentionQueryRequest:
    return records.IntentionQueryRequest(options=options_of(api, target), datacenter=datacenter(api, target))


def _id_request(api: API, target: RequestTarget, rest: bytes) -> records.IntentionQueryRequest:
    return replace(_query_request(api, target), intention_id=decode_path(rest))


def _exact_request(api: API, target: RequestTarget, rest: bytes) -> records.IntentionQueryRequest:
    source, destination = _parse_name(target, "source", peers=True), _parse_name(target, "destination")
    exact = records.IntentionQueryExact(
        source_peer=source.peer,
        source_ns=source.namespace,
        source_name=source.name,
        destination_ns=destination.namespace,
        destination_name=destination.name,
    )
    return replace(_query_request(api, target), exact=exact)


def _match_request(api: API, target: RequestTarget, rest: bytes) -> records.IntentionQueryRequest:
    by, names = target.query.get("by", []), target.query.get("name", [])
    if len(by) != 1:
        raise InvalidRequest("required query parameter 'by' not set")
    if by[0] not in ("source", "destination"):
        raise InvalidRequest("'by' parameter must be one of 'source' or 'destination'")
    if not names:
        raise InvalidRequest("required query parameter 'name' not set")
    entries = []
    for name in names:
        try:
            parsed = _parse(name)
        except ValueError as error:
            raise InvalidRequest(f"name {quote(name)} is invalid: {error}") from None
        entries.append(records.IntentionMatchEntry(name=parsed.name, namespace=parsed.namespace))
    return replace(_query_request(api, target), match=records.IntentionQueryMatch(entries=tuple(entries), type=by[0]))


def _check_request(api: API, target: RequestTarget, rest: bytes) -> records.IntentionQueryRequest:
    source_type = target.get("source-type") or "consul"
    if len(target.query.get("source", [])) != 1 or len(target.query.get("destination", [])) != 1:
        _parse_name(target, "source"), _parse_name(target, "destination")
    source = _parse_name(target, "source") if source_type == "consul" else _ServiceName(target.get("source"))
    destination = _parse_name(target, "destination")
    pair = records.IntentionQueryCheck(
        source_ns=source.namespace,
        source_name=source.name,
        source_type=source_type,
        destination_ns=destination.namespace,
        destination_name=destination.name,
    )
    return replace(_query_request(api, target), check=pair)


def _for_json(intention: records.Intention) -> records.Intention:
    """Prepare an intention for JSON, which leaves out times that are not set."""
    created, updated = intention.created_at, intention.updated_at
    return replace(
        intention, created_at=b"" if created == NO_TIME else created, updated_at=b"" if updated == NO_TIME else updated
    )


def render_intentions(api: API, call: RouteCall, result: ReadResponse[Iterable[records.Intention]]) -> HTTPResponse:
    """Render a list of intentions, with the query metadata as headers."""
    return view_response(api, call, result, _list_json, meta_head(result))


def _list_json(intentions: Iterable[records.Intention]) -> Iterable[records.Intention]:
    return map_rows(_for_json, intentions)


def _render_intention(api: API, call: RouteCall, result: ReadResponse[Sequence[records.Intention]]) -> HTTPResponse:
    return json_value(api.settings, _for_json(result.value[0]), call.pretty)


def _render_matches(
    api: API, call: RouteCall, result: ReadResponse[Iterable[Iterable[records.Intention]]]
) -> HTTPResponse:
    names = call.target.query["name"]
    matches = {
        name: [_for_json(intention) for intention in group] or None
        for name, group in zip(names, result.value, strict=True)
    }
    head = meta_head(result) + consistency_head(call.prepared.options, result)
    return json_value(api.settings, matches, call.pretty, head)


def _get_with_id(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    deferred = call_method(api.door.call, intentions.get, call.prepared, call.context)
    return deferred.addCallbacks(lambda result: _render_intention(api, call, result), _translate_invalid_id)


def _translate_invalid_id(failure: Failure) -> Failure:
    """An invalid ID is the client's mistake, with status 400."""
    if failure.check(InvalidRequest) and "UUID" in str(failure.value):
        raise BadRequest(str(failure.value)) from None
    return failure


# ---- writing ----


def _refuse_tenancy(intention: records.Intention) -> records.Intention:
    """@raise BadRequest: it names a namespace or partition, which only the Enterprise edition has."""
    for side, partition in (("destination", intention.destination_partition), ("source", intention.source_partition)):
        if partition not in ("", records.DEFAULT_NAMESPACE):
            raise BadRequest(f"Cannot specify a {side} partition with this endpoint")
    for field, namespace in (("SourceNS", intention.source_ns), ("DestinationNS", intention.destination_ns)):
        if namespace.lower() not in ("", records.DEFAULT_NAMESPACE):
            raise BadRequest(f"Invalid {field}({namespace}): Namespaces is a Consul Enterprise feature")
    return intention


def _create_request(api: API, call: RouteCall, request: Request) -> records.IntentionRequest:
    try:
        intention = read_body(records.Intention, request.body, "Failed to decode request body")
    except BadRequest as error:
        raise InvalidRequest(str(error)) from None
    intention = _refuse_tenancy(intention)
    return records.IntentionRequest(datacenter=datacenter(api, call.target), op="create", intention=intention)


def _update_request(api: API, call: RouteCall, request: Request) -> records.IntentionRequest:
    intention = replace(_refuse_tenancy(read_body(records.Intention, request.body)), id=decode_path(call.path_suffix))
    return records.IntentionRequest(datacenter=datacenter(api, call.target), op="update", intention=intention)


def _delete_request(api: API, call: RouteCall, request: Request) -> records.IntentionRequest:
    intention = records.Intention(id=decode_path(call.path_suffix))
    return records.IntentionRequest(datacenter=datacenter(api, call.target), op="delete", intention=intention)


def _put_exact_request(api: API, call: RouteCall, request: Request) -> records.IntentionRequest:
    source, destination = _source_and_destination(call.target)
    intention = replace(
        read_body(records.Intention, request.body), id="", source_name=source, destination_name=destination
    )
    return records.IntentionRequest(datacenter=datacenter(api, call.target), op="upsert", intention=intention)


def _delete_exact_request(api: API, call: RouteCall, request: Request) -> records.IntentionRequest:
    source, destination = _source_and_destination(call.target)
    intention = records.Intention(source_name=source, destination_name=destination)
    return records.IntentionRequest(datacenter=datacenter(api, call.target), op="delete", intention=intention)


def _source_and_destination(target: RequestTarget) -> tuple[str, str]:
    source, destination = (
        _parse_name(target, "source", required=True),
        _parse_name(target, "destination", required=True),
    )
    return source.name, destination.name


# ---- connections ----


def _authorize(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    authorize_request = replace(read_body(records.ConnectAuthorizeRequest, request.body), token=call.context.token)
    return respond(api, call, intentions.authorize, authorize_request, _render_authorization)


def _render_authorization(api: API, call: RouteCall, result: ReadResponse[object]) -> HTTPResponse:
    head = b"" if result.cached is None else cache_head(result.cached)
    return json_value(api.settings, result.value, call.pretty, head)


ROUTES = [
    Route(
        b"/v1/connect/intentions",
        {
            "GET": reads(intentions.list_, _list_request, render_intentions, BOTH, meta_on_error=True),
            "POST": calls(intentions.apply, _create_request, render_id),
        },
    ),
    Route(
        b"/v1/connect/intentions/match",
        {"GET": reads(intentions.match, _match_request, _render_matches, BOTH, meta_on_error=True, cached=True)},
    ),
    Route(b"/v1/connect/intentions/check", {"GET": reads(intentions.check, _check_request, render_value)}),
    Route(
        b"/v1/connect/intentions/exact",
        {
            "GET": reads(intentions.get, _exact_request, _render_intention),
            "PUT": calls(intentions.apply, _put_exact_request, render_true),
            "DELETE": calls(intentions.apply, _delete_exact_request, render_true),
        },
    ),
    Route(
        b"/v1/connect/intentions/",
        {
            "GET": Action(_get_with_id, _id_request),
            "PUT": calls(intentions.apply, _update_request, render_id),
            "DELETE": calls(intentions.apply, _delete_request, render_true, tenancy=IGNORED),
        },
    ),
    Route(b"/v1/agent/connect/authorize", {"POST": Action(_authorize)}),
]
