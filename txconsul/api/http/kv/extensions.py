"""
C{/v1/txconsul/kv}: keys that expire, and pages of keys. Consul has no such paths.

A write with C{ttl_of=KEY} keeps the written key's C{LockIndex}. C{KEY} must exist, and the token must be able to read
it. With Consul's servers, the status is 404.
"""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.api.http.actions import API, Action, RouteCall
from txconsul.api.http.kv.keys import KeyWrite, prepare_put, render_write_result
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import json_value, meta_head
from txconsul.api.http.route_definition import (
    Route,
    check_cache_control,
    datacenter,
    of_datacenter,
    options_of,
    render_result,
)
from txconsul.api.methods.kv import keys as kv
from txconsul.api.methods.kv import pages, replication_status
from txconsul.api.methods.kv.keys import EXPIRY_CONDITION
from txconsul.api.methods.kv.pages import PAGE_KEYS_MAX
from txconsul.basics import page_cursors
from txconsul.door.method_registry import Method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, NotFound, NotYetUpgraded, TxconsulError, is_unknown_method
from txconsul.language.duration import BadDuration, parse_duration
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.base import Record
from txconsul.records.codec.json_pieces import map_rows
from txconsul.records.kv.keys import (
    DirEntry,
    ExpiringWriteRequest,
    KeepExpiryRequest,
    KeyPage,
    KeyPageRequest,
    ShownEntry,
    ShownKey,
)
from txconsul.records.query import Context

_PATH = b"/v1/txconsul/kv/"
#: The keys in a page, if the request does not say.
_PAGE_KEYS = 100
_COPIED_FIELDS = [name for name in ShownKey.__struct_fields__ if name != "key_base64"]


def _prepare_expiring_put(api: API, target: RequestTarget, rest: bytes) -> tuple[KeyWrite, int]:
    """Parse a C{PUT} with C{?ttl}. Return the write of the key, and how long the key lives, in ns."""
    write = prepare_put(api, target, target.path.removeprefix(_PATH))
    if not target.has("ttl"):
        raise BadRequest("Missing ttl, such as ?ttl=30s. Write keys that do not expire to /v1/kv/")
    try:
        ttl = parse_duration(target.get("ttl"))
    except BadDuration as error:
        raise BadRequest(f"Invalid ttl: {error}") from None
    if ttl <= 0:
        raise BadRequest("Invalid ttl: it must be more than 0")
    return write, ttl


