"""
The queries of proxies. Code that collects a proxy's data simply asks for each result that it needs, at each update. A
query starts at its first use, is repeated as a blocking query, and ends when no proxy with this token uses it any more.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable
from functools import partial
from math import inf
from typing import Any, Concatenate, NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.agent.mesh.blocking_watch import BlockingWatch, Query
from txconsul.agent.tokens.proxy_tokens import PROXY_SOURCE
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Method, call_method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import PermissionDenied, RequestRefused, StoredDataDropped, TooManyRequests
from txconsul.features.envoy.proxies.kept_data import KeptData, Need
from txconsul.features.envoy.proxies.proxy_sources import ProxySources
from txconsul.language.duration import SECOND
from txconsul.records.catalog.services import Locality
from txconsul.records.query import Context, QueryOptions, ReadRequest
from txconsul.system.scheduling.timers import cancel

#: Maximum duration of one blocking query, in seconds.
WAIT_SECONDS = 600
#: Seconds for which a query without a result delays the release of unused data, although servers respond.
INCOMPLETE_SECONDS = 600
#: Each update visits all queries, so one for each first result would leave little time for the loading. With so many
#: pending queries, changes are collected for some seconds per query, which is less than its loading takes.
MANY_PENDING, SECONDS_PER_PENDING, COLLECT_SECONDS_MAX = 100, 0.001, 1.0


class SharedWatch[T](BlockingWatch[T]):
    """
    A query that several proxies may use.

    @ivar name: for the log.
    @ivar version: counts the changes of its value and error; 0 while it has neither.
    @ivar first_result: the version of its first result; 0 while it has had none.
    @ivar subscribers: called at each of these changes.
    @ivar is_awaited: whether an update waits a moment for its first result.
    @ivar is_list: whether its result says which services a proxy has.
    @ivar progressed_at: when it got its first result; until then, when it started.
    """

    def __init__(self, key: Hashable, name: str, query: Query[T], clock: IReactorTime) -> None:
        self.key = key
        self.name = name
        self.version = self.first_result = 0
        self.is_awaited = True
        self.is_list = False
        self.progressed_at = clock.seconds()
        self.subscribers: dict[Callable[[], object], None] = {}
        super().__init__(query, self._notify, clock)

    @property
    def is_unanswered(self) -> bool:
        """Whether it has neither a result nor a denial."""
        if self.error is None:
            return not self.version
        return self.value is None and not isinstance(self.error, PermissionDenied)

    @property
    def may_get_result(self) -> bool:
        """Whether it has no result, and nothing shows that it will get none."""
        is_final = isinstance(self.error, RequestRefused | StoredDataDropped)
        return self.is_unanswered and (not is_final or isinstance(self.error, TooManyRequests))

    def stop(self) -> None:
        super().stop()
        self._changed, self.error = lambda: None, None  # both refer to this object, the error by its traceback

    def _notify(self) -> None:
        if not self.first_result and self.error is None:
            self.first_result, self.progressed_at = self.version + 1, self._clock.seconds()
        self.version += 1
        for subscriber in [*self.subscribers]:
            subscriber()


#: Queries, with the versions of their results that were used.
_Versions = dict[SharedWatch[Any], int]


class SharedWatches:
    """The running queries of all proxies. Those with the same token and request are one."""

    def __init__(self, sources: ProxySources) -> None:
        self.sources = sources
        self.users: Counter[tuple[str, Need]] = Counter()
        self._watches: dict[Hashable, SharedWatch[Any]] = {}

    def subscribe[T](self, key: Hashable, name: str, query: Query[T], changed: Callable[[], object]) -> SharedWatch[T]:
        """Return the query with this key, which is started if needed."""
        watch = self._watches.get(key)
        if watch is None:
            watch = self._watches[key] = SharedWatch(key, name, query, self.sources.clock)
        watch.subscribers[changed] = None
        return watch

    def unsubscribe(self, watch: SharedWatch[Any], changed: Callable[[], object]) -> None:
        """The query ends with its last subscriber."""
        del watch.subscribers[changed]
        if not watch.subscribers:
            del self._watches[watch.key]
            watch.stop()

    def send[Request: ReadRequest, T](
        self, token: str, method: Method[Request, ReadResponse[T]], request: Request, index: int
    ) -> Deferred[ReadResponse[T]]:
        """
        Send one blocking query with a minimum index. A server reads its own state, without the agent cache: it may have
        thousands of proxies, each with a token of its own, and their entries would outlast them.
        """
        is_local = self.sources.has_state_of(request.datacenter)
        options = QueryOptions(
            allow_stale=is_local,
            use_cache=not is_local,
            min_query_index=index,
            max_query_time=WAIT_SECONDS * SECOND,
            filter=request.options.filter,
        )
        context = Context(token=token, source=PROXY_SOURCE)
        return call_method(self.sources.door.call, method, replace(request, options=options), context)


class _Cached(NamedTuple):
    arguments: object
    used: _Versions
    needs: set[Need]
    value: Any


class Queries:
    """
    The queries of one proxy.

    @ivar authorizer: the permissions of the token in this update. Functions for L{cached} must not use it.
    @ivar locality: that of the proxy; without a region if it has none.
    @ivar envoys_secrets: the names of the secrets that Envoy has from an earlier stream.
    @ivar kept: what the agent caches and stores for these queries.
    """

    def __init__(self, proxy_id: str, token: str, watches: SharedWatches, changed: Callable[[], object]) -> None:
        """@param changed: called when a result has changed, or a query has failed."""
        self.token = token
        self.sources = watches.sources
        self.datacenter = watches.sources.datacenter
        self.authorizer: Authorizer
        self.locality = Locality()
        self.kept = KeptData(proxy_id, token, watches.sources, watches.users)
        self.envoys_secrets: frozenset[str] = frozenset()
        self._watches = watches
        self._changed = changed
        #: The number of queries that the last update waits for.
        self._pending = 0
        self._collecting: IDelayedCall | None = None
        self._subscribed: set[SharedWatch[Any]] = set()
        self._used: _Versions = {}
        self._needs: set[Need] = set()
        self._incomplete_since = inf
        #: The queries for whose first result no update waits any more.
        self._overdue: set[SharedWatch[Any]] = set()
        #: The queries for certificates, with Envoy's names for these.
        self._secrets: dict[SharedWatch[Any], str] = {}
        #: The keys of L{has_been_true} whose condition was true once, and those that this update has used.
        self._were_true: set[Hashable] = set()
        self._conditions: set[Hashable] = set()
        #: The results of L{cached} in this update, and in the one before.
        self._cached: dict[Hashable, _Cached] = {}
        self._earlier: dict[Hashable, _Cached] = {}

    # ---- for those who collect data ----

    def read[Request: ReadRequest, T](
        self,
        name: str,
        method: Method[Request, ReadResponse[T]],
        request: Request,
        *,
        required: bool = False,
        is_list: bool = False,
    ) -> T | None:
        """Return the result of a read; see L{result}. The request must be hashable."""
        return self.result(
            name, self.blocking(method, request), (method.name, request), required=required, is_list=is_list
        )

    def result[T](
        self,
        name: str,
        query: Query[T],
        key: Hashable = None,
        *,
        required: bool = False,
        is_list: bool = False,
        secret: str = "",
    ) -> T | None:
        """
        Return the latest result of any query; None while there is none, or the token has no permission.

        @param name: for the log, such as C{the intentions of web}.
        @param query: other proxies with this token may share it, so it must not refer to this object.
        @param key: tells apart the queries with one name.
        @param is_list: whether the result says which services the proxy has.
        @param secret: Envoy's name for the result, if that is a certificate.
        @raise PermissionDenied: if it is C{required}.
        """
        watch = self.watch(name, query, key)
        watch.is_list = is_list
        if secret:
            self._secrets[watch] = secret
        if required and isinstance(watch.error, PermissionDenied):
            raise watch.error.with_traceback(None)
        return watch.value

    def watch[T](self, name: str, query: Query[T], key: Hashable = None, *, is_awaited: bool = True) -> SharedWatch[T]:
        """Use a query in this update, and return it with its result and its error; see L{result}."""
        watch = self._watches.subscribe((self.token, name, key), name, query, self._on_change)
        watch.is_awaited = is_awaited
        self._subscribed.add(watch)
        self._used.setdefault(watch, watch.version)
        return watch

    def _on_change(self) -> None:
        if self._pending < MANY_PENDING:
            self._changed()
        elif self._collecting is None or not self._collecting.active():
            seconds = min(self._pending * SECONDS_PER_PENDING, COLLECT_SECONDS_MAX)
            self._collecting = self.sources.clock.callLater(seconds, self._changed)

    def blocking[Request: ReadRequest, T](
        self, method: Method[Request, ReadResponse[T]], request: Request
    ) -> Callable[[int], Deferred[ReadResponse[T]]]:
        """Return a function that sends a blocking query with a minimum index."""
        self.keep(method, request)
        return partial(self._watches.send, self.token, method, request)

    def keep[Request: ReadRequest, T](self, method: Method[Request, ReadResponse[T]], request: Request) -> None:
        """Store the responses to a read in the data directory, if the proxy is registered at this client agent."""
        if not self.sources.has_state_of(request.datacenter):
            self._need((method.name, request))

    def keep_certificate(self, name: str) -> None:
        """The same for the certificate of a terminating gateway's linked service."""
        self._need(name)

    def _need(self, need: Need) -> None:
        self.kept.add(need)
        self._needs.add(need)

    def has_failed(self, kind: type[Exception]) -> bool:
        """Return whether a query that the present function for L{cached} has used fails with this kind of error."""
        return any(isinstance(watch.error, kind) for watch in self._used)

    def has_been_true(self, key: Hashable, condition: bool) -> bool:
        """Return whether a condition is true now, or was in an earlier update. Functions for L{cached} cannot ask."""
        self._conditions.add(key)
        if condition:
            self._were_true.add(key)
        return key in self._were_true

    def cached[**P, T](
        self, compute: Callable[Concatenate[Queries, P], T], key: Hashable, /, *arguments: P.args, **keywords: P.kwargs
    ) -> T:
        """
        Return the result of C{compute}. Reuse the last one if its arguments and its queries' results are unchanged.

        @param key: tells apart the calls of one function.
        """
        cached = self._cached.get((compute, key)) or self._earlier.get((compute, key))
        if (
            cached is None
            or cached.arguments != (arguments, keywords)
            or any(watch.version != version for watch, version in cached.used.items())
            or not self._subscribed.issuperset(cached.used)
        ):
            callers_state = self._used, self._needs
            self._used, self._needs = {}, set()
            try:
                value = compute(self, *arguments, **keywords)
                cached = _Cached((arguments, keywords), self._used, self._needs, value)
            finally:
                self._used, self._needs = callers_state
        self._cached[compute, key] = cached
        self._needs |= cached.needs
        for watch, version in cached.used.items():
            self._used.setdefault(watch, version)
        result: T = cached.value
        return result

    # ---- for the stream ----

    def begin(self, authorizer: Authorizer, envoys_secrets: frozenset[str] = frozenset()) -> None:
        """Start an update."""
        cancel(self._collecting)
        self.authorizer = authorizer
        self._used, self._earlier, self._cached = {}, self._cached, {}
        self._needs, self._conditions = set(), set()
        if envoys_secrets != self.envoys_secrets:
            self.envoys_secrets, self._earlier = envoys_secrets, {}

    def forget_cached(self) -> None:
        """Let the next update call all functions for L{cached} again."""
        self._cached, self._earlier = {}, {}

    def set_locality(self, locality: Locality) -> None:
        """Set L{locality}, before data is collected. Functions for L{cached} may use it."""
        if locality != self.locality:
            self.locality, self._earlier = locality, {}

    def was_pending(self) -> bool:
        """Whether an awaited query had neither a result nor an error when this update used it."""
        return any(
            not version and watch.is_awaited and watch not in self._overdue for watch, version in self._used.items()
        )

    def last_progress(self) -> float:
        """
        Return when a query of this update last started or got its first result.

        It is infinite if the update lacks a list of services, or a result that has arrived since. It is minus infinite
        if the update has no pending query. Certificates that Envoy has do not count.
        """
        latest_progress, is_pending = -inf, False
        for watch, version in self._used.items():
            if self._secrets.get(watch) in self.envoys_secrets:
                continue
            if version < watch.first_result or (watch.is_list and watch.may_get_result):
                return inf
            latest_progress, is_pending = max(latest_progress, watch.progressed_at), is_pending or not version
        return latest_progress if is_pending else -inf

    def stop_waiting(self) -> None:
        """Count the pending queries as failed. They continue."""
        self._overdue = {watch for watch in self._used if not watch.version}
        self._pending = 0

    def failures(self) -> dict[str, str]:
        """The errors of the queries of this update, by the names of the queries."""
        overdue = {watch.name: "no response yet" for watch in self._overdue if not watch.version}
        return overdue | {watch.name: str(watch.error) for watch in self._used if watch.error is not None}

    def stop_unused(self) -> Steps[None]:
        """End the queries that this update has not used."""
        self._earlier = {}
        self._were_true &= self._conditions
        self._pending = sum(not watch.version and watch not in self._overdue for watch in self._used)
        for watch in self._subscribed.difference(self._used):
            self._subscribed.remove(watch)
            self._overdue.discard(watch)
            self._secrets.pop(watch, None)
            self._watches.unsubscribe(watch, self._on_change)
            yield

    def release_unused(self) -> Steps[None]:
        """
        Release the cached and stored data that this update has not used. Call L{stop_unused} first.

        A result that is still missing may lead to that data again, so the release waits for it. Some queries fail for
        ever, so it stops waiting when a server sends any change after L{INCOMPLETE_SECONDS}.
        """
        if any(watch.is_unanswered and watch.is_awaited for watch in self._used):
            self._incomplete_since = min(self._incomplete_since, self.sources.clock.seconds())
            if all(watch.changed_at < self._incomplete_since + INCOMPLETE_SECONDS for watch in self._used):
                return
        self._incomplete_since = inf
        yield from self.kept.keep_only(self._needs)

    def stop_in_steps(self, releases_cache: bool = False) -> Steps[None]:
        """
        End all queries.

        @param releases_cache: also end the cache's refreshing of their responses, which would go on for days.
        """
        cancel(self._collecting)
        self._used, self._cached, self._collecting = {}, {}, None
        yield from self.stop_unused()
        yield from self.kept.close(releases_cache)
        del self._changed  # it refers to the stream, which refers to this object
