"""
The HTTP routes of the key-value store, below C{/v1/kv/}.

A request is handled in three steps. First, a function turns its I{target} (the path with the query) into a I{request
record}, the argument of a method such as C{KVS.Get}. That record is cached for similar requests, as C{call.prepared}.
Second, a C{_serve} function calls the method through C{api.door}, the agent's dispatcher, which runs it here or
forwards it to a server. Third, a C{render} function turns the method's result into the HTTP response.

In the render functions, C{call.pretty} says whether the query has C{?pretty}, for indented JSON. C{responses.meta_head}
returns the header lines with the metadata of a read, such as C{X-Consul-Index}.

Source: Consul's documentation of the KV HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import methodcaller
from typing import Any
from urllib.parse import urlencode

from msgspec import Struct
from msgspec.structs import replace

from txconsul.api.http import responses
from txconsul.api.http.actions import API, BOTH, Action, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.route_definition import (
    Route,
    calls,
    check_cache_control,
    datacenter,
    options_of,
    prepared_record,
)
from txconsul.api.methods.kv import keys as kv
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.language.go.strconv import parse_decimal_uint
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.codec import json
from txconsul.records.codec.json_pieces import map_rows
from txconsul.records.kv.keys import DirEntry, KeyListRequest, KeyRequest, KVSRequest

_name = methodcaller("decode", "utf-8", "replace")
#: The headers of a raw value, which keep a browser from running it as a page or a script.
_RAW = b"Content-Security-Policy: sandbox\r\nContent-Type: text/plain\r\nX-Content-Type-Options: nosniff\r\n"


def _of_key(api: API, target: RequestTarget, key: bytes) -> KeyRequest:
    """Return the request record for reading one key. Refuse a malformed option such as C{?wait}, then an empty key."""
    request = KeyRequest(options=options_of(api, target), datacenter=datacenter(api, target), key=key)
    if not key:
        raise BadRequest("Missing key name")
    return request


def _rename_key[Keyed: (KeyRequest, KeyWrite)](request: Keyed, key: bytes) -> Keyed:
    """Return a copy of a cached request record for another key, which is faster than parsing the query again."""
    return replace(request, key=key)


def _of_prefix(api: API, target: RequestTarget, prefix: bytes) -> KeyRequest:
    """Return the request record for C{?recurse}, which reads all keys below a prefix. The prefix may be empty."""
    return KeyRequest(options=options_of(api, target), datacenter=datacenter(api, target), key=prefix)


def _of_key_list(api: API, target: RequestTarget, prefix: bytes) -> KeyListRequest:
    """
    Return the request record for C{?keys}, which lists the names below a prefix.

    With C{?separator=/}, each name is cut after the first slash that follows the prefix, as in a directory listing.
    Consul's misspelling C{seperator} is accepted as a parameter too, and is the name of the record's field.
    """
    separator = target.get("separator") if target.has("separator") else target.get("seperator")
    return KeyListRequest(
        options=options_of(api, target),
        datacenter=datacenter(api, target),
        prefix=prefix,
        seperator=separator.encode("utf-8", "surrogateescape"),
    )


def _serve_get(api: API, call: RouteCall, request: Request) -> object:
    """Call C{KVS.Get} with the prepared request record, and return its result or a Deferred of it."""
    # `control` is the Cache-Control header. It has no effect here, but a malformed one is refused.
    if call.control:
        check_cache_control(call)
    return api.door.call(kv.get.name, call.prepared, call.context)


def _of_kept(api: API, target: RequestTarget, key: bytes) -> KeyRequest:
    """Return the request record for C{?kept}, which reads a key or a prefix through the agent's cache."""
    _refuse_conflict(target, "kept", "consistent", "keys", "leader", "max_stale")
    request = (_of_prefix if target.has("recurse") else _of_key)(api, target, key)
    return replace(request, options=replace(request.options, use_cache=True, allow_stale=True, filter=""))


def _serve_kept(api: API, call: RouteCall, request: Request) -> object:
    """Read a key or a prefix from the agent's cache, which stores the response for an outage."""
    method = kv.list_ if call.target.has("recurse") else kv.get
    return api.cache.call(method.name, prepared_record(api, call, request), call.context)


