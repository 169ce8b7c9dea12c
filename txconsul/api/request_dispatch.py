"""
The HTTP API: one request in, one response out.

This module does what all paths share: routing, blocked endpoints, allowed methods and networks, tokens, compression and
error responses. The table of routes defines what each path does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import lru_cache
from ipaddress import ip_address
from time import perf_counter
from urllib.parse import unquote_to_bytes

from msgspec.structs import replace
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.api import responses
from txconsul.api.blocked_endpoints import is_blocked
from txconsul.api.catalog_request_metrics import COUNTED, count_requests
from txconsul.api.request_log import without_tokens
from txconsul.api.request_target import (
    BadCacheControl,
    BadQuery,
    Misdirected,
    Redirected,
    parse_query,
    parse_target,
    without_false,
)
from txconsul.api.route_definition import Call, Route
from txconsul.api.settings import HTTPSettings
from txconsul.door.long_reads import Steps
from txconsul.driver import finish
from txconsul.errors import Forbidden, MethodNotAllowed, TxconsulError
from txconsul.http.request import Request
from txconsul.http.response import Response
from txconsul.interfaces import ICaller
from txconsul.metrics.instruments import OTHER, Counter, Sample
from txconsul.metrics.metrics import Metrics
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.query import Context

#: Request targets whose route is cached, and the longest of them. Clients repeat short targets; others must not fill
#: the memory.
CACHED_TARGETS_MAX = 4096
CACHED_TARGET_BYTES_MAX = 512
#: Whole request heads whose route is cached, of those that the connections recognize.
CACHED_HEADS_MAX = 4096

#: Methods with metrics of their own. Clients can invent others.
_MEASURED_METHODS = frozenset({"GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS"})
_READING = frozenset({b"GET", b"HEAD", b"OPTIONS"})
#: The headers that affect every path.
_USED_HEADERS = frozenset(
    {
        b"accept-encoding",
        b"authorization",
        b"cache-control",
        b"x-consul-namespace",
        b"x-consul-partition",
        b"x-consul-token",
    }
)

_NOT_API = (
    "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n",
    "Invalid URL path: not a recognized HTTP API endpoint\n",
)


class NotAPath(Misdirected):
    """There is no route for this path."""

    status = 404
    with_headers = True


class API:
    """The application of an HTTP listener."""

    _log = Logger("txconsul.http")

    def __init__(
        self,
        door: ICaller,
        settings: HTTPSettings,
        routes: Iterable[Route],
        cache: ICaller | None = None,
        metrics: Metrics | None = None,
        seconds: Callable[[], float] = perf_counter,
        do_long: Callable[[Steps[ConfigEntry]], ConfigEntry | Deferred[ConfigEntry]] = finish,
    ) -> None:
        """
        @param cache: called instead of C{door} where C{?cached} has an effect.
        @param metrics: receives the request metrics.
        @param seconds: monotonic time.
        @param do_long: runs steps, and returns their result or a Deferred; the default runs them all at once.
        """
        self.do_long = do_long
        self.door = door
        self.cache = door if cache is None else cache
        self.settings = settings
        self._metrics = metrics or Metrics()
        self._seconds = seconds
        self._exact: dict[bytes, Route] = {}
        self._prefixes: dict[bytes, Route] = {}
        for route in routes:
            (self._prefixes if route.path.endswith(b"/") and route.path != b"/" else self._exact)[route.path] = route
        self._errors: dict[tuple[bytes, str], Counter] = {
            (path, method): count_requests(self._metrics, settings.node_name, name, self._timer(method, path))
            for path, (method, name) in COUNTED.items()
        }
        self.true_response = Response(200, settings.common_head + responses.JSON, b"true")
        self._resolve_cached = lru_cache(CACHED_TARGETS_MAX)(self._resolve)
        self._calls: dict[bytes, Call] = {}
        self._anonymous = Context()

    def change_token(self, token: str) -> None:
        """Change the token for requests without one."""
        self._anonymous = Context(token=token)
        self._resolve_cached.cache_clear()
        self._calls.clear()

    def __call__(self, request: Request) -> Response | Deferred[Response]:
        """
        Handle a request.

        @return: a L{Response}, or a Deferred that always fires with one.
        """
        started = self._seconds()
        call = self._calls.get(request.seen)
        try:
            if call is None:
                target = request.target
                resolve = self._resolve_cached if len(target) <= CACHED_TARGET_BYTES_MAX else self._resolve
                resolved = resolve(request.method, target)
                if isinstance(resolved, Response):
                    return resolved
                call = resolved  # an error in the headers is counted for the route
                call = self._add_headers(call, request)
            if self.settings.write_networks and request.method not in _READING:
                self._check_writer(request)
            response = call.action.serve(self, call, request)
        except TxconsulError as error:
            if call is not None:
                call.timer.add((self._seconds() - started) * 1000)
            return self._refuse(error, call, request)
        except Exception:
            return self._internal_error(Failure(), request)
        if not isinstance(response, Response):
            response.addCallbacks(
                self._on_response,
                self._on_failure,
                callbackArgs=(call.timer, started),
                errbackArgs=(call, request, started),
            )
            return response.addCallback(responses.compress) if call.accepts_gzip else response
        call.timer.add((self._seconds() - started) * 1000)
        return responses.compress(response) if call.accepts_gzip else response

    # ---- routing ----

    def path_of(self, target: bytes) -> str:
        """The path of the route for a request's target, such as C{/v1/kv/}; C{other} if there is none."""
        path = target.partition(b"?")[0]
        route, _ = self._route(path, path)
        return "other" if route is None else route.path.decode()

    def token_of(self, request: Request) -> str:
        """The token whose permissions count for a request: its own, or the one of requests without a token."""
        call = self._calls.get(request.seen)
        if call is not None:
            return call.context.token
        try:
            token = parse_query(request.target.partition(b"?")[2]).get("token", [""])[0]
        except BadQuery:
            token = ""
        return token or self._context(request.headers).token

    def _resolve(self, verb: bytes, raw: bytes) -> Call | Response:
        """Find the route of a target and prepare its L{Call}. For C{OPTIONS}, the result is the response itself."""
        method = verb.decode("latin-1")
        raw_path, _, query = raw.partition(b"?")
        try:
            keep_unprintable = self.settings.keep_unprintable or _changes_existing_object(verb, raw_path)
            target = parse_target(raw, keep_unprintable, self._ends_in_dotted_id(verb, raw_path))
        except Redirected as unclean:
            if unclean.path + b"/" in self._prefixes:
                raise Redirected(unclean.path + b"/", query) from None
            raise
        route, rest = self._route(target.path, raw_path)
        if (route is None or rest) and target.path + b"/" in self._prefixes:
            raise Redirected(target.path + b"/", query)
        if route is None:
            raise NotAPath(_NOT_API[b"/v1/" in target.path])
        if is_blocked(self.settings.blocked, method, target):
            raise Forbidden("Endpoint is blocked by agent configuration")
        allowed = ("OPTIONS", *route.methods)
        if method == "OPTIONS" and "*" not in route.methods:
            return responses.options_response(self.settings, allowed)
        action = route.methods.get(method) or route.methods.get("*")
        if action is None:
            raise MethodNotAllowed(method, allowed)
        if route.path.startswith(b"/v1/txconsul/"):
            target = without_false(target)
        prepared = None
        if action.prepare is not None:
            prepared = action.prepare(self, target, rest)
        action.tenancy.check_query(target)
        token = target.get("token")
        return Call(
            action,
            target,
            rest,
            prepared,
            target.has("pretty"),
            Context(token=token) if token else self._anonymous,
            self._timer(method, route.path),
            self._errors.get((route.path, method)),
        )

    def _add_headers(self, call: Call, request: Request) -> Call:
        """
        Complete a call with the request's token, cache control and encoding, and cache it by the request's head.

        @raise BadRequest: a header asks for an Enterprise feature.
        """
        headers = request.headers
        if not _USED_HEADERS.isdisjoint(headers):
            call.action.tenancy.check_headers(request)
            call = replace(
                call,
                context=self._context(headers) if call.context is self._anonymous else call.context,
                control=headers.get(b"cache-control", b"").decode("latin-1"),
                accepts_gzip=responses.accepts_gzip(headers.get(b"accept-encoding", b"")),
            )
        if request.seen:
            if len(self._calls) >= CACHED_HEADS_MAX:
                del self._calls[next(iter(self._calls))]
            self._calls[request.seen] = call
        return call

    def _context(self, headers: dict[bytes, bytes]) -> Context:
        """The context of a request, from its headers."""
        if header := headers.get(b"x-consul-token"):
            token = header.decode("latin-1")
        else:
            token = _bearer_token(headers.get(b"authorization", b""))
        return Context(token=token) if token else self._anonymous

    def _timer(self, method: str, path: bytes) -> Sample:
        label = path[1:].decode().replace("/", "_")
        return self._metrics.sample("api.http", method=method if method in _MEASURED_METHODS else OTHER, path=label)

    def _route(self, path: bytes, raw_path: bytes) -> tuple[Route | None, bytes]:
        """The route for a path, and the rest of the path after it."""
        route = self._exact.get(path)
        if route is not None and _has_literal_slashes(route, raw_path):
            return route, b""
        end = path.rfind(b"/") + 1
        while end > 1:
            route = self._prefixes.get(path[:end])
            if route is not None and _has_literal_slashes(route, raw_path):
                return route, path[end:]
            end = path.rfind(b"/", 0, end - 1) + 1
        return None, b""

    def _ends_in_dotted_id(self, verb: bytes, raw_path: bytes) -> bool:
        """
        Whether a request changes or removes a service or check of the agent whose ID has dot segments, such as C{..}.

        Many HTTP clients send C{%2E} as a dot, so such an ID cannot always be escaped. A redirect would lead to another
        ID.
        """
        if verb != b"PUT" or b"/." not in raw_path or not raw_path.startswith(b"/v1/agent/"):
            return False
        route, id = self._route(raw_path, raw_path)
        return route is not None and "PUT" in route.methods and b"/." in b"/" + id

    def _check_writer(self, request: Request) -> None:
        address = request.client.rpartition(":")[0].strip("[]")
        try:
            source = ip_address(address)
        except ValueError:
            raise Forbidden("Access is restricted") from None
        if not any(source in network for network in self.settings.write_networks):
            raise Forbidden("Access is restricted")

    # ---- errors ----

    def _refuse(self, error: TxconsulError, call: Call | None, request: Request) -> Response:
        self._log.debug(
            "Request error: method={method} from={source} error={error}",
            method=request.method.decode("ascii", "backslashreplace"),
            source=request.client,
            error=without_tokens(str(error).encode("utf-8", "backslashreplace")).decode(),  # it may quote a path
        )
        error.__traceback__ = None  # its frames refer to the error, and only the garbage collector would free both
        if isinstance(error, Misdirected):
            head = self.settings.index_head if error.with_headers else b""
            return responses.no_route_response(error, head, request.method)
        if call is not None and call.errors is not None:
            call.errors.add()
        has_meta = call is not None and call.action.meta_on_error and not isinstance(error, BadCacheControl)
        head = responses.NO_META if has_meta else b""
        return responses.error_response(self.settings, error, head)

    def _on_response(self, response: Response, timer: Sample, started: float) -> Response:
        timer.add((self._seconds() - started) * 1000)
        return response

    def _on_failure(self, reason: Failure, call: Call, request: Request, started: float) -> Response | Failure:
        call.timer.add((self._seconds() - started) * 1000)
        if isinstance(reason.value, CancelledError):
            return reason  # the client has disconnected, which its connection handles
        if isinstance(reason.value, TxconsulError):
            return self._refuse(reason.value, call, request)
        return self._internal_error(reason, request)

    def _internal_error(self, reason: Failure, request: Request) -> Response:
        self._log.failure("Request failed: method={method}", failure=reason, method=request.method)
        return responses.error_response(self.settings, TxconsulError())


def _changes_existing_object(verb: bytes, raw_path: bytes) -> bool:
    """
    Whether a request changes or removes an object by its name. Objects can get unprintable names from request bodies,
    and must still be removable.
    """
    return verb == b"DELETE" or (verb == b"PUT" and raw_path.startswith(b"/v1/agent/"))


def _has_literal_slashes(route: Route, raw_path: bytes) -> bool:
    """
    Whether the slashes of the route's path are unescaped in the request. An escaped slash does not separate segments.
    """
    if b"%" not in raw_path or raw_path[:1] != b"/":
        return True
    segments = route.path.rstrip(b"/").split(b"/")
    return [unquote_to_bytes(part) for part in raw_path.split(b"/")[: len(segments)]] == segments


def _bearer_token(header: bytes) -> str:
    """The token in an Authorization header; empty for another scheme."""
    scheme, _, rest = header.decode("latin-1").partition(" ")
    words = rest.split()
    return words[0] if scheme.lower() == "bearer" and words else ""
