"""
One subscription to a service with one token, and the requests that wait for it.

A request gets the subscription's instances only while a server keeps them current. In every other case it is sent to a
server as a blocking query, which also gives it the usual errors.

Source: Consul's page on blocking queries, "Streaming backend".
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from math import inf
from random import Random
from typing import TYPE_CHECKING, cast

from msgspec.structs import replace
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.cache.expected_watches import RETURN_SECONDS
from txconsul.agent.cache.streaming.instances import StreamedInstances
from txconsul.agent.cache.streaming.selection import Selection, selection_key
from txconsul.basics.caching.entry import WATCH_INDEX_MIN, limit_wait
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import Steps
from txconsul.door.forwarding.to_server import CACHE_SOURCE, SUBSCRIPTION_SOURCE, WATCHING_SOURCES
from txconsul.door.long_reads import STEP_ROWS
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import TxconsulError, error_text
from txconsul.language.duration import SECOND
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.query import Context
from txconsul.serf.server_members import ServerParts
from txconsul.system.scheduling.time_slices import FairQueue, TimeSlicer
from txconsul.system.scheduling.timers import cancel

if TYPE_CHECKING:
    from txconsul.agent.cache.streaming.connections import Connections
    from txconsul.api.rpc.subscribe_events import SubscribeEvent
    from txconsul.net.grpc.channel import StreamingCall

#: A call is replaced after this many seconds, or up to twice as many, if the router prefers another server by then.
#: Without summaries it is replaced anyway, so that the server resolves the token again.
RENEWAL_SECONDS = 300.0
#: Seconds that a request whose time is up still waits for a snapshot.
SNAPSHOT_SECONDS = 3.0
#: The most selections without waiting requests. The least recently used ones are removed.
IDLE_SELECTIONS_MAX = 16
#: The most selections. Requests that need another one are sent as blocking queries.
SELECTIONS_MAX = 256
#: While more received bytes are not decoded, the server must wait.
INBOX_BYTES_MAX = 1 << 16

#: The shortest wait of a query; zero would mean the default.
_NANOSECONDS_MIN = 1_000_000

Response = ReadResponse[list[CheckServiceNode]]

_log = Logger("txconsul.cache")


@dataclass(kw_only=True, eq=False)
class Shared:
    """
    What all subscriptions of an agent share.

    @ivar jobs: handles messages and due requests, of many subscriptions in one turn.
    @ivar query: sends a request to a server as a blocking query.
    @ivar on_growth: called with a subscription and the change of its size in bytes.
    @ivar on_idle: called when the last request of a subscription has got its response, or was cancelled.
    @ivar on_closed: called when a subscription takes no more requests.
    @ivar is_remote: the subscriptions are those of a server to other datacenters.
    """

    clock: IReactorTime
    rng: Random
    slices: TimeSlicer
    jobs: FairQueue
    query: Callable[[ServiceSpecificRequest, Context], Deferred[Response]]
    budget: Budget
    on_growth: Callable[[Subscription, int], object]
    on_idle: Callable[[Subscription], object]
    on_closed: Callable[[Subscription], object]
    is_remote: bool = False


def without_instances(request: ServiceSpecificRequest) -> ServiceSpecificRequest:
    """Return a request with a filter that selects nothing. Its response has only the index, headers and errors."""
    return replace(request, options=replace(request.options, filter='Node.Node == ""'))


class _Group:
    """
    The requests that select the same instances.

    @ivar seen_by: who has got the instances since they last changed without a higher index; see C{reader} of
        L{_Waiter}. The cache may have older ones when the group is new.
    """

    __slots__ = ("seen_by", "selection", "waiters")

    def __init__(self, selection: Selection) -> None:
        self.selection = selection
        self.seen_by = {"", SUBSCRIPTION_SOURCE}
        self.waiters: dict[_Waiter, None] = {}


class _Waiter:
    """
    One request.

    @ivar is_late: its time is up.
    @ivar query: the blocking query that it was sent as.
    @ivar index_query: a query beside the subscription; see L{Subscription._check_index}.
    @ivar reader: its source, if that keeps the response; empty for all other requests.
    """

    __slots__ = ("context", "group", "index_query", "is_late", "query", "reader", "request", "response", "timer")

    response: Deferred[Response]
    timer: IDelayedCall

    def __init__(self, group: _Group, request: ServiceSpecificRequest, context: Context) -> None:
        self.group = group
        self.request = request
        self.context = context
        self.reader = context.source if context.source in WATCHING_SOURCES else ""
        self.is_late = False
        self.query: Deferred[Response] | None = None
        self.index_query: Deferred[Response] | None = None


class Subscription:
    """
    The instances of one service that one token may read; a L{txconsul.net.grpc.channel.Listener}.

    @ivar key: the request for all instances, and the token.
    @ivar used_at: when a request last came or went.
    @ivar watched_at: when a watch last got its response; C{refreshed_at}: the same for the agent cache.
    @ivar waiting: the number of its requests.
    """

    #: As in Consul.
    message_bytes_max = 8 << 20

    def __init__(self, shared: Shared, key: tuple[ServiceSpecificRequest, str]) -> None:
        self.key = key
        self.used_at = shared.clock.seconds()
        self.watched_at = self.refreshed_at = -inf
        self.waiting = 0
        self._shared = shared
        self._instances = StreamedInstances()
        self._groups: dict[Hashable, _Group] = {}
        #: The highest index that clients may have got, unless the leader has confirmed a lower one.
        self._highest_index = 0
        #: Like that, but never lowered: other clients may still have an index from before a restore.
        self._peak_index = 0
        #: Whether ACLs filtered the last response to a blocking query. Events say that only in a summary.
        self._was_filtered = False

        self._connections: Connections | None = None
        self._server: ServerParts | None = None
        self._call: StreamingCall | None = None
        self._renew_at = 0.0
        #: The addresses of the servers that have failed since the last snapshot.
        self._failed: set[str] = set()
        #: The instances are complete, and the present call keeps them current.
        self._is_current = False
        self._is_closed = False

        self._inbox: deque[bytes] = deque()
        self._inbox_bytes = 0
        self._inbox_drained: Deferred[None] | None = None
        #: The requests to respond to, each with whether the server has just sent the instances.
        self._due: deque[tuple[_Waiter, bool]] = deque()
        self._is_working = False

    # ---- requests ----

    def read(self, request: ServiceSpecificRequest, context: Context, seconds: float) -> Deferred[Response]:
        """
        Respond when the index is above that of the request, or after some seconds.

        @raise BadExpression: the request's filter is not valid.
        """
        self.waiting += 1  # it must not be evicted to make room for the new group
        try:
            group = self._group(request)
        finally:
            self.waiting -= 1
        if group is None:
            return self._shared.query(request, context)
        seconds = limit_wait(seconds, request.options.min_query_index, self._instances.index, self._peak_index)
        waiter = _Waiter(group, request, context)
        waiter.response = Deferred(lambda _: self._on_cancel(waiter))
        waiter.timer = self._shared.clock.callLater(seconds, self._on_timeout, waiter)
        group.waiters[waiter] = None
        self.waiting += 1
        self.used_at = self._shared.clock.seconds()
        if self._is_current and self._is_due(waiter):
            if group.selection.view is None:
                self._due.append((waiter, False))
                self._start_work()
            else:
                self._respond(waiter, False)
        elif self._is_current and self._has_unknown_index(waiter):
            self._check_index(waiter)
        return waiter.response

    def keep_during(self, query: Deferred[Response]) -> None:
        """Count a query as a waiting request, since the instances are needed after its response."""

        def release(result: Response | Failure) -> Response | Failure:
            self._on_request_done()
            return result

        self.waiting += 1
        query.addBoth(release)

    def _group(self, request: ServiceSpecificRequest) -> _Group | None:
        key = selection_key(request)
        group = self._groups.pop(key, None)
        if group is None:
            idle_keys = [other_key for other_key, candidate in self._groups.items() if not candidate.waiters]
            for other_key in idle_keys[:-IDLE_SELECTIONS_MAX]:
                selection = self._groups.pop(other_key).selection
                selection.drop_view()
                self._on_growth(-selection.size)
            if len(self._groups) >= SELECTIONS_MAX:
                return None
            group = _Group(Selection(request, self._on_growth, self._shared.budget))
            self._on_growth(group.selection.size)
        self._groups[key] = group
        return group

    def _is_due(self, waiter: _Waiter) -> bool:
        min_index = waiter.request.options.min_query_index
        is_unseen = waiter.reader not in waiter.group.seen_by
        return waiter.is_late or is_unseen or max(self._instances.index, self._highest_index) > min_index

    def _has_unknown_index(self, waiter: _Waiter) -> bool:
        """Return whether to ask another datacenter about an index that this subscription never had."""
        is_ahead = waiter.request.options.min_query_index > self._peak_index
        return is_ahead and self._shared.is_remote and not self._is_consul and waiter.index_query is None

    def _check_index(self, waiter: _Waiter) -> None:
        """
        Send a waiting request also as a blocking query without instances.

        The request's index is ahead of the subscription's. If a restored snapshot has lowered the servers' index, only
        a server knows, and responds early. If the subscription is only behind, the next change still comes as an event.
        """

        def on_result(result: Response | Failure) -> None:
            waiter.index_query = None
            if waiter not in waiter.group.waiters:
                return
            if isinstance(result, Failure):
                self._fall_back(waiter)
            elif result.index < options.min_query_index:
                self._query(waiter, 0.0, options.allow_stale, None)

        if waiter in waiter.group.waiters:
            wait = max(int((waiter.timer.getTime() - self._shared.clock.seconds()) * SECOND), _NANOSECONDS_MIN)
            options = replace(waiter.request.options, max_query_time=wait)
            request = without_instances(replace(waiter.request, options=options))
            waiter.index_query = maybeDeferred(self._shared.query, request, waiter.context)
            waiter.index_query.addBoth(on_result)

    def _on_timeout(self, waiter: _Waiter) -> None:
        if waiter.is_late:
            self._fall_back(waiter)
            return
        waiter.is_late = True
        waiter.timer = self._shared.clock.callLater(SNAPSHOT_SECONDS, self._on_timeout, waiter)
        if self._is_current:
            self._due.append((waiter, False))
            self._start_work()

    def _on_cancel(self, waiter: _Waiter) -> None:
        self._remove(waiter)
        if waiter.query is not None:
            waiter.query.cancel()
        is_watched = self.waiting or self._shared.clock.seconds() < self.watched_at + RETURN_SECONDS
        if waiter.reader == CACHE_SOURCE and not is_watched:  # the entry that needed it was removed
            self.close()

    def _remove(self, waiter: _Waiter) -> None:
        if waiter in waiter.group.waiters:
            del waiter.group.waiters[waiter]
            cancel(waiter.timer)
            if waiter.index_query is not None:
                waiter.index_query.cancel()
            self._on_request_done()

    def _on_request_done(self) -> None:
        self.waiting -= 1
        self.used_at = self._shared.clock.seconds()
        if not self.waiting:
            self._shared.on_idle(self)

    def _respond(self, waiter: _Waiter, is_fresh: bool) -> None:
        """
        Respond with the instances of the selection, unless the token may be outdated or the index would go back.

        @param is_fresh: the server has just sent a change, so it has checked the token.
        """
        index, options = self._instances.index, waiter.request.options
        waiter.group.seen_by.add(waiter.reader)
        if options.min_query_index >= WATCH_INDEX_MIN:
            if waiter.reader == CACHE_SOURCE:
                self.refreshed_at = self._shared.clock.seconds()
            else:
                self.watched_at = self._shared.clock.seconds()
        response = self._response(waiter) if is_fresh or self._follows_permissions else None
        if index < self._highest_index:  # only the leader knows whether the server is behind, or the state was restored
            self._query(waiter, 0.0, False, response)
        elif response is None or index < options.min_query_index:
            self._query(waiter, 0.0, options.allow_stale, response)
        else:
            self._remove(waiter)
            waiter.response.callback(response)

    def _response(self, waiter: _Waiter) -> Response:
        view, summary = waiter.group.selection.view, self._instances.summary
        assert view is not None
        instances = cast("list[CheckServiceNode]", view.value)
        hidden = self._was_filtered if summary is None else summary.is_filtered
        return ReadResponse(self._instances.index, instances, view=view, hidden=hidden, streamed=True)

    @property
    def _follows_permissions(self) -> bool:
        """Whether the server reacts to a change of the token."""
        assert self._server is not None
        summary = self._instances.summary
        if not self._server.has_acls:
            return True
        return summary is None or summary.follows_permissions

    @property
    def _is_consul(self) -> bool:
        return self._server is not None and self._server.is_consul

    # ---- blocking queries instead ----

    def _fall_back(self, waiter: _Waiter) -> None:
        seconds = 0.0 if waiter.is_late else waiter.timer.getTime() - self._shared.clock.seconds()
        self._query(waiter, seconds, waiter.request.options.allow_stale, None)

    def _query(self, waiter: _Waiter, seconds: float, allow_stale: bool, streamed: Response | None) -> None:
        """
        Send a request to a server.

        @param streamed: the response instead of the server's, if that shows that the subscription is not behind.
        """

        def on_response(response: Response) -> Response:
            self._was_filtered = response.hidden
            if self._instances.index < highest_before:  # the leader's old state may be newer than the last event
                self._peak_index = max(self._peak_index, response.index)
            if not allow_stale and response.index < self._highest_index == highest_before:
                self._highest_index = max(response.index, self._instances.index)
            return response if streamed is None or response.index > streamed.index else streamed

        def pass_on(result: Response | Failure) -> None:
            if not waiter.response.called:
                waiter.response.callback(result)

        self._remove(waiter)
        highest_before = self._highest_index
        wait = max(int(seconds * SECOND), _NANOSECONDS_MIN) if waiter.request.options.min_query_index else 0
        options = replace(waiter.request.options, allow_stale=allow_stale, max_query_time=wait)
        waiter.query = maybeDeferred(self._shared.query, replace(waiter.request, options=options), waiter.context)
        waiter.query.addCallback(on_response).addBoth(pass_on)

    def close(self) -> None:
        """End the subscription. Its requests go on as blocking queries."""
        if self._is_closed:
            return
        self._end_call()
        self._is_closed = True
        self._shared.on_closed(self)
        waiters = [waiter for group in self._groups.values() for waiter in group.waiters]
        rows = [*self._instances.rows.values()]
        self._groups, self._instances = {}, StreamedInstances()  # they refer to this object

        def finish() -> Steps[None]:
            for waiter in waiters:
                if waiter in waiter.group.waiters:
                    self._fall_back(waiter)
                    yield
            while rows:  # freeing thousands of records takes long
                del rows[-STEP_ROWS:]
                yield

        self._shared.slices.result(finish())

    # ---- the call ----

    def connect(self, connections: Connections) -> None:
        """Open the subscription's stream to a server if there is none, or if it is time to replace the stream."""
        self._connections = connections
        if self._call is not None and self._shared.clock.seconds() < self._renew_at:
            return
        server = connections.choose_server(self.key[0].datacenter, self._failed)
        self._renew_at = self._shared.clock.seconds() + RENEWAL_SECONDS * (1 + self._shared.rng.random())
        if self._call is not None and (server is None or (server == self._server and self._instances.summary)):
            return
        self._end_call()
        if server is None:
            self.close()
            return
        (request, token), summary = self.key, self._instances.summary
        self._server = server
        if not token and server.has_acls and self._is_consul:
            token = ANONYMOUS_SECRET  # by this name, Consul finds the subscription when that token changes
        try:
            self._call = connections.subscribe(server, request, token, summary.digest if summary else 0, self)
        except ValueError:  # protobuf needs UTF-8
            self.close()

    def _end_call(self) -> None:
        call, self._call = self._call, None
        if call is not None:
            call.cancel()
        self._is_current = False
        self._inbox.clear()
        self._inbox_bytes, self._inbox_drained = 0, None

    def received(self, message: bytes) -> Deferred[None] | None:
        """See L{txconsul.net.grpc.framing.MessageReceiver}."""
        self._inbox.append(message)
        self._inbox_bytes += len(message)
        self._start_work()
        if self._inbox_bytes > INBOX_BYTES_MAX:
            self._inbox_drained = Deferred()
        return self._inbox_drained

    def ended(self, error: BaseException) -> None:
        """Continue at another server, or after a reset at any. Without requests, the next one does that."""
        assert self._connections is not None
        assert self._server is not None
        was_current = self._is_current
        self._end_call()
        if not (was_current and self._connections.is_reset(error)):
            self._failed.add(self._server.address)
            if not self._connections.note_failure(self._server, error):
                _log.debug(
                    "A subscription to {name} has ended: {why}", name=self.key[0].service_name, why=error_text(error)
                )
                self.close()
                return
        self._shared.slices.queue(self._reconnect(self._connections))  # thousands may end with one connection

    def _reconnect(self, connections: Connections) -> Steps[None]:
        yield
        if not self.waiting:
            self._failed.clear()
        elif not self._is_closed:
            self.connect(connections)

    # ---- events ----

    def _start_work(self) -> None:
        if not self._is_working:
            self._is_working = True
            self._shared.jobs.run_steps(self._work())

    def _work(self) -> Steps[None]:
        """Handle messages and due requests until none is left. No other method changes instances and selections."""
        try:
            while not self._is_closed and (self._inbox or self._due):
                yield from self._handle_messages()
                for _ in range(len(self._due)):
                    yield from self._handle_request(*self._due.popleft())
                    yield
        except Exception as error:
            if isinstance(error, TxconsulError):
                _log.warn(
                    "A subscription to {name} has failed: {why}", name=self.key[0].service_name, why=error_text(error)
                )
            else:
                _log.failure("A subscription to {name} has failed", name=self.key[0].service_name)
            self.close()
        self._is_working = False

    def _handle_messages(self) -> Steps[None]:
        assert self._connections is not None
        call, instances = self._call, self._instances
        if instances.source is not call:
            instances.restart(call)
        for _ in range(len(self._inbox)):
            if call is not self._call:
                return
            message = self._inbox.popleft()
            self._inbox_bytes -= len(message)
            event = self._connections.decode_event(message)
            yield from instances.add(event)
            awaits_summary = self._is_current and instances.summary is not None and event.summary is None
            if call is self._call and not (instances.in_snapshot or awaits_summary):
                yield from self._commit(event)
        if not self._inbox and self._inbox_drained is not None:
            drained, self._inbox_drained = self._inbox_drained, None
            drained.callback(None)

    def _commit(self, last: SubscribeEvent) -> Steps[None]:
        """Make a snapshot or a change visible, and find the requests that have waited for it."""
        call, instances, was_current = self._call, self._instances, self._is_current
        old_index, summary, old_size = instances.index, instances.summary, instances.size
        self._is_current = False
        changed = yield from instances.commit(last)
        self._on_growth(instances.size - old_size)
        self._highest_index = max(self._highest_index, instances.index)
        self._peak_index = max(self._peak_index, instances.index)
        is_amended = changed or (summary and (not last.summary or last.summary.is_filtered != summary.is_filtered))
        for group in self._groups.values():
            if changed:
                group.selection.note_changes(changed)
            if instances.index < old_index or (instances.index == old_index and is_amended):
                group.seen_by.clear()
            elif not was_current:  # a query may have given the cache a later state, which a restore has undone
                group.seen_by.discard(CACHE_SOURCE)
        if call is not self._call:
            return
        self._is_current = True
        self._failed.clear()
        for group in self._groups.values():
            self._due.extend([(waiter, was_current) for waiter in group.waiters if self._is_due(waiter)])
        if self._shared.is_remote:
            waiters = (waiter for group in self._groups.values() for waiter in group.waiters)
            for waiter in [one for one in waiters if not self._is_due(one) and self._has_unknown_index(one)]:
                self._check_index(waiter)
                yield

    def _handle_request(self, waiter: _Waiter, is_fresh: bool) -> Steps[None]:
        selection = waiter.group.selection
        if waiter in waiter.group.waiters and selection.view is None:
            try:
                yield from selection.apply_changes(self._instances.rows, self._instances.size)
            except TxconsulError as error:
                self._remove(waiter)
                if not waiter.response.called:
                    waiter.response.errback(error)
        if waiter in waiter.group.waiters and self._is_current:
            self._respond(waiter, is_fresh)

    def _on_growth(self, size: int) -> None:
        if not self._is_closed:
            self._shared.on_growth(self, size)
