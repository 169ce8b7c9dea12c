"""Makes responses: the metadata of results as headers, values as JSON, and errors as text."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from html import escape
from itertools import chain
from typing import Any

from isal import isal_zlib
from msgspec.structs import replace

from txconsul.api.http.actions import API, RouteCall
from txconsul.api.http.request_target import Misdirected, Redirected
from txconsul.api.http.settings import HTTPSettings
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.door.method_registry import AgentResponse
from txconsul.door.read_responses import CacheStatus, ReadResponse
from txconsul.errors import MethodNotAllowed, TxconsulError
from txconsul.language.duration import SECOND
from txconsul.net.http_server.response import BodySource, HTTPResponse
from txconsul.net.http_server.streaming import slices
from txconsul.records.codec import json
from txconsul.records.codec.json_pieces import PIECE_BYTES, pieces, weigh, weigh_whole
from txconsul.records.query import DEFAULT, QueryOptions

JSON = b"Content-Type: application/json\r\n"
PLAIN = b"Content-Type: text/plain; charset=utf-8\r\n"

#: The response that says how to get the UI.
UI_DISABLED = (
    b"Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart."
)
#: Shorter bodies are not compressed: with their headers they fit into one packet anyway.
GZIP_BYTES_MIN = 1400
#: The share of the budget for bodies that are cached for the next request of their kind, and the longest of them.
CACHED_BODIES_SHARE = 1 / 8
CACHED_BODY_BYTES_MAX = 4096
#: The memory of a call, and how many times the bytes of its body it keeps, with the value that this was made from.
_CALL_BYTES, _BODY_FACTOR = 1000, 4
#: The level of ISA-L. Level 0 leaves 40 % more of JSON. Consul's, zlib's 6, saves few bytes for much more time.
GZIP_LEVEL = 1
GZIP = b"Content-Encoding: gzip\r\n"
#: The same for compressed bodies. A body that many clients read is compressed once.
CACHED_GZIP_SHARE = 1 / 32
CACHED_GZIP_BYTES_MAX = 1 << 17
#: What a body in parts holds beside its value: the parts that are made in advance, and the state of the compressor.
_PARTS_BYTES, _GZIP_BYTES = 2 * PIECE_BYTES, 3 << 17
#: zlib's code for gzip's header and trailer.
_GZIP_WINDOW = 31

_META = (
    b"X-Consul-Index: %d\r\nX-Consul-Knownleader: %b\r\nX-Consul-Lastcontact: %d\r\n"
    b"X-Consul-Query-Backend: blocking-query\r\n"
)
_CONSISTENCY_HEADS = {
    mode: b"X-Consul-Effective-Consistency: %b\r\n" % mode.encode() for mode in ("stale", "consistent", "leader")
}
#: For a response without the rows that ACLs hide.
HIDDEN = b"X-Consul-Results-Filtered-By-Acls: true\r\n"
#: The metadata of a call that failed: Go writes the zero values, and an index of 0 as 1.
NO_META = _META % (1, b"false", 0)


def meta_head(result: ReadResponse[object]) -> bytes:
    """The header lines with the metadata of a read."""
    known = b"true" if result.known_leader else b"false"
    head = _META % (result.index, known, int(result.last_contact * 1000))
    if result.hidden:
        head += HIDDEN
    return head if result.cached is None else head + cache_head(result.cached)


def meta_fields(result: ReadResponse[object], consistency_level: str = "") -> dict[str, object]:
    """The metadata of a read, for the few responses that have it in their JSON body."""
    return {
        "Index": result.index,
        "LastContact": int(result.last_contact * SECOND),
        "KnownLeader": result.known_leader,
        "ConsistencyLevel": consistency_level,
        "NotModified": False,
        "Backend": 0,
        "ResultsFilteredByACLs": result.hidden,
    }


def gzip_meta_head(call: RouteCall, result: ReadResponse[object]) -> bytes:
    """L{meta_head} for the few responses in which Consul sends it only to clients that accept gzip."""
    return meta_head(result) if call.accepts_gzip else b""


def filtered_head(result: AgentResponse) -> bytes:
    """The header line that reports hidden rows of an agent's response."""
    return HIDDEN if result.hidden else b""


def cache_head(cached: CacheStatus) -> bytes:
    """The header lines of a response from the agent cache."""
    head = b"X-Cache: HIT\r\nAge: %.0f\r\n" % cached.age if cached.hit else b"X-Cache: MISS\r\n"
    return head + b"X-Consul-Kept: true\r\n" if cached.is_kept else head


def consistency_head(options: QueryOptions, result: ReadResponse[object]) -> bytes:
    """The header line with the consistency mode of a read."""
    return _CONSISTENCY_HEADS["leader" if options is DEFAULT else consistency_mode(options, result)]


def consistency_mode(options: QueryOptions, result: ReadResponse[object]) -> str:
    """The consistency mode of a read."""
    return (
        "stale"
        if options.allow_stale and not result.from_leader
        else "consistent"
        if options.require_consistent
        else "leader"
    )


