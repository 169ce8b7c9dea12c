"""
Finds out what an HTTP request asks for, from its method (C{verb}) and its I{target}, the path with the query.

A I{route} serves one path, or all paths below a prefix such as C{/v1/kv/}. It has an I{action} for each HTTP method.
The action prepares a I{request record} from the target: the argument for an operation such as C{KVS.Get}. A
L{RouteCall}, or I{call}, holds the action, the parsed target, that record, and the metrics for the request.

Most requests differ only in the I{name} at the end of their path, such as a key or a service. Their L{RouteCall} is
made from a cached one with the same method, route and query, so that only the name is new work.
"""

from __future__ import annotations

import re
from bisect import bisect
from collections.abc import Callable, Iterable
from urllib.parse import unquote_to_bytes

from txconsul.api.http import responses
from txconsul.api.http.actions import API, RouteCall
from txconsul.api.http.blocked_endpoints import is_blocked
from txconsul.api.http.catalog_request_metrics import COUNTED, count_requests
from txconsul.api.http.request_target import (
    PLAIN_NAME,
    Misdirected,
    Redirected,
    RequestTarget,
    parse_query,
    parse_target,
    read_options,
    without_false,
)
from txconsul.api.http.route_definition import Route
from txconsul.basics.sized_cache import SizedCache
from txconsul.errors import BadRequest, Forbidden, MethodNotAllowed
from txconsul.metrics.instruments import OTHER, Counter, Sample
from txconsul.metrics.metrics import Metrics
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.query import Context

#: The share of the budget for cached calls, and the longest of their targets.
CACHED_CALLS_SHARE = 1 / 32
CACHED_TARGET_BYTES_MAX = 512
#: Memory of a call, and of each parameter, beside their text.
_CALL_BYTES, _PARAMETER_BYTES = 900, 250

#: Methods with metrics of their own. Clients can invent others.
_COMMON_METHODS = frozenset({b"GET", b"HEAD", b"PUT", b"POST", b"DELETE", b"OPTIONS"})
_NO_TOKEN = Context()

_NOT_API = (
    "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n",
    "Invalid URL path: not a recognized HTTP API endpoint\n",
)
#: The features of Consul Enterprise that have routes, by the start of their paths.
_ENTERPRISE = {
    b"/v1/namespace": "namespaces",
    b"/v1/partition": "admin partitions",
    b"/v1/operator/area": "network areas",
    b"/v1/operator/segment": "network segments",
    b"/v1/operator/license": "licenses",
    b"/v1/operator/utilization": "reports of license utilization",
    b"/v1/operator/audit-hash": "hashes in the audit log",
}


def _why_no_route(path: bytes) -> str:
    """
    Return the text of the 404 response for a path that has no route.

    For a path of Consul Enterprise, the text also names the feature. The status is still 404, because clients find out
    from it that a feature is missing.
    """
    # The first text is for a path without /v1/, and the second for a path with it.
    text = _NOT_API[b"/v1/" in path]
    for start, feature in _ENTERPRISE.items():
        if path.startswith(start):
            return f"{text}txconsul does not support {feature}, a feature of Consul Enterprise\n"
    return text


class NotAPath(Misdirected):
    """There is no route for this path."""

    status = 404
    with_headers = True


