"""
The single entry point: every request, from HTTP, DNS, RPC or the agent itself, is a call of the door.

The door decides where the request runs, checks its token, reads or writes, and adds the response's metadata.
Consistency modes, blocking queries, retries while there is no leader, and the encoding of commands are in this package
and nowhere else. A response that is available is returned directly; only a request that must wait gets a Deferred.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.door.blocking_query import BlockingQuery, Unfinished
from txconsul.door.cached_reads import Views
from txconsul.door.door_context import DoorContext, NextHop
from txconsul.door.forwarding import Forwarding, not_relayed
from txconsul.door.method_registry import AnyMethod, Read, Rule, ServerMethod, Write, as_server
from txconsul.door.overload.bounds import refuses_long_read
from txconsul.door.read_responses import ReadResult, T
from txconsul.door.request_metrics import RequestMetrics, with_timer
from txconsul.door.request_routing import place
from txconsul.door.retries import Retry, read_with_max_stale
from txconsul.door.token_watches import ACL_KEYS, TokenWatches
from txconsul.errors import (
    NoLeader,
    NotCaughtUp,
    NotReadyForConsistentReads,
    NotYetWritten,
    RetryElsewhere,
    UnknownMethod,
)
from txconsul.interfaces import ICaller
from txconsul.metrics.instruments import Sample
from txconsul.records.base import Record
from txconsul.records.query import Context, FromAgent, QueryOptions, ReadRequest, Relayed
from txconsul.scheduling.time_slices import TimeSlicer
from txconsul.state.db.watches import Key, Watches

if TYPE_CHECKING:
    from txconsul.door.server_context import ReadIndexWaiter, Term

# Enum members that each request needs: looking them up in their class is slow.
_READ, _PRIMARY, _HERE = Rule.READ, Rule.PRIMARY, NextHop.HERE

#: The state or token that a request needs is not there yet, so it waits. Users do not see these errors.
_NOT_YET = (NotCaughtUp, NotYetWritten, TokenUnresolved)
#: Longer pauses are those of blocking queries, which are retried for as long as they may wait.
LONG_PAUSE_SECONDS = 1.0


@implementer(ICaller)
class Door:
    """
    Runs or forwards all calls of methods in one agent, server or client.

    @param methods: every method by its name.
    @ivar counts: the metrics of the door.
    @ivar views: in a server, the cached values of reads.
    @ivar token_watches: calls back when the permissions of a token change.
    @ivar asked: the number of calls of each method.
    @ivar on_long_pause: called when a failed request begins to wait more than L{LONG_PAUSE_SECONDS} for its retry.
        L{leader_changed} ends that wait.
    """

    def __init__(self, context: DoorContext, methods: dict[str, AnyMethod]) -> None:
        """
        Set up forwarding and metrics. In a server, also set up the parts that read and write the replicated state.
        """
        self.context = context
        self._methods = methods = dict(methods)
        self._waiting: list[Deferred[None]] = []
        self.on_long_pause: Callable[[], object] = lambda: None
        self.counts = RequestMetrics(context.metrics, methods)
        self.asked = self.counts.asked
        self._queries = self.counts.queries
        self._timers = self.counts.timers
        self._seconds = context.clock.seconds
        #: The long work of forwarded calls does not wait behind that of this agent's own clients.
        self._forwarded_slices = TimeSlicer(context.clock)
        self._forwarding = Forwarding(context, self._hold)
        self._follower_reads: FollowerReads | None = None
        self._watches = Watches()
        if (server := as_server(context)) is not None:
            from txconsul.door.follower_reads import FollowerReads
            from txconsul.door.writes import Writes

            #: For reads and writes of the state. A client agent forwards them all, and does not load their code.
            self._server = server
            self._watches = server.store.watches
            self.views = Views(server.store, server.slices, server.budget)
            server.read_state, server.call_in_term = self._read_state, self.call
            self._writes = Writes(server, self._timers, self._forwarded_slices, self._route, self._hold)
            if (indexes := server.read_indexes) is not None:
                self._follower_reads = FollowerReads(server, indexes, self._evaluate, self._route, self._forwarding)
        self.token_watches = TokenWatches(context, self._watches)
        for name, timer in self._timers.items():
            method = methods[name]
            if isinstance(method, Read):
                methods[name] = with_timer(method, timer, self._seconds)

    def call(self, method: str, request: object, context: Context, term: Term | None = None) -> Any:
        """
        Run a method by its name, here or on the server that must run it; see L{ICaller}.

        @param term: set only if a background duty of the leader writes. The write then fails if that leadership has
            ended.
        @return: a L{ReadResponse} for a read, and the method's value for other calls; or a Deferred of either.
        """
        declared = self._methods.get(method)
        if declared is None:
            raise UnknownMethod(method)
        self.asked[method] += 1
        return self._route(declared, request, context, None if term is None else Retry(0.0, 0.0, term=term))

    def watch(
        self, calls: Iterable[tuple[str, Any]], callback: Callable[[], object], token: str = ""
    ) -> Callable[[], None] | None:
        """
        Call C{callback} once, as soon as the response to any of the given reads may have changed.

        @param calls: the reads, each as a method's name and its request record.
        @param callback: called in the turn of the change. It must not raise.
        @param token: the token of the reads. It is not used, since any change of the ACLs in the state triggers the
            callback. For tokens that only other servers have, use L{watch_token} too.
        @return: a function that cancels the watch, or None if one of the reads cannot be watched on this agent.
        """
        keys: list[Key] = []
        server = as_server(self.context)
        for method, request in calls:
            declared = self._methods[method]
            call_keys: Iterable[Key] | None = None
            if isinstance(declared, Read) and server is not None:
                call_keys = declared.watch_keys(server.store, request)
            elif isinstance(declared, ServerMethod) and declared.watch is not None:
                call_keys = declared.watch(self.context, request)
            if call_keys is None:
                return None
            keys.extend(call_keys)
        if self.context.token_resolver is not None:
            keys.extend(ACL_KEYS)
        watches = self._watches
        wait = watches.wait(keys, callback)
        return lambda: watches.cancel(wait)

    def watch_token(self, token: str, callback: Callable[[], object]) -> Callable[[], None]:
        """
        Call back after each change of a token's permissions; see L{txconsul.door.token_watches.TokenWatches.watch}.

        @return: call this to cancel.
        """
        self.token_watches.watch(token, callback)
        return partial(self.token_watches.unwatch, token, callback)

    def leader_changed(self) -> None:
        """
        Retry the requests that wait for a leader. Call this also when the server has caught up, after the
        server's C{status} has changed.
        """
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            if not waiter.called:  # the response to one request may cancel another
                waiter.callback(None)

    def close(self) -> None:
        """Prepare for the agent's shutdown: make all blocking queries return at once, and let no new request wait."""
        self.context.closing = True
        self.context.load.stop()
        self.leader_changed()
        self._watches.wake_all()
        self.token_watches.close()
        server = as_server(self.context)
        if server is not None and server.kv_events is not None:
            server.kv_events.wake_all()

    # ---- routing ----

    def _route(self, method: AnyMethod, request: Any, context: Context, retry: Retry | None) -> object:
        """
        Run a request here, or forward it to the server that must run it.

        First the method may redirect the request, and a request that belongs to the primary datacenter is addressed to
        it. Then L{place} decides. A follower may serve a read for the leader itself, through C{FollowerReads}.

        @param retry: the deadline and state of earlier attempts; None for the first attempt.
        """
        if retry is not None and retry.term is not None:
            retry.term.check()
        if method.redirect is not None and self.context.status.is_server:
            redirected = method.redirect(request, self._server)
            if redirected is not request:  # it must not be forwarded as it came
                request, context = redirected, not_relayed(context, context.token)
        rule = method.rule
        stale = rule is _READ and request.options.allow_stale
        if stale and request.options.max_stale_duration and type(context) is not Relayed:
            return read_with_max_stale(self._route, self.context.clock, method, request, context, retry)
        if rule is _PRIMARY and method.rule_of is not None and self.context.status.is_server:
            rule = method.rule_of(request, self._server)
        # A redirect must see the datacenter that a client agent's request names.
        if rule is _PRIMARY and (method.redirect is None or self.context.status.is_server):
            if self.context.status.is_server:
                self._server.check_shared_write()
            primary = self.context.primary
            if primary and request.datacenter != primary and type(context) is Relayed:
                context = not_relayed(context, context.token)  # its body names this datacenter
            request = replace(request, datacenter=primary)
        where = place(rule, request.datacenter, stale, self.context.status)
        if where is _HERE:
            try:
                if isinstance(method, Read):
                    return self._read(method, request, context, retry)
                if isinstance(method, Write):
                    return self._writes.write(method, request, context, retry)
                if rule is _READ:
                    return self._read(method, request, context, retry)
                if method.needs_lease and not self._server.consensus.has_lease():
                    return self._read(method, replace(request, options=QueryOptions()), context, retry)
                return self._run_timed(method, request, self.context.authorize(context, method.checks_token))
            except _NOT_YET:
                return self._retry_when_ready(Failure(), method, request, context, retry)
        if self._follower_reads is not None and where is NextHop.LEADER and method.reads_state:
            return self._follower_reads.read(method, request, context, retry)
        return self._forwarding.forward(method, request, context, retry, where)

    def _retry_when_ready(
        self, failure: Failure, method: AnyMethod, request: Record, context: Context, retry: Retry | None
    ) -> object:
        """
        Route a request again when its token is resolved, or the state has caught up.

        @param failure: one of L{_NOT_YET}.
        """
        if isinstance(failure.value, TokenUnresolved):
            return failure.value.known.addCallback(lambda _: self._route(method, request, context, retry))
        return self._hold(method, request, context, retry, failure)

    def _hold(
        self, method: AnyMethod, request: Record, context: Context, retry: Retry | None, failure: Failure | None = None
    ) -> object:
        """
        Keep a request waiting until the leader changes, and then route it again. It fails at the deadline of C{retry}.

        A request from another agent fails at once if this server is unable to serve it soon, so that the agent can try
        another server.

        @param failure: why the previous attempt failed, if there was one. The request is then also retried after a
            pause.
        """
        server, clock = self.context, self.context.clock
        now = clock.seconds()
        if retry is None:
            retry = Retry(now + server.hold_timeout, server.hold_timeout)
        if server.closing:
            raise NoLeader()
        obstacle = self._obstacle()
        if isinstance(context, FromAgent) and (obstacle or server.status.is_replica or self._is_starting()):
            raise self._no_leader_error()  # another server may be able to respond
        if now >= retry.until:
            if failure is not None and not (obstacle and failure.check(NoLeader)):
                failure.raiseException()
            raise self._no_leader_error()
        wakeup: Deferred[None] = Deferred(lambda d: self._waiting.remove(d) if d in self._waiting else None)
        self._waiting.append(wakeup)
        pause = retry.until - now
        if failure is None:
            timer = clock.callLater(pause, wakeup.cancel)
        else:
            pause = min(pause, retry.pause(server.rng))
            timer = clock.callLater(pause, self._end_retry_pause, wakeup)
            if pause > LONG_PAUSE_SECONDS:
                self.on_long_pause()

        def on_wake(_: object) -> object:
            if timer.active():
                timer.cancel()
            return self._route(method, request, context, retry)

        def on_cancel(reason: Failure) -> object:
            """
            Fail the held request: with the cancellation if the client has cancelled, or with L{NoLeader} at the
            deadline.
            """
            if timer.active():
                timer.cancel()
                return reason  # the client cancelled the request
            raise self._no_leader_error()

        return wakeup.addCallbacks(on_wake, on_cancel)

    def _is_starting(self) -> bool:
        """Whether this server still loads its state, which can take longer than a request is held."""
        server = as_server(self.context)
        return server is not None and not server.consensus.is_running

    def _obstacle(self) -> str:
        """
        Return why this server can neither lead nor apply log entries. The text is empty if it can, and in a client
        agent.
        """
        server = as_server(self.context)
        return "" if server is None else server.consensus.obstacle

    def _no_leader_error(self) -> NoLeader:
        obstacle = self._obstacle()
        return NoLeader(f"{NoLeader.text}: {obstacle}" if obstacle else None)

    def _end_retry_pause(self, wakeup: Deferred[None]) -> None:
        self._waiting.remove(wakeup)
        wakeup.callback(None)

    # ---- reading ----

    def _read(self, method: Read | ServerMethod, request: ReadRequest, context: Context, retry: Retry | None) -> object:
        """
        Run a read as soon as this server's state is as fresh as the request's consistency mode demands.

        For a consistent read, and for a default read when the state may not be the newest, the server first verifies
        with a majority that it still leads. If it does not, the request is held and routed again.
        """
        if not self.context.status.caught_up:  # only this server can handle it, but not yet
            raise NotCaughtUp()
        options = request.options
        consensus = self._server.consensus
        if options.require_consistent or not (options.allow_stale or consensus.has_newest_state()):
            started = self._seconds()
            waiting = consensus.verify()
            if waiting is None:
                self.counts.consistent_reads.add((self._seconds() - started) * 1000)
            else:
                waiting.addCallback(self._record_duration, self.counts.consistent_reads, started)
                waiting.addTimeout(self._server.hold_timeout, self._server.clock, _on_verify_timeout)
                arguments = (method, request, context, retry)
                return waiting.addCallbacks(self._read_after_verify, self._on_verify_failed, arguments, {}, arguments)
        return self._evaluate(method, request, context)

    def _read_after_verify(
        self, _: object, method: Read | ServerMethod, request: ReadRequest, context: Context, retry: Retry | None
    ) -> object:
        """Run a read now that the leadership is verified. Retry it later if its token or the state is not ready."""
        try:
            return self._evaluate(method, request, context)
        except _NOT_YET:
            return self._retry_when_ready(Failure(), method, request, context, retry)

    def _on_verify_failed(
        self, failure: Failure, method: AnyMethod, request: Record, context: Context, retry: Retry | None
    ) -> object:
        """Leadership could not be verified: hold the read, since another server may be the leader."""
        failure.trap(NoLeader)
        return self._hold(method, request, context, retry, failure)

    def _evaluate(
        self, method: Read | ServerMethod, request: Any, context: Context, indexes: ReadIndexWaiter | None = None
    ) -> object:
        """
        Authorize and run a read, and return its response or a Deferred of it.

        If the result's index is not above the request's C{min_query_index}, the request becomes a blocking query and
        waits for a change. A long read runs in time slices; an overloaded server may refuse it with L{RetryElsewhere}.

        @param indexes: set if a follower serves a read that must not be stale. It waits for the leader's read index.
        """
        server = self._server
        authorizer = server.authorize(context, method.checks_token)
        if not isinstance(method, Read):
            if method.waits_for is None or not request.options.min_query_index:
                return self._run_timed(method, request, authorizer)
            method = method.as_read(server)
        work = self._forwarded_slices.result if type(context) is Relayed else None
        outcome: Any = self.views.read(method, request, authorizer, work)
        if type(outcome) is Deferred:
            outcome.addCallback(self._count_query, method, request)
            if request.options.min_query_index > 0 and not server.closing:
                return self._block(method, request, context, outcome, indexes)
            slices = server.slices if work is None else self._forwarded_slices
            if refuses_long_read(server, method, request, context, authorizer, slices):
                outcome.addErrback(lambda _: None).cancel()
                raise RetryElsewhere()
            return outcome.addCallback(lambda result: server.read_response(*result))
        index, value, view, hidden = outcome
        if method.counted_as:
            self._queries[method.counted_as].count(request, value)
        if 0 < request.options.min_query_index >= index and not server.closing:
            return self._block(method, request, context, outcome, indexes)
        return server.read_response(index, value, view, hidden)

    def _block(
        self,
        method: Read,
        request: ReadRequest,
        context: Context,
        present: ReadResult | Deferred[ReadResult],
        indexes: ReadIndexWaiter | None,
    ) -> object:
        """
        Start a blocking query, and return the Deferred of its response. A consistent query is routed again if this
        server loses its leadership meanwhile.

        @param present: the current result of the read, or a Deferred of it.
        """
        query = BlockingQuery(self._server, self.views, self.token_watches, method, request, context, present, indexes)
        if indexes is None and request.options.require_consistent:
            return query.done.addCallback(self._route_unfinished, self._methods[method.name], context)
        return query.done

    def _route_unfinished(self, response: object, method: AnyMethod, context: Context) -> object:
        return self._route(method, response.request, context, None) if type(response) is Unfinished else response

    def _read_state(self, method: str, request: Any, authorizer: Authorizer) -> ReadResult | Deferred[ReadResult]:
        declared = self._methods[method]
        assert isinstance(declared, Read)
        return self.views.read(declared, request, authorizer)

    def _count_query(self, result: ReadResult, method: Read, request: Any) -> ReadResult:
        if method.counted_as:
            self._queries[method.counted_as].count(request, result[1])
        return result

    def _run_timed(self, method: ServerMethod, request: Record, authorizer: Authorizer) -> object:
        """Call the function of a L{ServerMethod}, and record its duration if the method has a timer metric."""
        timer = self._timers.get(method.name)
        if timer is None:
            return method.function(self.context, request, authorizer)
        started = self._seconds()
        response = method.function(self.context, request, authorizer)
        if type(response) is Deferred:
            return response.addCallback(self._record_duration, timer, started)
        return self._record_duration(response, timer, started)

    def _record_duration(self, result: T, timer: Sample, started: float) -> T:
        timer.add((self._seconds() - started) * 1000)
        return result


def _on_verify_timeout(result: object, seconds: float) -> None:
    """Fail a consistent read because leadership was not verified in time."""
    raise NotReadyForConsistentReads()