def json_value(settings: HTTPSettings, value: object, pretty: bool, head: bytes = b"") -> HTTPResponse:
    """A value as JSON. Long JSON is made while the client reads it."""
    head, data = settings.common_head + head + JSON, json_body(settings, value, pretty)
    return HTTPResponse(200, head, data) if isinstance(data, bytes) else _in_parts(head, data, value)


def _in_parts(head: bytes, parts: Iterator[Any], value: object) -> HTTPResponse:
    """Return a response that keeps a value in memory until its last part is made."""
    return HTTPResponse(200, head, parts, source=partial(_source_of, value))


def _source_of(value: Any) -> BodySource:
    while type(value) in (tuple, list) and len(value) == 1:  # only its item may be shared
        (value,) = value
    return BodySource(value, weigh_whole(value), _PARTS_BYTES)


def _with_gzip(source: Callable[[], BodySource]) -> BodySource:
    return replace(source(), own_bytes=_PARTS_BYTES + _GZIP_BYTES)


def json_body(settings: HTTPSettings, value: object, pretty: bool, is_short: bool = False) -> bytes | Iterator[bytes]:
    """
    The JSON of a value, indented if the client or the configuration asks for it. Long JSON is an iterator of parts.

    @param is_short: the value is known to be short, so its size need not be estimated.
    """
    if is_short or weigh(value) <= PIECE_BYTES:
        data = json.encode(value)
        return format_json(settings, data, pretty) if pretty or settings.always_pretty else data
    chunks = pieces(value, pretty or settings.always_pretty, b"\n" if pretty else b"")
    first, second = next(chunks), next(chunks, None)
    # JSON that is made in parts may still be short
    return first if second is None else chain((first, second), chunks)


def format_json(settings: HTTPSettings, data: bytes, pretty: bool) -> bytes:
    """Indent encoded JSON if C{?pretty} or the configuration asks for it."""
    if pretty:
        return json.indent(data) + b"\n"
    return json.indent(data) if settings.always_pretty else data


def unchanged[V](value: V) -> V:
    """The conversion for a value that is encoded as it is."""
    return value


def view_response[V](
    api: API, call: RouteCall, result: ReadResponse[V], to_json: Callable[[V], object], head: bytes = b""
) -> HTTPResponse:
    """
    Return a response with the value of a read as JSON. The JSON is cached with the value.

    @param to_json: converts the value for encoding. Pass the same function each time: it is part of the cache key.
    """
    settings, pretty, view = api.settings, call.pretty, result.view
    if view is None or view.value is not result.value:
        value = result.value
        return cached_json_response(api, call, (to_json, value), lambda: to_json(value), head, value)
    head = settings.common_head + head + JSON
    form = (to_json, pretty)
    data = view.derived.get(form) or view.rendering(form, partial(_converted_json, settings, *form, view.is_short))
    if call.accepts_gzip and (type(data) is not bytes or len(data) >= GZIP_BYTES_MIN):
        data = view.rendering((to_json, pretty, GZIP), partial(_compressed_json, data))
        head += GZIP
    return HTTPResponse(200, head, data) if type(data) is bytes else _in_parts(head, iter(data), view.value)


def _converted_json[V](
    settings: HTTPSettings, to_json: Callable[[V], object], pretty: bool, is_short: bool, value: V
) -> bytes | Iterator[bytes]:
    return json_body(settings, to_json(value), pretty, is_short)


def _compressed_json(data: bytes | Iterable[bytes], value: object) -> bytes | Iterator[bytes]:
    """The JSON of a view with gzip."""
    if not isinstance(data, bytes):
        return _compress(data)
    return b"".join(_compress((data,))) if len(data) <= CACHED_GZIP_BYTES_MAX else _compress(slices(data))


def cached_json_response(
    api: API, call: RouteCall, source: object, make: Callable[[], object], head: bytes, rows: object = None
) -> HTTPResponse:
    """
    A value as JSON. Short JSON is reused until the data that it is made from changes.

    @param source: all data that the value is made from. It is compared with that of the last request, so do not change
        it.
    @param make: makes the value.
    @param rows: what a lazy value keeps in memory.
    """
    cached_source, data = call.cached_body
    if not data or cached_source != source:
        encoded = json_body(api.settings, value := make(), call.pretty)
        if not isinstance(encoded, bytes):
            return _in_parts(api.settings.common_head + head + JSON, encoded, rows or value)
        data = encoded
        cache_body(api, call, source, data)
    else:
        api.bodies.hits += 1
    return HTTPResponse(200, api.settings.common_head + head + JSON, data)


def body_cache(budget: Budget) -> SizedCache[int, RouteCall]:
    """Make the cache of the calls that have a cached body, by their identities."""
    return SizedCache("http_bodies", budget, share=CACHED_BODIES_SHARE, on_evicted=_drop_body)