class RequestResolver:
    """
    Finds the route for an HTTP method and target (the path with its query), and caches the results.

    @ivar _exact: the routes that serve a single path, by that path.
    @ivar _prefixes: the routes that serve all paths below a prefix, by that prefix.
    @ivar _prefix_bytes_max: the length of the longest prefix.
    @ivar _match_name: splits a simple target into a route's prefix, the name and the query. For any other target it
        returns None.
    @ivar _cache: the calls of earlier requests.
    @ivar _timers: the metrics for the duration of requests, by HTTP method and route.
    @ivar _errors: the counters of failed requests, by route and HTTP method. Only some routes of the catalog have one.
    """

    def __init__(self, api: API, routes: Iterable[Route], metrics: Metrics) -> None:
        """
        Index the routes by path. A path that ends with a slash is a prefix, which a name such as a key may follow. The
        path C{/} is an exception, and matches only itself.

        @param api: has the HTTP settings and the memory budget for caches. The actions get it as an argument.
        @param metrics: the agent's metrics, to which the resolver adds those of the routes.
        """
        self._api = api
        self._settings = settings = api.settings
        self._metrics = metrics
        self._timers: dict[tuple[str, bytes], Sample] = {}
        self._exact: dict[bytes, Route] = {}
        self._prefixes: dict[bytes, Route] = {}
        for route in routes:
            (self._prefixes if route.path.endswith(b"/") and route.path != b"/" else self._exact)[route.path] = route
        self._prefix_bytes_max = max(map(len, self._prefixes), default=0)
        # COUNTED has the catalog routes for which Consul counts requests. count_requests registers those metrics, which
        # are derived from the route's timer, and returns the counter of errors.
        self._errors: dict[tuple[bytes, str], Counter] = {
            (path, method): count_requests(metrics, settings.node_name, name, self._timer(method, path))
            for path, (method, name) in COUNTED.items()
        }
        self._match_name = _name_matcher([*self._exact, *self._prefixes])
        self._cache: SizedCache[tuple[bytes, ...], RouteCall] = SizedCache(
            "http_calls", api.budget, share=CACHED_CALLS_SHARE
        )

    def resolve(self, verb: bytes, raw: bytes, context: Context) -> RouteCall | HTTPResponse:
        """
        Return a new L{RouteCall} for an HTTP method and a target. For C{OPTIONS}, return the response itself.

        If the path ends in a name that needs neither decoding nor normalizing, the cache's key leaves out that name. So
        the cached call may be for another name, which is then replaced in copies of its target and its request record.
        Any other target is cached as a whole. Nothing is cached for a long target or an unusual HTTP method.

        @param context: holds the caller's ACL token, from the request's headers. If the query has C{?token}, the call
            gets a context with that token instead.
        @param raw: the target as the client has sent it: the path with its query.
        @raise TxconsulError: the target is malformed or blocked, or there is no such route or method.
        """
        is_short = len(raw) <= CACHED_TARGET_BYTES_MAX
        key: tuple[bytes, ...]
        if is_short and (match := self._match_name(raw)):
            prefix, name, query = match.groups()
            key = verb, prefix, query
        else:
            name, key = b"", (verb, raw)
        template = self._cache.get(key)
        if template is None:
            if name:
                # _match_name has found the route's prefix already.
                route, target, suffix = (
                    self._prefixes[prefix],
                    RequestTarget(prefix + name, parse_query(query[1:])),
                    name,
                )
            else:
                route, target, suffix = self._find(verb, raw)
            resolved = self._resolve(verb, route, target, suffix)
            if isinstance(resolved, HTTPResponse):
                return resolved
            if is_short and verb in _COMMON_METHODS:
                # The last argument estimates the memory of the entry. A full cache may ignore the offer.
                self._cache.offer(key, resolved, _CALL_BYTES + 4 * len(raw) + raw.count(b"&") * _PARAMETER_BYTES)
            template = resolved
        else:
            self._cache.hits += 1
        action, target, prepared = template.action, template.target, template.prepared
        # The cached call was made for another name.
        if name and name != template.path_suffix:
            target = RequestTarget(prefix + name, target.query, target.options)
            if self._settings.blocked:
                # The configuration may block the path with this name, although it allows the cached one.
                self._refuse_blocked(verb, target)
            # `rename` copies the record with the new name, which is faster than preparing it again.
            if action.rename is not None:
                prepared = action.rename(prepared, name)
            elif action.prepare is not None:
                prepared = action.prepare(self._api, target, name)
        return RouteCall(
            action,
            target,
            name or template.path_suffix,
            prepared,
            template.pretty,
            context if template.context is _NO_TOKEN else template.context,  # _NO_TOKEN: the query has no ?token
            template.timer,
            template.errors,
        )

    def path_of(self, target: bytes) -> str:
        """
        Return the path of the route that serves a request's target, such as C{/v1/kv/}, or C{other} if no route does.
        """
        path = target.partition(b"?")[0]
        route, _ = self._route(path, raw_path=path)  # percent escapes are not decoded here
        return "other" if route is None else route.path.decode()

    def timer_of(self, verb: bytes, target: bytes) -> Sample | None:
        """
        Return the metric that records the duration of requests with this HTTP method and target, or None if no route
        serves the target. This is for a request that was refused before it had a L{RouteCall}.

        Unusual HTTP methods share the label L{OTHER}, since clients can invent any number of them.
        """
        path = target.partition(b"?")[0]
        route, _ = self._route(path, raw_path=path)  # percent escapes are not decoded here
        return route and self._timer(verb.decode() if verb in _COMMON_METHODS else OTHER, route.path)

    def _resolve(self, verb: bytes, route: Route, target: RequestTarget, suffix: bytes) -> RouteCall | HTTPResponse:
        """
        Build a L{RouteCall} without the cache: choose the route's action by the HTTP method and the query, and let the
        action prepare its request record. For C{OPTIONS}, return the response itself.

        @param suffix: the part of the path after the route's own path, such as a key.
        @raise MethodNotAllowed: the route has no action for the HTTP method.
        """
        method = verb.decode("latin-1")
        self._refuse_blocked(verb, target)
        # The action "*" serves every HTTP method.
        if method == "OPTIONS" and "*" not in route.methods:
            return responses.options_response(self._settings, ("OPTIONS", *route.methods))
        action = route.methods.get(method) or route.methods.get("*")
        if action is None:
            raise MethodNotAllowed(method, ("OPTIONS", *route.methods))
        if route.path.startswith(b"/v1/txconsul/"):
            # On txconsul's own routes, ?stale=false turns the option off. On Consul's, it means the same as ?stale.
            target = without_false(target)
        try:
            # These are the options of reads, such as ?stale, ?index and ?wait.
            options = read_options(target, self._settings.read_defaults)
        except BadRequest:  # only the routes that use the options refuse malformed ones
            options = None
        target = RequestTarget(target.path, target.query, options)
        # A parameter can select another action, as ?keys does for /v1/kv/.
        for parameter, variant in action.variants:
            if parameter in target.query:
                action = variant
                break
        prepared = None if action.prepare is None else action.prepare(self._api, target, suffix)
        # Refuse ?ns and ?partition, which only Consul Enterprise supports, unless this action ignores them.
        action.tenancy.check_query(target)
        # Without ?token, the call gets the placeholder _NO_TOKEN, for which resolve() puts in each caller's context.
        token = target.get("token")
        return RouteCall(
            action,
            target,
            suffix,
            prepared,
            "pretty" in target.query,
            Context(token=token) if token else _NO_TOKEN,
            self._timer(method if verb in _COMMON_METHODS else OTHER, route.path),  # unusual methods share one metric
            self._errors.get((route.path, method)),
        )

    def _find(self, verb: bytes, raw: bytes) -> tuple[Route, RequestTarget, bytes]:
        """
        Parse a target, and return its route, the parsed target, and the part of the path after the route's own path.

        @raise Redirected: the path is not in its canonical form, or lacks the final slash of a route's prefix.
        @raise NotAPath: no route serves the path.
        @raise BadRequest: the redirect would delete other keys than the path names.
        """
        raw_path, _, query = raw.partition(b"?")
        if raw_path in self._exact:
            return self._exact[raw_path], RequestTarget(raw_path, parse_query(query)), b""
        try:
            # Unprintable characters in a path are refused, unless a setting allows them. A request that changes or
            # removes an object may have them too, since the object may have got such a name from a request's body.
            keep_unprintable = self._settings.keep_unprintable or _changes_existing_object(verb, raw_path)
            # A path with "//", "." or ".." is redirected to its canonical form, unless these are part of an ID.
            keep_segments = self._ends_in_dotted_id(verb, raw_path)
            target = parse_target(raw, keep_unprintable, keep_segments)
        except Redirected as unclean:
            if verb == b"DELETE":
                _refuse_deleting_another_prefix(raw_path, unclean.path, query)
            # If the canonical path also lacks the final slash of a prefix, correct both in one redirect.
            if unclean.path + b"/" in self._prefixes:
                raise Redirected(unclean.path + b"/", query) from None
            raise
        route, suffix = self._route(target.path, raw_path)
        # Redirect a path such as /v1/kv to /v1/kv/, unless a route has exactly that path (then `suffix` is empty).
        if (route is None or suffix) and target.path + b"/" in self._prefixes:
            raise Redirected(target.path + b"/", query)
        if route is None:
            raise NotAPath(_why_no_route(target.path))
        return route, target, suffix

    def _refuse_blocked(self, verb: bytes, target: RequestTarget) -> None:
        """Raise L{Forbidden} if the configuration (C{http_config.block_endpoints}) blocks this request."""
        blocked = self._settings.blocked
        if blocked and is_blocked(blocked, verb.decode("latin-1"), target):
            raise Forbidden("Endpoint is blocked by agent configuration")

    def _timer(self, method: str, path: bytes) -> Sample:
        """Return the metric C{api.http} for an HTTP method and a route's path. It is created on first use."""
        timer = self._timers.get((method, path))
        if timer is None:
            label = path[1:].decode().replace("/", "_")
            timer = self._timers[method, path] = self._metrics.sample("api.http", method=method, path=label)
        return timer

    def _route(self, path: bytes, raw_path: bytes) -> tuple[Route | None, bytes]:
        """
        Return the route for a path, and the part of the path after the route's own; C{(None, b"")} if there is no
        route. An exact match comes first, then the longest prefix.

        @param raw_path: the same path before its percent escapes were decoded.
        """
        route = self._exact.get(path)
        if route is not None and _has_literal_slashes(route, raw_path):
            return route, b""
        # Try each part of the path that ends with a slash, the longest first.
        end = path.rfind(b"/", 0, self._prefix_bytes_max) + 1
        while end > 1:
            route = self._prefixes.get(path[:end])
            if route is not None and _has_literal_slashes(route, raw_path):
                return route, path[end:]
            end = path.rfind(b"/", 0, end - 1) + 1
        return None, b""

    def _ends_in_dotted_id(self, verb: bytes, raw_path: bytes) -> bool:
        """
        Return whether a request changes or removes one of the agent's services or checks by an ID in which a
        segment starts with a dot, such as C{a/../b}.

        Such a path must not get the usual redirect to its normalized form, which could name another ID. The client
        cannot always prevent that by escaping the dots, since many HTTP libraries turn C{%2E} back into a dot.
        """
        if verb != b"PUT" or b"/." not in raw_path or not raw_path.startswith(b"/v1/agent/"):
            return False
        route, id = self._route(raw_path, raw_path)
        return route is not None and "PUT" in route.methods and b"/." in b"/" + id


