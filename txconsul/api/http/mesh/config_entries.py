"""
C{/v1/config}: config entries.

Source: Consul's documentation of the configuration HTTP API.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, PARTITION, Action, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import json_value, meta_head, text_response
from txconsul.api.http.route_definition import (
    Route,
    calls,
    datacenter,
    decode_path,
    of_datacenter,
    options_of,
    reads,
    render_value,
    respond,
)
from txconsul.api.http.write_warnings import render_with_warnings
from txconsul.api.methods.mesh import config_entries
from txconsul.api.methods.mesh.entry_warnings import entry_warnings, needs_default_protocol, write_warnings
from txconsul.basics.steps import Steps
from txconsul.door.method_registry import call_method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, InvalidRequest, NotFound
from txconsul.language.go.quote import quote
from txconsul.language.go.strconv import parse_decimal_uint
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.codec import json
from txconsul.records.codec.config_entry import all_as_floats, entry_steps
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.kinds import KINDS, record_of
from txconsul.records.config_entry.proxy_defaults import GLOBAL_NAME, ProxyConfigEntry
from txconsul.records.config_entry.requests import (
    ConfigEntryDeleteResponse,
    ConfigEntryListAllRequest,
    ConfigEntryQuery,
    ConfigEntryRequest,
)


def _with_cas_index(entry: ConfigEntry, target: RequestTarget) -> tuple[ConfigEntry, str]:
    """Return the entry with the index of C{?cas}, and the suffix for the operation's name: "-cas" or empty."""
    cas = target.get("cas")
    if not cas:
        return entry, ""
    try:
        return replace(entry, modify_index=parse_decimal_uint(cas)), "-cas"
    except ValueError as error:
        raise InvalidRequest(str(error)) from None


# ---- writing ----


def _serve_put(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    entry = api.do_long(decode_entry(request.body))
    if isinstance(entry, Deferred):
        return entry.addCallback(lambda read: _write_entry(api, call, read))
    return _write_entry(api, call, entry)


def decode_entry(body: bytes) -> Steps[ConfigEntry]:
    """Decode the config entry in a body, in steps: it may have a hundred thousand parts."""
    try:
        parsed = json.parse(body)
        yield
        return (yield from entry_steps((yield from all_as_floats(parsed))))
    except BadRequest as error:
        raise BadRequest(f"Request decoding failed: {error}") from None


def _write_entry(api: API, call: RouteCall, entry: ConfigEntry) -> HTTPResponse | Deferred[HTTPResponse]:
    entry, suffix = _with_cas_index(entry, call.target)
    change = ConfigEntryRequest(datacenter=datacenter(api, call.target), op=f"upsert{suffix}", entry=entry)
    return Deferred.fromCoroutine(_apply(api, call, change))


async def _apply(api: API, call: RouteCall, change: ConfigEntryRequest) -> HTTPResponse:
    """Write an entry, and respond with its warnings. Only an entry that the servers have accepted is searched."""
    is_written = await call_method(api.door.call, config_entries.apply, change, call.context)
    protocol = await _default_protocol(api, call) if is_written and needs_default_protocol(change.entry) else None
    warnings = api.do_long(_written_entry_warnings(change.entry, protocol)) if is_written else []
    return render_with_warnings(api, call, is_written, await warnings if isinstance(warnings, Deferred) else warnings)


async def _default_protocol(api: API, call: RouteCall) -> str | None:
    """Return the protocol in C{proxy-defaults}, or None if they cannot be read."""
    query = ConfigEntryQuery(datacenter=datacenter(api, call.target), kind=ProxyConfigEntry.KIND, name=GLOBAL_NAME)
    try:
        defaults = (await call_method(api.door.call, config_entries.get, query, call.context)).value
    except Exception:  # the entry is written, so the response must report success
        return None
    return defaults.protocol if isinstance(defaults, ProxyConfigEntry) else ""


def _written_entry_warnings(entry: ConfigEntry, default_protocol: str | None) -> Steps[list[str]]:
    with suppress(InvalidRequest):  # servers of another release may accept more
        entry = entry.normalize()
    yield
    return (yield from entry_warnings(entry, default_protocol)) + write_warnings(entry)


def _delete_request(api: API, call: RouteCall, request: Request) -> ConfigEntryRequest:
    kind, slash, name = decode_path(call.path_suffix).partition("/")
    if not slash:
        raise NotFound("Must provide both a kind and name to delete")
    try:
        entry_class: Any = record_of(kind)
    except InvalidRequest as error:
        raise BadRequest(str(error)) from None
    stub = entry_class(name=name) if "name" in entry_class.__struct_fields__ else entry_class()
    entry, suffix = _with_cas_index(stub, call.target)
    return ConfigEntryRequest(datacenter=datacenter(api, call.target), op=f"delete{suffix}", entry=entry)


def _render_deletion(api: API, call: RouteCall, result: ConfigEntryDeleteResponse) -> HTTPResponse:
    """Only with C{?cas} does the response say whether it was deleted."""
    return json_value(api.settings, result.deleted if call.target.get("cas") else {}, call.pretty)


# ---- reading ----


def _query_request(api: API, target: RequestTarget, rest: bytes) -> ConfigEntryQuery:
    kind, _, name = decode_path(rest).partition("/")
    return ConfigEntryQuery(
        options=options_of(api, target),
        datacenter=datacenter(api, target),
        kind=kind,
        name=name,
        knows_gateway_settings=kind == config_entries.ONLY_CONTROLLERS,
    )


def _serve_get(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    query: ConfigEntryQuery = call.prepared
    if not call.path_suffix and not query.options.filter:
        # Between servers, only this method can return entries of several kinds.
        list_request = ConfigEntryListAllRequest(datacenter=query.datacenter, kinds=tuple(KINDS), options=query.options)
        return respond(api, call, config_entries.list_all, list_request, render_value)
    if b"/" not in call.path_suffix:
        return respond(api, call, config_entries.list_, call.prepared, render_value)
    return respond(api, call, config_entries.get, query, _render_entry, api.cache if query.options.use_cache else None)


def _render_entry(api: API, call: RouteCall, result: ReadResponse[object]) -> HTTPResponse:
    if result.value is not None:
        return render_value(api, call, result)
    query: ConfigEntryQuery = call.prepared
    missing = f"Config entry not found for {quote(query.kind)} / {quote(query.name)}"
    return text_response(api.settings, 404, missing, meta_head(result))


ROUTES = [
    Route(
        b"/v1/exported-services",
        {"GET": reads(config_entries.exported_services, of_datacenter, tenancy=PARTITION, meta_on_error=True)},
    ),
    Route(b"/v1/imported-services", {"GET": reads(config_entries.imported_services, of_datacenter, tenancy=PARTITION)}),
    Route(b"/v1/config", {"PUT": Action(_serve_put)}),
    Route(
        b"/v1/config/",
        {
            "GET": Action(_serve_get, _query_request),
            "DELETE": calls(config_entries.delete, _delete_request, _render_deletion),
        },
    ),
]
