"""C{GET /v1/txconsul/history}: who has changed what. Consul has no such path."""

from __future__ import annotations

import re

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, Action, RouteCall
from txconsul.api.http.kv.events import parse_index
from txconsul.api.http.kv.extensions import call_extension
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import JSON
from txconsul.api.http.route_definition import Route, datacenter, options_of, render_result
from txconsul.api.methods.history import listing
from txconsul.api.methods.history.page import ROWS_MAX
from txconsul.errors import BadRequest, NotFound
from txconsul.language.go.time import BadTime, parse_time, unpack_time
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.acl.kinds import ACL_KINDS
from txconsul.records.codec.json import indent
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.history import INTENTIONS, INVITATION, KEY, HistoryPage, HistoryRequest

_ACCESSOR_START = re.compile("[0-9a-f]{8}[-0-9a-f]{0,28}")
_INT64_MAX = 2**63 - 1


def _prepare(api: API, target: RequestTarget, rest: bytes) -> HistoryRequest:
    kind, name, prefix, by = _kind_of(target), target.get("name"), target.get("prefix"), target.get("by").lower()
    if name and not kind:
        raise BadRequest("name needs kind")
    if prefix and (name or kind != KEY):
        raise BadRequest("prefix needs kind=key, and no name")
    if (source := target.get("source")) and kind != INTENTIONS:
        raise BadRequest("source needs kind=intention")
    if by and not _ACCESSOR_START.fullmatch(by):
        raise BadRequest("by: expected the accessor ID of a token, or at least its first 8 characters")
    return HistoryRequest(
        datacenter=datacenter(api, target),
        options=options_of(api, target),
        kind=kind,
        name=(name or prefix).encode("utf-8", "surrogateescape"),
        is_prefix=not name,
        by=by,
        since=_time_of(target, "since"),
        now=_time_of(target, "now"),
        after=parse_index(target.get("after"), "after"),
        before=parse_index(target.get("before"), "before"),
        limit=_limit_of(target),
        content=target.get("content") == "true",
        source=source.encode("utf-8", "surrogateescape").decode("utf-8", "replace"),
    )


def _time_of(target: RequestTarget, name: str) -> int:
    """Return a parameter's time in ns since 1970; 0 if it is not given."""
    try:
        return min(max(unpack_time(parse_time(text)), 0), _INT64_MAX) if (text := target.get(name)) else 0
    except BadTime as error:
        raise BadRequest(f"{name}: {error}") from None


def _kind_of(target: RequestTarget) -> str:
    kind = target.get("kind").lower()
    if kind not in ("", "intention", INVITATION, KEY, *ACL_KINDS, *KINDS):
        expected = ", ".join(["intention", *ACL_KINDS, INVITATION, KEY])
        raise BadRequest(f"kind: expected {expected} or the kind of a config entry, got {kind[:40]!r}")
    return INTENTIONS if kind == "intention" else kind


def _limit_of(target: RequestTarget) -> int:
    """Return the most rows of a page. 0 means as many as possible."""
    if not (text := target.get("limit")):
        return HistoryRequest().limit
    if not re.fullmatch("[0-9]{1,18}", text):
        raise BadRequest(f"limit: expected a number, got {text[:20]!r}")
    return min(int(text) or ROWS_MAX, ROWS_MAX)


def _render(api: API, call: RouteCall, page: HistoryPage) -> HTTPResponse:
    return HTTPResponse(200, api.settings.common_head + JSON, indent(page.body) + b"\n" if call.pretty else page.body)


def _serve(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    unsupported = "The leader or another server runs Consul or an earlier txconsul, which keeps no history"
    result = call_extension(api, listing.list_changes, call.prepared, call.context, unsupported, NotFound)
    return render_result(api, result, call, _render)


ROUTES = [Route(b"/v1/txconsul/history", {"GET": Action(_serve, _prepare)})]