def _drop_body(call: RouteCall) -> None:
    call.cached_body = (None, b"")


def cache_body(api: API, call: RouteCall, source: object, data: bytes) -> None:
    """Cache a short response body on the call, from its second request on. Most calls are used only once."""
    if not call.is_repeated:
        call.is_repeated = True
    elif len(data) == len(call.cached_body[1]):
        call.cached_body = (source, data)
    else:
        api.bodies.pop(id(call))
        size = _CALL_BYTES + 4 * len(call.target.path) + _BODY_FACTOR * len(data)
        is_cached = len(data) <= CACHED_BODY_BYTES_MAX and api.bodies.offer(id(call), call, size)
        call.cached_body = (source, data) if is_cached else (None, b"")


def bytes_response(settings: HTTPSettings, data: bytes, head: bytes) -> HTTPResponse:
    """A response with an encoded value; C{head} has its content type."""
    return HTTPResponse(200, settings.common_head + head, data)


def text_response(settings: HTTPSettings, status: int, text: str, head: bytes = b"") -> HTTPResponse:
    """A response in plain text."""
    return HTTPResponse(status, settings.common_head + head + PLAIN, text.encode("utf-8", "replace"))


def empty_response(settings: HTTPSettings, status: int, head: bytes = b"") -> HTTPResponse:
    """A response without a body or content type."""
    return HTTPResponse(status, settings.common_head + head, b"")


def options_response(settings: HTTPSettings, allowed: tuple[str, ...]) -> HTTPResponse:
    """The response to C{OPTIONS}, with the allowed methods of a path."""
    return HTTPResponse(200, settings.common_head + b"Allow: %b\r\n" % ",".join(allowed).encode() + JSON, b"")


def error_response(settings: HTTPSettings, error: TxconsulError, head: bytes = b"") -> HTTPResponse:
    """The response for an error."""
    if isinstance(error, MethodNotAllowed):
        head += b"Allow: %b\r\n" % ",".join(error.allowed).encode()
    text = str(error)
    if not text:
        return empty_response(settings, error.status, head + PLAIN if error.status >= 500 else head)
    return text_response(settings, error.status, text, head)


def no_route_response(error: Misdirected, head: bytes, method: bytes) -> HTTPResponse:
    """The response for a path without a route. As with Go's redirects, only reads get a page with a link."""
    if isinstance(error, Redirected):
        head += b"Location: %b\r\n" % error.location
        if method not in (b"GET", b"HEAD"):
            return HTTPResponse(error.status, head, b"")
        link = escape(error.location.decode("latin-1"))
        body = f'<a href="{link}">{error}</a>.\n\n'
        return HTTPResponse(error.status, head + b"Content-Type: text/html; charset=utf-8\r\n", body.encode())
    text = str(error)
    return HTTPResponse(error.status, head + PLAIN if text else head, text.encode("utf-8", "replace"))


_GZIP_Q = re.compile(rb"(?:^|,)\s*+(?:gzip|\*)\s*+(?:;\s*+q=([0-9.]++))?\s*+(?:,|$)")


def accepts_gzip(header: bytes) -> bool:
    """Whether an Accept-Encoding header allows gzip."""
    match = _GZIP_Q.search(header.lower())
    if match is None:
        return False
    try:
        return match[1] is None or float(match[1]) > 0
    except ValueError:
        return False


class Compressor:
    """Compresses responses, and caches the short ones."""

    def __init__(self, budget: Budget) -> None:
        self._cache: SizedCache[bytes, bytes] = SizedCache("http_gzip", budget, share=CACHED_GZIP_SHARE)

    def compress(self, response: HTTPResponse) -> HTTPResponse:
        """Compress a response, if it is large enough."""
        body = response.body
        if b"Content-Encoding:" in response.head:
            return response
        if type(body) is not bytes:
            if JSON not in response.head:  # an archive, which is already compressed
                return response
            source = None if response.source is None else partial(_with_gzip, response.source)
            return HTTPResponse(response.status, response.head + GZIP, _compress(body), source=source)
        if len(body) < GZIP_BYTES_MIN:
            return response
        if len(body) > CACHED_GZIP_BYTES_MAX:
            source = partial(BodySource, body, len(body), _GZIP_BYTES)
            return HTTPResponse(response.status, response.head + GZIP, _compress(slices(body)), source=source)
        if (data := self._cache.get(body)) is None:
            data = b"".join(_compress((body,)))
            self._cache.offer(body, data, len(body) + len(data))
        else:
            self._cache.hits += 1
        return HTTPResponse(response.status, response.head + GZIP, data)


def _compress(pieces: Any) -> Iterator[bytes]:
    compressor = isal_zlib.compressobj(GZIP_LEVEL, wbits=_GZIP_WINDOW)
    for piece in pieces:
        yield compressor.compress(piece)  # often empty, but it took time, and other connections may have their turn
    yield compressor.flush()
