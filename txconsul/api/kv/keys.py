"""
C{/v1/kv/}: keys and values.

Source: Consul's documentation of the KV HTTP API.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import methodcaller
from typing import Any, NamedTuple
from urllib.parse import urlencode

from twisted.internet.defer import Deferred

from txconsul.api import responses
from txconsul.api.request_dispatch import API
from txconsul.api.request_target import Target
from txconsul.api.route_definition import (
    BOTH,
    Action,
    Call,
    Render,
    Route,
    calls,
    check_cache_control,
    datacenter,
    options_of,
    prepared_record,
    respond,
)
from txconsul.codec import json
from txconsul.codec.json_pieces import map_rows
from txconsul.door.method_registry import Method, ReadResponse
from txconsul.endpoints.kv import keys as kv
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.http.request import Request
from txconsul.http.response import Response
from txconsul.language.go.strconv import parse_decimal_uint
from txconsul.records.kv.keys import DirEntry, KeyListRequest, KeyRequest, KVSRequest

_name = methodcaller("decode", "utf-8", "replace")
_RAW = b"Content-Security-Policy: sandbox\r\nContent-Type: text/plain\r\nX-Content-Type-Options: nosniff\r\n"


class _Read(NamedTuple):
    """What a GET reads, and how the response is rendered."""

    method: Method[Any, ReadResponse]
    record: KeyRequest | KeyListRequest
    render: Render[ReadResponse]
    raw: bool


def _prepare_read(api: API, target: Target, key: bytes) -> _Read:
    options = options_of(api, target)
    dc = datacenter(api, target)
    if target.has("keys"):
        separator = target.get("separator") if target.has("separator") else target.get("seperator")
        list_request = KeyListRequest(
            datacenter=dc, prefix=key, seperator=separator.encode("utf-8", "surrogateescape"), options=options
        )
        return _Read(kv.list_keys, list_request, _render_keys, False)
    record = KeyRequest(datacenter=dc, key=key, options=options)
    if target.has("recurse"):
        return _Read(kv.list_, record, _render_entries, False)
    if not key:
        raise BadRequest("Missing key name")
    return _Read(kv.get, record, _render_entry, target.has("raw"))


def _serve_get(api: API, call: Call, request: Request) -> Response | Deferred[Response]:
    check_cache_control(call)
    read: _Read = call.prepared
    return respond(api, call, read.method, read.record, read.render)


def _render_entry(api: API, call: Call, result: ReadResponse[DirEntry | None]) -> Response:
    entry = result.value
    head = responses.meta_head(result)
    if entry is None:
        return responses.empty_response(api.settings, 404, head)
    if call.prepared.raw:
        return responses.bytes_response(api.settings, entry.value or b"", head + _RAW)
    if entry.value is not None and len(entry.value) > responses.CACHED_BODY_BYTES_MAX:
        return responses.json_value(api.settings, (entry,), call.pretty, head)
    cached_entry, data = call.cached_body
    if cached_entry is not entry:
        data = responses.format_json(api.settings, json.encode((entry,)), call.pretty)
        if len(data) <= responses.CACHED_BODY_BYTES_MAX:
            call.cached_body = (entry, data)
    return responses.bytes_response(api.settings, data, head + responses.JSON)


def _render_entries(api: API, call: Call, result: ReadResponse[Sequence[DirEntry]]) -> Response:
    rows = result.value
    if not rows:
        return responses.empty_response(api.settings, 404, responses.meta_head(result))
    return responses.cached_json_response(api, call, rows, lambda: rows, responses.meta_head(result))


def _render_keys(api: API, call: Call, result: ReadResponse[Sequence[bytes]]) -> Response:
    keys = result.value
    if not keys and call.prepared.record.prefix:
        return responses.empty_response(api.settings, 404, responses.meta_head(result))
    return responses.cached_json_response(api, call, keys, lambda: map_rows(_name, keys), responses.meta_head(result))


def _refuse_conflict(target: Target, *names: str) -> None:
    """@raise BadRequest: two parameters exclude each other."""
    if sum(target.has(name) for name in names) > 1:
        pairs = [(name, parameter) for name, values in sorted(target.query.items()) for parameter in values]
        query = urlencode(pairs, encoding="utf-8", errors="surrogateescape")
        raise BadRequest(f"Conflicting flags: {query}\n")


def _parse_uint(target: Target, name: str) -> int:
    try:
        return parse_decimal_uint(target.get(name))
    except ValueError as error:
        raise InvalidRequest(str(error)) from None


def prepare_put(api: API, target: Target, key: bytes) -> KVSRequest:
    """The request to write a key, from the path and the query. L{with_value} adds the value."""
    options_of(api, target)  # a write ignores them, but refuses malformed ones
    BOTH.check_query(target)
    if not key:
        raise BadRequest("Missing key name")
    _refuse_conflict(target, "cas", "acquire", "release")
    op, session, index = "set", "", 0
    flags = _parse_uint(target, "flags") if target.has("flags") else 0
    if target.has("cas"):
        op, index = "cas", _parse_uint(target, "cas")
    if target.has("acquire"):
        op, session = "lock", target.get("acquire")
    if target.has("release"):
        op, session = "unlock", target.get("release")
    entry = DirEntry(key=key, flags=flags, session=session, modify_index=index)
    return KVSRequest(datacenter=datacenter(api, target), op=op, dir_ent=entry)


def _serve_put(api: API, call: Call, request: Request) -> Response | Deferred[Response]:
    check_cache_control(call)
    record = with_value(call.prepared, request.body)
    return respond(api, call, kv.apply, record, render_write_result)


def with_value(change: KVSRequest, value: bytes) -> KVSRequest:
    """Copy a request to write a key, with the HTTP body as its value."""
    template = change.dir_ent
    entry = DirEntry(
        key=template.key,
        flags=template.flags,
        session=template.session,
        modify_index=template.modify_index,
        value=value or None,
    )
    return KVSRequest(datacenter=change.datacenter, op=change.op, dir_ent=entry)


def render_write_result(api: API, call: Call, applied: object) -> Response:
    """Render whether a write or deletion of keys was applied, as C{true} or C{false}."""
    if applied is False or call.pretty:  # None, of changes without a condition, is true as well
        return responses.json_value(api.settings, applied is not False, call.pretty)
    return api.true_response


def _prepare_delete(api: API, target: Target, key: bytes) -> KVSRequest:
    options_of(api, target)
    BOTH.check_query(target)
    _refuse_conflict(target, "recurse", "cas")
    op, index = "delete", 0
    if target.has("recurse"):
        op = "delete-tree"
    elif not key:
        raise BadRequest("Missing key name")
    if target.has("cas"):
        op, index = "delete-cas", _parse_uint(target, "cas")
    return KVSRequest(datacenter=datacenter(api, target), op=op, dir_ent=DirEntry(key=key, modify_index=index))


ROUTES = [
    Route(
        b"/v1/kv/",
        {
            "GET": Action(_serve_get, _prepare_read),
            "PUT": Action(_serve_put, prepare_put),
            "DELETE": calls(kv.apply, prepared_record, render_write_result, _prepare_delete),
        },
    )
]
