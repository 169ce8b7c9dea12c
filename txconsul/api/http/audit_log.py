"""
Audit events: who sent which request to the HTTP API, and its result.

Each request has an event when it starts and one when its response is complete. No event has a secret: tokens are named
by their accessor IDs, and neither bodies nor headers with tokens are in it.

Source: "Audit logging" of Consul Enterprise's documentation, for the shape of the events.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import lru_cache
from json import dumps

from msgspec import Struct
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.request_log import HIDDEN, redact_target, without_tokens
from txconsul.api.http.request_resolver import CACHED_TARGET_BYTES_MAX
from txconsul.api.http.request_target import BadQuery, RequestTarget, TooManyParameters, parse_query
from txconsul.api.http.route_definition import datacenter
from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.errors import NotCaughtUp, NotYetWritten, TxconsulError
from txconsul.language.duration import SECOND
from txconsul.net.http_server.request import Request, RequestUnreadable
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import Application
from txconsul.net.http_server.streaming import close
from txconsul.records.codec import json

#: The most bytes of an error's text, and of a header.
TEXT_BYTES_MAX = 1024
#: The most tokens whose description is cached.
CACHED_TOKENS_MAX = 1024
#: Targets whose JSON is cached.
CACHED_TARGETS_MAX = 4096
#: zlib's code for gzip's header and trailer.
_GZIP_WINDOW = 31
#: Consul's secrets are UUIDs.
_SECRET = re.compile("[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_TOKEN_PATH = re.compile(rb"/v1/acl/token/(%b)(?=$|[?/])" % _SECRET.pattern.encode())
_ERROR_TYPE = b"Content-Type: text/plain"

#: The parts of an event are encoded once, and put together here. Each optional part ends in a comma.
_EVENT = (
    b'{"created_at":"%b","event_type":"audit","payload":{"id":"%b","version":"1","type":"HTTPEvent","timestamp":"%b",'
    b'%b"request":%b,%b"stage":"%b"}}\n'
)
_START, _COMPLETE = b"OperationStart", b"OperationComplete"
_DISCONNECTED = b'"response":{"error":"the client has disconnected"},'


class _Operation(Struct, eq=False):
    """
    The parts that both audit events of a request share, as JSON.

    @ivar auth: the identity of the token; None while that is not known, and empty without access control.
    @ivar resolving: fires when the servers have said whose token it is; None if that is not awaited.
    @ivar named_token: the ID in the path of a request about a token, which C{request} has only in short.
    """

    token: str
    request: bytes
    auth: bytes | None = None
    resolving: Deferred[None] | None = None
    named_token: bytes = b""


class AuditLog:
    """Makes the events of one agent's requests."""

    def __init__(
        self,
        api: APIDispatcher,
        authorizer: Callable[[str], Authorizer],
        write: Callable[[bytes], object],
        wall_ns: Callable[[], int],
        new_id: Callable[[], str],
    ) -> None:
        """
        @param authorizer: see L{TokenResolver<txconsul.door.authorizer.TokenResolver>}.
        @param write: called with each event, as a line of JSON.
        @param wall_ns: the time of day, in ns since 1970.
        @param new_id: returns a random UUID.
        """
        self._api = api
        self._authorizer = authorizer
        self._write = write
        self._wall_ns = wall_ns
        self._ids = new_id()[:-12].encode()  # the rest is a number: a random one for each event would take longer
        self._count = 0
        self._second = -1
        self._formatted_second = b""
        self._cached_request_json = lru_cache(CACHED_TARGETS_MAX)(self._request_json)

    # ---- for the HTTP server ----

    def wrap_application(self, application: Application) -> Application:
        """Wrap an application, so that its requests are recorded as events."""

        def handle(request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
            operation = self._start_operation(request)
            response = application(request)
            if isinstance(response, Deferred):
                return response.addBoth(self._on_response, operation)
            return self._on_response(response, operation)

        return handle

    def wrap_refusal_handler(
        self, refuse: Callable[[Request, Exception], HTTPResponse]
    ) -> Callable[[Request, Exception], HTTPResponse]:
        """Wrap the handler of refused bodies, so that their requests are recorded as events."""
        return lambda request, reason: self.wrap_application(lambda _: refuse(request, reason))(request)  # type: ignore[return-value]

    def wrap_unreadable_handler(
        self, refuse: Callable[[str, RequestUnreadable], HTTPResponse]
    ) -> Callable[[str, RequestUnreadable], HTTPResponse]:
        """Wrap the handler of unparsable requests, so that each response is recorded as one event."""

        def handle(client: str, error: RequestUnreadable) -> HTTPResponse:
            response = refuse(client, error)
            operation = _Operation("", _encode({"remote_addr": client}), b"")
            self._log_event(operation, _COMPLETE, _response_json(response))
            return response

        return handle

    # ---- events ----

    def _start_operation(self, request: Request) -> _Operation:
        target, headers = request.target, request.headers
        request_json = self._cached_request_json if len(target) <= CACHED_TARGET_BYTES_MAX else self._request_json
        fields = request_json(
            request.method,
            target,
            headers.get(b"user-agent", b"")[:TEXT_BYTES_MAX],
            headers.get(b"host", b"")[:TEXT_BYTES_MAX],
        )
        operation = _Operation(
            self._api.token_of(request),
            b'{"id":"%b","remote_addr":"%b",%b' % (self._next_id(), request.client.encode(), fields),
        )
        if request.method != b"OPTIONS" and (named := _TOKEN_PATH.match(target)):
            operation.named_token = named[1]
        self._identify_token(operation)
        self._log_event(operation, _START)
        return operation

    def _request_json(self, method: bytes, target: bytes, user_agent: bytes, host: bytes) -> bytes:
        """Encode the fields of an audit event that describe the request, as the end of a JSON object."""
        path, _, query = redact_target(target).encode("utf-8", "surrogateescape").partition(b"?")
        try:
            parameters = parse_query(target.partition(b"?")[2])
        except BadQuery, TooManyParameters:
            parameters = {}
        fields = {
            "operation": _decode(method),
            "endpoint": _decode(path),
            "query": _decode(query),
            "route": self._api.path_of(target),
            "datacenter": datacenter(self._api, RequestTarget(b"", parameters)),
            "user_agent": _decode(user_agent),
            "host": _decode(host),
        }
        return _encode({name: text for name, text in fields.items() if text})[1:]

    def _identify_token(self, operation: _Operation) -> None:
        try:
            authorizer = self._authorizer(operation.token)
            operation.auth = _auth_json(
                authorizer.accessor, authorizer.description, authorizer.name, authorizer.auth_method
            )
        except TokenUnresolved as error:
            operation.resolving = error.known.addBoth(self._on_resolved, operation)
        except NotCaughtUp, NotYetWritten:
            pass  # the request waits for the state, too, and its last event says who it was
        except TxconsulError as error:
            operation.auth = _auth_error_json(str(error))

    def _on_resolved(self, result: object, operation: _Operation) -> None:
        operation.resolving = None
        if isinstance(result, Failure):
            operation.auth = _auth_error_json(result.getErrorMessage())
        else:
            self._identify_token(operation)

    def _on_response[V](self, response: V, operation: _Operation) -> V | HTTPResponse:
        """Log the C{OperationComplete} event, now or when a streamed body has ended."""
        if operation.auth is None and operation.resolving is None:
            self._identify_token(operation)
        if not isinstance(response, HTTPResponse):  # the only failure is that the request was cancelled
            self._log_event(operation, _COMPLETE, _DISCONNECTED)
            return response
        if (accessor := operation.named_token) and response.status == 200:  # so it is no secret
            operation.request = operation.request.replace(b"/%b..." % accessor[:8], b"/" + accessor, 1)
        outcome = _response_json(response)
        if isinstance(response.body, bytes):
            self._log_event(operation, _COMPLETE, outcome)
            return response
        body = _Body(response.body, lambda: self._log_event(operation, _COMPLETE, outcome))
        return HTTPResponse(response.status, response.head, body, response.length, response.close, response.source)

    def _log_event(self, operation: _Operation, stage: bytes, response: bytes = b"") -> None:
        timestamp, id = self._timestamp(), self._next_id()
        if operation.resolving is None:
            self._write_event(None, operation, stage, response, timestamp, id)
        else:
            operation.resolving.addCallback(self._write_event, operation, stage, response, timestamp, id)

    def _write_event(
        self, _: None, operation: _Operation, stage: bytes, response: bytes, timestamp: bytes, id: bytes
    ) -> None:
        auth, request, token = operation.auth or b"", operation.request, operation.token
        if auth and token:  # clients also write a token where it does not belong
            secret = token.encode("utf-8", "replace")
            if (secret in request or secret in response) and _SECRET.fullmatch(token):
                request, response = (part.replace(secret, HIDDEN.encode()) for part in (request, response))
        self._write(_EVENT % (timestamp, id, timestamp, auth, request, response, stage))

    def _next_id(self) -> bytes:
        self._count += 1
        return b"%b%012x" % (self._ids, self._count)

    def _timestamp(self) -> bytes:
        second, rest = divmod(self._wall_ns(), SECOND)
        if second != self._second:
            self._second = second
            self._formatted_second = datetime.fromtimestamp(second, UTC).strftime("%Y-%m-%dT%H:%M:%S").encode()
        return b"%b.%06dZ" % (self._formatted_second, rest // 1000)


class _Body:
    """The body of a stream. C{on_end} is called once: after its last part, or when it is closed before that."""

    def __init__(self, parts: Iterator[object], on_end: Callable[[], object]) -> None:
        self._parts = parts
        self._on_end: Callable[[], object] | None = on_end

    def __iter__(self) -> _Body:
        return self

    def __next__(self) -> object:
        try:
            return next(self._parts)
        except StopIteration:
            self._report_end()
            raise

    def close(self) -> None:
        """Release the source of the remaining parts."""
        self._report_end()
        close(self._parts)

    def _report_end(self) -> None:
        on_end, self._on_end = self._on_end, None
        if on_end is not None:
            on_end()


@lru_cache(CACHED_TOKENS_MAX)
def _auth_json(accessor: str, description: str, name: str, auth_method: str) -> bytes:
    """The part of an event that identifies the request's token."""
    given = {field: text for field, text in (("name", name), ("auth_method", auth_method)) if text}
    return b'"auth":%b,' % _encode({"accessor_id": accessor, "description": description} | given) if accessor else b""


def _auth_error_json(error: str) -> bytes:
    return b'"auth":%b,' % _encode({"error": error})


def _response_json(response: HTTPResponse) -> bytes:
    """Encode the part of an audit event that has the response's status, and the message of an error."""
    status, body = response.status, response.body
    if status < 400 or not body or not isinstance(body, bytes) or _ERROR_TYPE not in response.head:
        return b'"response":{"status":"%d"},' % status
    if b"Content-Encoding:" in response.head:
        body = zlib.decompressobj(_GZIP_WINDOW).decompress(body, TEXT_BYTES_MAX)
    error = _decode(without_tokens(body)[:TEXT_BYTES_MAX]).strip()  # before it is cut in the middle of a token
    return b'"response":%b,' % _encode({"status": str(status), "error": error})


def _decode(data: bytes) -> str:
    return data.decode("utf-8", "backslashreplace")


def _encode(value: dict[str, str]) -> bytes:
    """
    Encode a part of an audit event. Unprintable characters are escaped: clients control some of the strings, and must
    not be able to send commands to a terminal.
    """
    data = json.encode(value)
    if data.isascii():
        return data
    escaped = [char if char.isprintable() else dumps(char)[1:-1] for char in data.decode()]
    return "".join(escaped).encode()
