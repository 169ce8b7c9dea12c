"""
The HTTP API: one request in, one response out.

This module does what all paths share: allowed networks and sites, tokens, compression, metrics and error responses.
L{txconsul.api.http.request_resolver} finds the route, which defines what the path does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from time import perf_counter

from msgspec import Struct
from msgspec.structs import replace
from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.api.http import responses
from txconsul.api.http.actions import API, RouteCall, StepRunner
from txconsul.api.http.large_bodies import UNCHECKED_BYTES_MAX, serve_with_limits
from txconsul.api.http.other_sites import HEADLESS
from txconsul.api.http.overload import AbandonedRequests
from txconsul.api.http.request_log import without_tokens
from txconsul.api.http.request_resolver import RequestResolver
from txconsul.api.http.request_target import BadCacheControl, BadQuery, Misdirected, TooManyParameters, parse_query
from txconsul.api.http.route_definition import Route
from txconsul.api.http.service_instance_cache import RenderedInstances
from txconsul.api.http.settings import HTTPSettings
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import finish
from txconsul.door.agent_context import Parser
from txconsul.errors import ForbiddenAddress, PermissionDenied, TxconsulError, drop_frames, is_outage
from txconsul.interfaces import ICaller
from txconsul.language.ip_addresses import parse_ip
from txconsul.metrics.entrances import cause_of
from txconsul.metrics.metrics import Metrics
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.operator.entrances import HTTP
from txconsul.records.query import Context, FromAddress
from txconsul.records.secrets import same_secret
from txconsul.system.scheduling.load_meter import Load
from txconsul.system.scheduling.time_slices import FairQueue
from txconsul.system.throttled_log import ThrottledLog

_READING = frozenset({b"GET", b"HEAD", b"OPTIONS"})
#: A request with a longer body may have to wait for a later turn of the reactor.
_AT_ONCE_BYTES_MAX = 4096
#: Begins the query of a repeated request. Its client may not have the time for a second wait. With an index, C{?cached}
#: would not even wait for the new token's first response.
_WITHOUT_WAIT = b"?index=&wait=1ms&"
#: An error may quote a long part of its request.
_LOGGED_CHARACTERS_MAX = 2000


class _Headers(Struct, frozen=True, gc=False):
    """
    What the headers of a request mean for every route; see L{RouteCall}.

    @ivar context: None if they have no token.
    @ivar has_tenancy: they name a namespace or partition.
    @ivar may_be_browser: whether L{txconsul.api.http.other_sites} may refuse them. This spares most requests its check.
    """

    context: Context | None
    control: str
    accepts_gzip: bool
    has_tenancy: bool
    may_be_browser: bool


class APIDispatcher(API):
    """The application of an HTTP listener."""

    def __init__(
        self,
        door: ICaller,
        settings: HTTPSettings,
        routes: Iterable[Route],
        cache: ICaller | None = None,
        metrics: Metrics | None = None,
        seconds: Callable[[], float] = perf_counter,
        do_long: StepRunner = finish,
        parse_in_thread: Parser = maybeDeferred,
        budget: Budget | None = None,
        clock: IReactorTime | None = None,
        load: Load | None = None,
    ) -> None:
        """
        @param metrics: receives the request metrics.
        @param seconds: monotonic time.
        @param do_long: the default runs all steps at once.
        @param parse_in_thread: the default uses no thread.
        @param clock: without it and C{load}, every request runs at once, also under overload.
        """
        budget = budget or Budget()
        super().__init__(
            door,
            door if cache is None else cache,
            settings,
            do_long,
            parse_in_thread,
            budget,
            responses.body_cache(budget),
            RenderedInstances(budget, settings.is_server),
            ThrottledLog(seconds, "txconsul.http"),
            HTTPResponse(200, settings.common_head + responses.JSON, b"true"),
        )
        self._seconds = seconds
        self._compress = responses.Compressor(budget).compress
        metrics = metrics or Metrics()
        self._failed = metrics.counter("requests.failed")
        self._entrance = metrics.entrances[HTTP]
        resolver = RequestResolver(self, routes, metrics)
        self._resolve = resolver.resolve
        self._timer_of = resolver.timer_of
        self.path_of = resolver.path_of
        self.abandoned = (
            None if clock is None or load is None else AbandonedRequests(clock, self.path_of, self.token_of, load)
        )
        self._turns = None if clock is None else FairQueue(clock)
        #: For requests without a token. A L{RouteCall} that a head keeps is valid while this is the same object.
        self._anonymous = Context()
        self._passes_addresses = False

    def pass_addresses(self, is_needed: bool) -> None:
        """Set whether the door gets the address of each client. That needs a new context for each request."""
        self._passes_addresses = is_needed

    def change_token(self, token: str) -> None:
        """Change the token for requests without one."""
        self._anonymous = Context(token=token)

    def __call__(self, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        """
        Handle a request.

        @return: a L{HTTPResponse}, or a Deferred that always fires with one.
        """
        started = self._seconds()
        head = request.head
        call: RouteCall | None = head.prepared if head is not None and head.prepared_by is self._anonymous else None
        try:
            if call is None:
                headers = (head and head.block.prepared) or _read_headers(request)
                resolved = self._resolve(request.method, request.target, headers.context or self._anonymous)
                if isinstance(resolved, HTTPResponse):
                    return resolved
                call = resolved
                call.control, call.accepts_gzip = headers.control, headers.accepts_gzip
                if headers.has_tenancy:
                    call.action.tenancy.check_headers(request)  # this error is counted for the route
                if headers.may_be_browser:  # its call is not kept, since the check depends on the connection
                    self.settings.other_sites.check(request, own_token(request), call.action.is_for_login)
                elif head is not None:
                    head.prepared, head.prepared_by = call, self._anonymous
            if self._passes_addresses:
                call = replace(call, context=FromAddress(token=call.context.token, address=request.client))
            if self.settings.write_networks and request.method not in _READING:
                self._check_writer(request)
            serve = call.action.serve if len(request.body) <= UNCHECKED_BYTES_MAX else self._serve_in_turn
            if self.abandoned is not None and self.abandoned.is_watching:
                result = self.abandoned.serve(request, partial(serve, self, call, request))
            else:
                result = serve(self, call, request)
        except Exception as error:
            return self._fail(error, call, request, started)
        if type(result) is Deferred:
            return result.addBoth(self._finish, call, request, started)
        return self._finish(result, call, request, started)  # type: ignore[return-value]  # nothing was cancelled

    def _serve_in_turn(self, api: API, call: RouteCall, request: Request) -> object:
        """Serve a request whose body may take milliseconds to decode. If many come at once, their tokens take turns."""
        if self._turns is None or len(request.body) <= _AT_ONCE_BYTES_MAX:
            return serve_with_limits(api, call, request)
        turn: Deferred[None] = Deferred()
        result = turn.addCallback(lambda _: serve_with_limits(api, call, request))
        self._turns.run(call.context.token, turn.callback, None)  # this does nothing after a cancellation
        return result

    def _finish(
        self, result: object, call: RouteCall, request: Request, started: float
    ) -> HTTPResponse | Failure | Deferred[HTTPResponse]:
        """
        Make the response from an action's result, or the failure of its Deferred, and measure the request.

        @return: a failure only if that Deferred was cancelled; a Deferred only if the request is repeated.
        """
        if isinstance(result, Failure):
            if self._has_outdated_token(result, call, request):
                drop_frames(result)
                return self(replace(request, target=request.target.replace(b"?", _WITHOUT_WAIT, 1), head=None))
            return self._on_failure(result, call, request, started)
        try:
            response = result if type(result) is HTTPResponse else call.action.render(self, call, result)
        except Exception as error:
            return self._fail(error, call, request, started)
        call.timer.add((self._seconds() - started) * 1000)
        return self._compress(response) if call.accepts_gzip else response

    def _has_outdated_token(self, reason: Failure, call: RouteCall, request: Request) -> bool:
        """Return whether a query without a token was denied for a default token that was replaced while it waited."""
        may_repeat = request.method == b"GET" and b"?" in request.target and _WITHOUT_WAIT not in request.target
        is_denied = may_repeat and isinstance(reason.value, PermissionDenied)
        return is_denied and call.context.token != self.token_of(request)

    def token_of(self, request: Request) -> str:
        """The token whose permissions count for a request: its own, or the one of requests without a token."""
        return own_token(request) or self._anonymous.token

    def _check_writer(self, request: Request) -> None:
        source = parse_ip(request.client.rpartition(":")[0].strip("[]"))
        if source is None or not any(source in network for network in self.settings.write_networks):
            raise ForbiddenAddress()

    # ---- errors ----

    def _refuse(self, error: TxconsulError, call: RouteCall | None, request: Request) -> HTTPResponse:
        text = str(error)[:_LOGGED_CHARACTERS_MAX]
        self.log.logger.debug(
            "Request error: method={method} from={source} error={error}",
            method=request.method.decode("ascii", "backslashreplace"),
            source=request.client,
            error=without_tokens(text.encode("utf-8", "backslashreplace")).decode(),  # it may quote a path
        )
        drop_frames(error)
        if isinstance(error, Misdirected):
            head = self.settings.index_head if error.with_headers else b""
            return responses.no_route_response(error, head, request.method)
        if is_outage(error):
            self._failed.add()
        self.count_failure(error, request, call)
        if call is not None and call.errors is not None:
            call.errors.add()
        has_meta = call is not None and call.action.meta_on_error and not isinstance(error, BadCacheControl)
        head = responses.NO_META if has_meta else b""
        return responses.error_response(self.settings, error, head)

    def _on_failure(self, reason: Failure, call: RouteCall, request: Request, started: float) -> HTTPResponse | Failure:
        call.timer.add((self._seconds() - started) * 1000)
        if isinstance(reason.value, CancelledError):
            drop_frames(reason)
            return reason  # the client has disconnected, which its connection handles
        if isinstance(reason.value, TxconsulError):
            drop_frames(reason)
            response = self._refuse(reason.value, call, request)
            return self._compress(response) if call.accepts_gzip else response
        return self._internal_error(reason, call, request)

    def _fail(self, error: Exception, call: RouteCall | None, request: Request, started: float) -> HTTPResponse:
        """The response to the exception that is being handled."""
        if call is not None:
            call.timer.add((self._seconds() - started) * 1000)
        if isinstance(error, TxconsulError):
            return self._refuse(error, call, request)
        return self._internal_error(Failure(), call, request)

    def count_failure(self, error: object, request: Request, call: RouteCall | None = None) -> None:
        """Count a failure for the doctor. Each route is judged apart, so that many reads do not hide failing writes."""
        token = self._anonymous.token
        cause = cause_of(error, has_own_token=bool(token and call and same_secret(token, call.context.token)))
        timer = None if not cause else call.timer if call else self._timer_of(request.method, request.target)
        if timer is not None:
            if call is None:
                timer.add(0)
            (_, method), (_, path) = timer.identity.labels
            self._entrance.failed(cause, error, f"{method} /{path.replace('_', '/')}", timer.count_all)

    def _internal_error(self, reason: Failure, call: RouteCall | None, request: Request) -> HTTPResponse:
        self.count_failure(reason.value, request, call)
        self._failed.add()
        self.log.failure("Request failed: method={method}", reason, method=request.method.decode("latin-1"))
        return responses.error_response(self.settings, TxconsulError())


def own_token(request: Request) -> str:
    """Return the token that a request has itself; empty if it uses the agent's default token."""
    query = request.target.partition(b"?")[2]
    try:
        token = parse_query(query).get("token", [""])[0] if query else ""
    except BadQuery, TooManyParameters:
        token = ""
    return token or (_read_headers(request).context or Context()).token


def _read_headers(request: Request) -> _Headers:
    """Interpret the headers of a request, and keep the result for all requests with the same lines."""
    headers = request.headers
    token = headers.get(b"x-consul-token", b"").decode("latin-1") or _bearer_token(headers.get(b"authorization"))
    is_browser = b"accept-language" in headers or (b"user-agent" in headers and HEADLESS in headers[b"user-agent"])
    result = _Headers(
        Context(token=token) if token else None,
        headers.get(b"cache-control", b"").decode("latin-1"),
        b"accept-encoding" in headers and responses.accepts_gzip(headers[b"accept-encoding"]),
        b"x-consul-namespace" in headers or b"x-consul-partition" in headers,
        b"origin" in headers or (is_browser and b"sec-fetch-mode" not in headers),
    )
    if request.head is not None:
        request.head.block.prepared = result
    return result


def _bearer_token(header: bytes | None) -> str:
    """The token in an Authorization header; empty for another scheme."""
    if not header:
        return ""
    scheme, _, rest = header.decode("latin-1").partition(" ")
    words = rest.split(maxsplit=1)
    return words[0] if scheme.lower() == "bearer" and words else ""