def _serve_expiring_put(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    check_cache_control(call)
    write, ttl = call.prepared
    record = ExpiringWriteRequest(datacenter=write.datacenter, ttl=ttl, write=write.with_value(request.body))
    condition = f"{EXPIRY_CONDITION}. Its leader runs Consul"
    return render_result(
        api, call_extension(api, kv.apply_expiring, record, call.context, condition), call, render_write_result
    )


def _prepare_put_keeping_expiry(api: API, target: RequestTarget, rest: bytes) -> tuple[KeyWrite, bytes]:
    """Parse a C{PUT} with C{?ttl_of}. Return the write, and the key whose time of expiry the written key gets."""
    if target.has("ttl") or not target.has("cas"):
        raise BadRequest("ttl_of needs cas, and no ttl")
    if not target.get("ttl_of"):
        raise BadRequest("ttl_of needs the name of a key")
    write = prepare_put(api, target, target.path.removeprefix(_PATH))
    return write, target.get("ttl_of").encode("utf-8", "surrogateescape")


def _serve_put_keeping_expiry(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    check_cache_control(call)
    write, source = call.prepared
    record = KeepExpiryRequest(datacenter=write.datacenter, source=source, write=write.with_value(request.body))
    unsupported = "A server runs Consul, which has no ttl_of"
    result = call_extension(api, kv.apply_keeping_expiry, record, call.context, unsupported, NotFound)
    return render_result(api, result, call, render_write_result)


def call_extension[R: Record, V](
    api: API,
    method: Method[R, V],
    record: R,
    context: Context,
    unsupported: str,
    error: type[TxconsulError] = NotYetUpgraded,
) -> V | Deferred[V]:
    """
    Call a method that Consul's servers do not have.

    @param unsupported: the text of the C{error} if it reaches such a server.
    """

    def explain(failure: Failure) -> Failure:
        if failure.check(TxconsulError) and is_unknown_method(failure.value, method.name):
            raise error(unsupported)
        return failure

    result: V | Deferred[V] = api.door.call(method.name, record, context)
    return result.addErrback(explain) if type(result) is Deferred else result


def page_limit(target: RequestTarget) -> int:
    """How many keys a page shall have."""
    limit = target.get("limit") or str(_PAGE_KEYS)
    if not (limit.isascii() and limit.isdigit() and len(limit) < 5 and int(limit) <= PAGE_KEYS_MAX):
        raise BadRequest(f"limit: expected a whole number from 0 to {PAGE_KEYS_MAX}, got {limit[:20]!r}")
    return int(limit)


def _prepare_page(api: API, target: RequestTarget, rest: bytes) -> KeyPageRequest:
    return KeyPageRequest(
        datacenter=datacenter(api, target),
        prefix=target.get("prefix").encode("utf-8", "surrogateescape"),
        after=page_cursors.key_of(target.get("after")),
        limit=page_limit(target),
        reverse=target.has("reverse"),
        values=target.has("values"),
        options=options_of(api, target),
    )


def _serve_page(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    check_cache_control(call)
    unsupported = "The servers run Consul, which has no pages of keys"
    result = call_extension(api, pages.page, call.prepared, call.context, unsupported)
    return render_result(api, result, call, _render_page)


def _render_page(api: API, call: RouteCall, result: ReadResponse[KeyPage]) -> HTTPResponse:
    page = result.value
    page_request: KeyPageRequest = call.prepared
    head, last_key = meta_head(result), page.entries[-1].key if page.entries and page.more else b""
    if last_key:
        head += b'Link: <%b>; rel="next"\r\n' % _next_page_url(call.target, last_key)
    body = {"After": page_cursors.cursor_of(last_key), "Count": page.count}
    keys = map_rows(_with_value if page_request.values else _without_value, page.entries)
    return json_value(api.settings, {**body, "Keys": keys}, call.pretty, head)


def _next_page_url(target: RequestTarget, last: bytes) -> bytes:
    """Return the URL of the page behind the key C{last}."""
    parameters = [(name, values[0]) for name, values in target.query.items() if name not in ("after", "index", "token")]
    after = page_cursors.escaped(last.decode("utf-8", "surrogateescape"))
    query = urlencode([*parameters, ("after", after)], errors="surrogateescape")
    return b"%b?%b" % (target.path, query.encode())


def _without_value(entry: DirEntry) -> ShownKey:
    return ShownKey(**_key_fields(entry))


def _with_value(entry: DirEntry) -> ShownEntry:
    return ShownEntry(**_key_fields(entry), value=entry.value)


def _key_fields(entry: DirEntry) -> dict[str, Any]:
    fields = {name: getattr(entry, name) for name in _COPIED_FIELDS}
    if "\ufffd" in str(entry.key, "utf-8", "replace"):
        fields["key_base64"] = entry.key
    return fields


def _serve_replication_status(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    check_cache_control(call)
    unsupported = "The servers run Consul, which does not replicate keys"
    result = call_extension(api, replication_status.replications, call.prepared, call.context, unsupported)
    return render_result(
        api, result, call, lambda api, call, statuses: json_value(api.settings, statuses.replications, call.pretty)
    )


#: The PUT of an expiring key. Every route below this path needs it, since a key may have the route's name.
WRITE = Action(
    _serve_expiring_put,
    _prepare_expiring_put,
    variants=(("ttl_of", Action(_serve_put_keeping_expiry, _prepare_put_keeping_expiry)),),
)

ROUTES = [
    Route(b"/v1/txconsul/kv", {"GET": Action(_serve_page, _prepare_page)}),
    Route(b"/v1/txconsul/kv/replication", {"GET": Action(_serve_replication_status, of_datacenter), "PUT": WRITE}),
    Route(_PATH, {"PUT": WRITE}),
]