def _render_kept(api: API, call: RouteCall, result: ReadResponse[Any]) -> HTTPResponse:
    """Render the response for C{?kept} like that of the same read without it."""
    if call.target.has("recurse"):
        return _render_entries(api, call, result)
    return (_render_raw if call.target.has("raw") else _render_entry)(api, call, result)


def _render_entry(api: API, call: RouteCall, result: ReadResponse[DirEntry | None]) -> HTTPResponse:
    """
    Render one key as a JSON list with one entry, or respond with 404 if the key does not exist.

    The JSON of a small entry is cached in C{call}, which equal requests share. Entries are immutable, so that JSON is
    valid for as long as the store returns the same entry object.
    """
    entry = result.value
    settings = api.settings
    head = responses.meta_head(result)
    if entry is None:
        return responses.empty_response(settings, 404, head)
    # The last body for this call, and the entry from which that body was made.
    cached_entry, data = call.cached_body
    if cached_entry is not entry:
        if entry.value is not None and len(entry.value) > responses.CACHED_BODY_BYTES_MAX:
            return responses.json_value(settings, (entry,), call.pretty, head)
        data = responses.format_json(settings, b"[%b]" % json.encode(entry), call.pretty)
        responses.cache_body(api, call, entry, data)
    else:
        # Count the hit for the cache's metrics.
        api.bodies.hits += 1
    # The header lines are those of every response, those of this read, and the Content-Type.
    return HTTPResponse(200, settings.common_head + head + responses.JSON, data)


def _render_raw(api: API, call: RouteCall, result: ReadResponse[DirEntry | None]) -> HTTPResponse:
    """
    Render a key's bare value for C{?raw}, or respond with 404 if the key does not exist. The headers in C{_RAW} keep a
    browser from running the value as a page or a script.
    """
    head = responses.meta_head(result)
    entry = result.value
    if entry is None:
        return responses.empty_response(api.settings, 404, head)
    return responses.bytes_response(api.settings, entry.value or b"", head + _RAW)


def _render_entries(api: API, call: RouteCall, result: ReadResponse[Iterable[DirEntry]]) -> HTTPResponse:
    """Render the entries below a prefix for C{?recurse}, or respond with 404 if there are none."""
    rows = result.value
    if not rows:
        return responses.empty_response(api.settings, 404, responses.meta_head(result))
    # view_response encodes the entries as JSON, and caches that JSON with the result. They need no conversion.
    return responses.view_response(api, call, result, responses.unchanged, responses.meta_head(result))


def _render_keys(api: API, call: RouteCall, result: ReadResponse[Iterable[bytes]]) -> HTTPResponse:
    """Render the names below a prefix for C{?keys}. Without any names the status is 404, unless the prefix is empty."""
    keys = result.value
    if not keys and call.prepared.prefix:
        return responses.empty_response(api.settings, 404, responses.meta_head(result))
    # view_response converts the keys with _names, encodes them as JSON, and caches that JSON with the result.
    return responses.view_response(api, call, result, _names, responses.meta_head(result))


def _names(keys: Iterable[bytes]) -> Iterable[str]:
    """Return the keys as text for the JSON response. Bytes that are not valid UTF-8 become replacement characters."""
    return map_rows(_name, keys)


def _refuse_conflict(target: RequestTarget, *names: str) -> None:
    """
    Raise L{BadRequest} if the query has more than one of the parameters C{names}, which exclude each other. The error's
    text repeats the whole query, sorted by the parameters' names.
    """
    if len(target.query.keys() & names) > 1:
        pairs = [(name, parameter) for name, values in sorted(target.query.items()) for parameter in values]
        query = urlencode(pairs, encoding="utf-8", errors="surrogateescape")
        raise BadRequest(f"Conflicting flags: {query}\n")


def _parse_uint(target: RequestTarget, name: str) -> int:
    """Return a query parameter as an unsigned integer, or raise L{InvalidRequest}."""
    try:
        return parse_decimal_uint(target.get(name))
    except ValueError as error:
        raise InvalidRequest(str(error)) from None