def _name_matcher(paths: list[bytes]) -> Callable[[bytes], re.Match[bytes] | None]:
    """
    Return a function that splits a target into a route's prefix, a plain name and the query, such as C{/v1/kv/},
    C{colour} and C{?raw}.

    A name is plain if it needs neither decoding nor normalizing. The function returns None for any other name.

    It also returns None if a route with a longer path may apply. For example, C{/v1/acl/token/self} is a route of its
    own, so after the prefix C{/v1/acl/token/} no name that starts with C{self} matches.

    @param paths: the paths of all routes.
    """
    prefixes, sorted_paths = [], sorted(paths)
    for prefix in paths:
        if prefix.startswith(b"/v1/") and prefix.endswith(b"/"):
            # The paths that start with this prefix follow it directly in sorted order.
            longer_paths = sorted_paths[bisect(sorted_paths, prefix) : bisect(sorted_paths, prefix + b"\xff")]
            reserved_names = [path[len(prefix) :].rstrip(b"/") for path in longer_paths]
            # The pattern is the prefix without "/v1/", and a lookahead for each longer path: acl/token/(?!self).
            prefixes.append(re.escape(prefix[4:]) + b"".join(b"(?!%b)" % re.escape(name) for name in reserved_names))
    # Without any prefixes, the pattern (?!) stands in for them, and never matches.
    return re.compile(rb"(/v1/(?:%b))(%b)(\?.*|)" % (b"|".join(prefixes) or b"(?!)", PLAIN_NAME)).fullmatch


