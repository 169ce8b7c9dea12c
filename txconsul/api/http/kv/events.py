"""
C{/v1/txconsul/kv/events}: the events of keys, as Server-Sent Events or by long poll. Consul has no such path.

A stream asks for the next events only when the client has read the last ones, so nothing is buffered for slow clients.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache

from msgspec.structs import replace
from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from txconsul.api.http.actions import API, Action, DefaultTokenFeed, RouteCall
from txconsul.api.http.kv.extensions import WRITE, call_extension
from txconsul.api.http.request_dispatch import own_token
from txconsul.api.http.request_target import RequestTarget, read_wait
from txconsul.api.http.route_definition import Route, call_door, datacenter, render_result
from txconsul.api.methods.kv import events
from txconsul.api.methods.kv.events import EventsDisabled
from txconsul.errors import BadRequest, NotYetUpgraded, PermissionDenied, TooManyRequests, TxconsulError
from txconsul.language.duration import SECOND
from txconsul.language.go.strconv import parse_decimal_uint
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.kv.events import KVEvents
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.query import Context, QueryOptions

_LINES = b"Content-Type: application/x-ndjson\r\n"
#: Without the last header, nginx holds events back until its buffer is full.
_STREAM = b"Content-Type: text/event-stream\r\nCache-Control: no-cache\r\nX-Accel-Buffering: no\r\n"
#: The longest silence in a stream, in nanoseconds. By default, nginx closes a connection after 60 seconds of it.
SILENCE_MAX = 30 * SECOND
_LINE = re.compile(rb'^(\{"Index":([0-9]+).*)$', re.MULTILINE)
#: The last responses are cached as parts of a stream, because many clients get the same.
_CACHED_RESPONSES = 8


def parse_index(string: str, name: str) -> int:
    """An index in a parameter or header of this name; 0 if it is empty."""
    try:
        return parse_decimal_uint(string) if string else 0
    except ValueError:
        raise BadRequest(f"{name}: expected an index, got {string[:20]!r}") from None


def _events_request(api: API, target: RequestTarget, rest: bytes) -> KeyRequest:
    wait, _ = read_wait(target)
    options = QueryOptions(
        allow_stale=True, min_query_index=parse_index(target.get("from"), "from"), max_query_time=max(wait, 0)
    )
    prefix = target.get("prefix").encode("utf-8", "surrogateescape")
    return KeyRequest(datacenter=datacenter(api, target), key=prefix, options=options)


def _serve_events(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    if b"text/event-stream" not in (request.header(b"accept") or b""):
        return render_result(api, _read_events(api, call.prepared, call.context), call, _render_lines)
    key_request: KeyRequest = call.prepared
    last_id = request.header(b"last-event-id")
    if last_id:  # a browser that connects again
        key_request = _with_index(key_request, parse_index(last_id.decode("latin-1"), "Last-Event-ID"))
    key_request = replace(
        key_request,
        options=replace(key_request.options, max_query_time=min(key_request.options.max_query_time, SILENCE_MAX)),
    )
    # The first response comes at once, so that the client learns now whether there will be a stream.
    first_request = replace(key_request, options=replace(key_request.options, max_query_time=1))
    tokens = None if own_token(request) else api.stream_tokens

    def start_stream(api: API, call: RouteCall, batch: KVEvents) -> HTTPResponse:
        stream = _Stream(api, call.context, key_request, batch, tokens)
        return HTTPResponse(200, api.settings.common_head + _STREAM, stream)

    try:
        response = render_result(api, _read_events(api, first_request, call.context), call, start_stream)
    except TxconsulError:
        return _end_if_temporary(Failure(), api)
    return response.addErrback(_end_if_temporary, api) if isinstance(response, Deferred) else response


def _end_if_temporary(reason: Failure, api: API) -> HTTPResponse:
    """
    For a temporary error, return a stream that ends at once, with the error as a comment. A browser then connects
    again; after any other status it gives up. Other errors are raised.
    """
    error = reason.value
    if not isinstance(error, TxconsulError) or _is_permanent(error):
        reason.raiseException()
    comment = " ".join(str(error).split()).encode("utf-8", "backslashreplace")
    return HTTPResponse(200, api.settings.common_head + _STREAM, b": %b\n\n" % comment)


def _is_permanent(error: TxconsulError) -> bool:
    """Whether the client or an operator has to change something. Errors of other servers have only their text."""
    if error.status < 500:
        return not isinstance(error, TooManyRequests)
    return isinstance(error, NotYetUpgraded) or EventsDisabled.text in str(error)


def _read_events(api: API, key_request: KeyRequest, context: Context) -> KVEvents | Deferred[KVEvents]:
    return call_extension(
        api, events.events, key_request, context, "The servers run Consul, which has no events of keys"
    )


def _with_index(key_request: KeyRequest, index: int) -> KeyRequest:
    return replace(key_request, options=replace(key_request.options, min_query_index=index))


def _render_lines(api: API, call: RouteCall, batch: KVEvents) -> HTTPResponse:
    return HTTPResponse(200, api.settings.common_head + _LINES, batch.lines)


@lru_cache(_CACHED_RESPONSES)
def as_stream(lines: bytes) -> bytes:
    """Lines of JSON as Server-Sent Events, each with its index as ID."""
    return _LINE.sub(rb"id: \2\ndata: \1\n", lines)


class _Stream(Iterator["bytes | Deferred[bytes]"]):
    """
    The body of a stream. It ends when reading its next events fails: the client connects again, and gets the reason.

    @ivar _tokens: None if the request has its own token.
    @ivar _sent_index: the last index that the client got. A new token reads on from there.
    @ivar _is_cleared: whether the default token was removed. Only events then raise the client's index, so that it
        still gets the hidden ones if a token returns.
    """

    def __init__(
        self, api: API, context: Context, key_request: KeyRequest, first: KVEvents, tokens: DefaultTokenFeed | None
    ) -> None:
        self._api = api
        self._context = context
        self._request = key_request
        self._first: KVEvents | None = first
        self._tokens = tokens
        self._sent_index = first.index
        self._reading: Deferred[bytes] | None = None
        self._has_ended = self._is_cleared = False

    def __next__(self) -> bytes | Deferred[bytes]:
        if self._has_ended:
            raise StopIteration
        first_batch, self._first = self._first, None
        if first_batch is not None:
            if self._tokens is not None:
                self._tokens.follow(self._context.token, self._change_token)
            return self._next_part(first_batch)
        try:
            result = call_door(self._api.door, events.events, self._request, self._context)
        except TxconsulError:
            return self._on_failure(Failure(), self._context)
        if isinstance(result, Deferred):
            self._reading = result.addCallbacks(self._next_part, self._on_failure, errbackArgs=(self._context,))
            return self._reading
        return self._next_part(result)

    def _next_part(self, batch: KVEvents) -> bytes:
        self._request = _with_index(self._request, batch.index)
        if self._is_cleared and batch.lines == events.no_events(batch.index).lines:
            return as_stream(events.no_events(self._sent_index).lines)
        self._sent_index = batch.index
        return as_stream(batch.lines)

    def _change_token(self, token: str) -> None:
        """Read on with another token. The read that waits with the former one is cancelled."""
        self._context, self._is_cleared = replace(self._context, token=token), not token
        self._request = _with_index(self._request, self._sent_index)
        if self._reading is not None:
            self._reading.cancel()

    def _on_failure(self, reason: Failure, context: Context) -> bytes:
        """End the stream, unless the read has failed with a token that is replaced."""
        self._reading = None
        if self._tokens is not None and reason.check(PermissionDenied) and context.token != self._tokens.default:
            self._change_token(self._tokens.default)
        if context is self._context:
            self.close()
            reason.trap(TxconsulError, CancelledError)  # raising it here would leave a reference cycle
        return b""

    def close(self) -> None:
        """End the stream."""
        self._has_ended = True
        if self._tokens is not None:
            self._tokens.unfollow(self._change_token)


ROUTES = [Route(b"/v1/txconsul/kv/events", {"GET": Action(_serve_events, _events_request), "PUT": WRITE})]