class KeyWrite(Struct, frozen=True, gc=False):
    """
    What the path and the query say about the write of a key. It lacks the value, so it can be cached for many requests.

    @ivar op: C{set}, C{cas} (check-and-set), C{lock} or C{unlock}.
    @ivar flags: a number that the client stores with the key.
    @ivar session: for C{lock} and C{unlock}, the ID of the session that acquires or releases the key's lock.
    @ivar modify_index: for C{cas}, the index that the key's last change must have.
    """

    datacenter: str
    key: bytes
    op: str = "set"
    flags: int = 0
    session: str = ""
    modify_index: int = 0

    def with_value(self, value: bytes) -> KVSRequest:
        """
        Return the request record for C{KVS.Apply}, with the HTTP body as the key's value. An empty body is stored as
        None, which a read shows as null.
        """
        entry = DirEntry(
            key=self.key, flags=self.flags, session=self.session, modify_index=self.modify_index, value=value or None
        )
        return KVSRequest(datacenter=self.datacenter, op=self.op, dir_ent=entry)


def prepare_put(api: API, target: RequestTarget, key: bytes) -> KeyWrite:
    """
    Parse the path and query of a C{PUT} into a L{KeyWrite}. The value is added later, from the request's body.

    The parameters C{cas} (check-and-set), C{acquire} and C{release} (of a lock) each select another operation than
    C{set}.
    """
    # A write ignores the options of reads, such as ?wait, but refuses malformed ones.
    options_of(api, target)
    # Refuse both ?ns and ?partition, which only Consul Enterprise supports.
    BOTH.check_query(target)
    if not key:
        raise BadRequest("Missing key name")
    _refuse_conflict(target, "cas", "acquire", "release")
    query, op, session, index = target.query, "set", "", 0
    flags = _parse_uint(target, "flags") if "flags" in query else 0
    if "cas" in query:
        op, index = "cas", _parse_uint(target, "cas")
    if "acquire" in query:
        op, session = "lock", target.get("acquire")
    if "release" in query:
        op, session = "unlock", target.get("release")
    return KeyWrite(datacenter(api, target), key, op, flags, session, index)


def _serve_put(api: API, call: RouteCall, request: Request) -> object:
    """Call C{KVS.Apply} with the prepared write, and the request's body as the value."""
    # `control` is the Cache-Control header. It has no effect here, but a malformed one is refused.
    if call.control:
        check_cache_control(call)
    write: KeyWrite = call.prepared
    return api.door.call(kv.apply.name, write.with_value(request.body), call.context)


def render_write_result(api: API, call: RouteCall, applied: object) -> HTTPResponse:
    """
    Render whether a write or deletion of keys was applied, as C{true} or C{false}.

    @param applied: the result of C{KVS.Apply}. It is None for a change without a condition, which is always applied.
    """
    if applied is False or call.pretty:
        return responses.json_value(api.settings, applied is not False, call.pretty)
    # The most common response is built only once.
    return api.true_response


def _prepare_delete(api: API, target: RequestTarget, key: bytes) -> KVSRequest:
    """
    Return the request record for a C{DELETE}: of one key, of all keys below a prefix (C{?recurse}), or of one key only
    if it has a given index (C{?cas}).
    """
    # A write ignores the options of reads, such as ?wait, but refuses malformed ones.
    options_of(api, target)
    # Refuse both ?ns and ?partition, which only Consul Enterprise supports.
    BOTH.check_query(target)
    op, index = "delete", 0
    if target.is_on("recurse"):
        _refuse_conflict(target, "recurse", "cas")
        op = "delete-tree"
    elif not key:
        raise BadRequest("Missing key name")
    if target.has("cas"):
        op, index = "delete-cas", _parse_uint(target, "cas")
    return KVSRequest(datacenter=datacenter(api, target), op=op, dir_ent=DirEntry(key=key, modify_index=index))


_GET = Action(
    _serve_get,
    _of_key,
    render=_render_entry,
    rename=_rename_key,
    variants=(
        ("kept", Action(_serve_kept, _of_kept, render=_render_kept)),
        ("keys", calls(kv.list_keys, prepared_record, _render_keys, _of_key_list)),
        ("recurse", calls(kv.list_, prepared_record, _render_entries, _of_prefix)),
        ("raw", Action(_serve_get, _of_key, render=_render_raw, rename=_rename_key)),
    ),
)

ROUTES = [
    Route(
        b"/v1/kv/",
        {
            "GET": _GET,
            "PUT": Action(_serve_put, prepare_put, render=render_write_result, rename=_rename_key),
            "DELETE": calls(kv.apply, prepared_record, render_write_result, _prepare_delete),
        },
    )
]
