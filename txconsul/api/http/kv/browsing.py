"""
C{/v1/txconsul/kv/}: C{folder}, C{search}, C{history} and C{deletions}. Consul has no such paths.

C{folder} and C{search} take C{prefix} and C{after}. They list keys with their C{Size} in bytes, C{Session},
C{ExpiresAt} and C{ModifyIndex}, and without values.

C{folder} lists the keys directly below the prefix, and takes C{limit}. A folder is one row, with the C{Count} of its
keys.

C{search} lists the matching keys at any depth. C{name} has words that must all stand in the key behind the prefix.
C{value} is a text in the value, which logs hide; C{Match} in the response shows where it stands. A search has at most
256 bytes. If it ends at a limit, C{Limit} names the limit, and C{After} says where to continue.

The responses of C{history} and C{deletions} have these fields:

  - C{Enabled}: whether the server keeps events.
  - C{Changes}: events, each with its C{Index} and the C{Time} at which the responding server recorded it.
  - C{Since}: how far back the server has looked.
  - C{Before}: the index for C{before=}, to request older events; 0 if the server has nothing older.
  - C{Omitted}: how many events are left out, if one log entry has more than 300. A longer prefix shows them.
  - C{Gaps}: the C{Index} and C{Time} of each write whose events are not kept, and may concern the requested keys.

Such a response ends after about 50 events or 2 MiB of values, or after a search through 100,000 log entries or 32 MiB.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, Action, Prepare, Render, RouteCall
from txconsul.api.http.kv.events import parse_index
from txconsul.api.http.kv.extensions import WRITE, call_extension, page_limit
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import json_value, meta_head
from txconsul.api.http.route_definition import Route, check_cache_control, datacenter, options_of, render_result
from txconsul.api.methods.kv import browsing, history
from txconsul.basics import page_cursors
from txconsul.door.method_registry import Method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import NotFound
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.base import Record
from txconsul.records.kv.browsing import KeyFolderRequest, KeyHistory, KeyHistoryRequest, KeyListing, KeySearchRequest


def _bytes_of(target: RequestTarget, name: str) -> bytes:
    return target.get(name).encode("utf-8", "surrogateescape")


def _of_folder(api: API, target: RequestTarget, rest: bytes) -> KeyFolderRequest:
    return KeyFolderRequest(
        datacenter=datacenter(api, target),
        options=options_of(api, target),
        prefix=_bytes_of(target, "prefix"),
        after=page_cursors.key_of(target.get("after")),
        limit=page_limit(target),
    )


def _of_search(api: API, target: RequestTarget, rest: bytes) -> KeySearchRequest:
    return KeySearchRequest(
        datacenter=datacenter(api, target),
        options=options_of(api, target),
        prefix=_bytes_of(target, "prefix"),
        after=page_cursors.key_of(target.get("after")),
        name=_bytes_of(target, "name"),
        value=_bytes_of(target, "value"),
    )


def _of_history(api: API, target: RequestTarget, rest: bytes) -> KeyHistoryRequest:
    deletions = target.path.endswith(b"/deletions")
    return KeyHistoryRequest(
        datacenter=datacenter(api, target),
        options=options_of(api, target),
        key=_bytes_of(target, "prefix" if deletions else "key"),
        before=parse_index(target.get("before"), "before"),
        deletions=deletions,
    )


def _render_listing(api: API, call: RouteCall, result: ReadResponse[KeyListing]) -> HTTPResponse:
    listing = result.value
    body = {"After": page_cursors.cursor_of(listing.after), "Keys": listing.keys or (), "Limit": listing.limit}
    return json_value(api.settings, body, call.pretty, meta_head(result))


def _render_history(api: API, call: RouteCall, part: KeyHistory) -> HTTPResponse:
    return json_value(api.settings, part, call.pretty)


def _route[R: Record, V](name: str, method: Method[R, V], prepare: Prepare[R], render: Render[V]) -> Route:
    """Return a route that has status 404 if the servers lack its method, as at an agent without the route."""

    def serve(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        check_cache_control(call)
        call.prepared.validate()  # a server's refusal would have status 500
        unsupported = f"The servers run Consul, which has no /v1/txconsul/kv/{name}"
        result = call_extension(api, method, call.prepared, call.context, unsupported, NotFound)
        return render_result(api, result, call, render)

    return Route(f"/v1/txconsul/kv/{name}".encode(), {"GET": Action(serve, prepare), "PUT": WRITE})


ROUTES = [
    _route("deletions", history.history, _of_history, _render_history),
    _route("folder", browsing.folder, _of_folder, _render_listing),
    _route("history", history.history, _of_history, _render_history),
    _route("search", browsing.search, _of_search, _render_listing),
]