def _changes_existing_object(verb: bytes, raw_path: bytes) -> bool:
    """
    Return whether a request changes or removes an object by its name. Such a path may have unprintable characters: an
    object can get an unprintable name from a request's body, and must still be removable.
    """
    return verb == b"DELETE" or (verb == b"PUT" and raw_path.startswith(b"/v1/agent/"))


def _refuse_deleting_another_prefix(raw_path: bytes, clean_path: bytes, query: bytes) -> None:
    """
    Raise L{BadRequest} for a recursive deletion of keys whose prefix differs in the clean path. If a script deletes
    C{app/$NAME/} while the variable is empty, a redirect would make it delete all of C{app/}.

    Slashes before the first name may be dropped, since many programs put C{/app} behind C{/v1/kv/}.
    """
    path = unquote_to_bytes(clean_path)
    if not (path + b"/").startswith(b"/v1/kv/") or not RequestTarget(path, parse_query(query)).is_on("recurse"):
        return
    given, cleaned = unquote_to_bytes(raw_path).partition(b"/kv/")[2], path[len(b"/v1/kv/") :]
    if given != cleaned and not (cleaned and given.lstrip(b"/") == cleaned.lstrip(b"/")):
        raise BadRequest(
            'Nothing was deleted: the prefix has an empty segment, "." or "..". If that is meant, write each "/" as %2F'
        )


def _has_literal_slashes(route: Route, raw_path: bytes) -> bool:
    """
    Return whether the request has the slashes of the route's path as real slashes, and not as C{%2F}. An escaped slash
    does not separate segments, so the route would not match.
    """
    # Usually the route's path is there without any escapes. A whole URL, such as http://host/path, is not checked.
    if raw_path.startswith(route.path) or raw_path[:1] != b"/":
        return True
    segments = route.path.rstrip(b"/").split(b"/")
    # Split only the start that can match the route. With percent escapes, it is up to three times as long.
    parts = raw_path[: 3 * len(route.path) + 3].split(b"/")
    return [unquote_to_bytes(part) for part in parts[: len(segments)]] == segments
