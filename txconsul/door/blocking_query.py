"""
Blocking queries: long polls that wait until what was read has changed, or until the time is up.

Each result has an I{index}, the position in the Raft log at which its data last changed. The client sends the index
that it has seen as C{min_query_index}, and waits for a higher one.

Source: Consul's page on blocking queries: 5 minutes by default, 10 at most, and up to a sixteenth of the wait more, so
that clients that came together do not return together.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.python.failure import Failure

from txconsul.basics.caching.entry import limit_wait
from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.cached_reads import Views
from txconsul.door.method_registry import Read
from txconsul.door.read_responses import ReadResponse
from txconsul.door.token_watches import TokenWatches
from txconsul.language.duration import SECOND
from txconsul.records.query import ITSELF, FromAgent, ReadRequest
from txconsul.state.db.watches import Wait

if TYPE_CHECKING:
    from txconsul.door.door_context import DoorContext
    from txconsul.door.read_responses import ReadResult
    from txconsul.door.server_context import ServerContext
    from txconsul.door.server_parts import ReadIndexWaiter
    from txconsul.records.query import Context


#: The random part of a wait, at most, as a fraction of it.
JITTER_SHARE = 1 / 16
#: Seconds between two attempts of a follower to read a restored state.
RESTORE_SECONDS = 0.25
#: For so many seconds after a restore, queries are expected with an index from before it.
AFTER_RESTORE_SECONDS = 300.0
#: How long a request without an index waits for a cache to get its first value. The times of blocking queries do not
#: apply to it: it would fail if they are short.
FIRST_VALUE_SECONDS = 300.0


def bounded_seconds(requested: int, default: float, longest: float) -> float:
    """
    Return the seconds that a blocking query may wait: the requested time or the default, but at most C{longest}.

    @param requested: the request's C{wait} in ns; zero or less asks for the default.
    """
    return min(requested / SECOND if requested > 0 else default, longest)


def wait_seconds(requested: int, default: float, longest: float, rng: Random) -> float:
    """How long a blocking query waits, in seconds: L{bounded_seconds} plus random jitter."""
    wait = bounded_seconds(requested, default, longest)
    return wait + rng.random() * wait * JITTER_SHARE


class Unfinished(NamedTuple):
    """
    The result of a blocking query that a follower or a former leader cannot continue. The door routes it again.

    @ivar request: the query's request, with the wait time that is left.
    """

    request: ReadRequest


class BlockingQuery:
    """
    One read that waits for a change of its result.

    The query watches the I{watch keys} that name the data of its result, and reads again after each write to that data.
    It responds if the result's index is above C{min_query_index}, and otherwise continues to wait. It responds with the
    current result when the time is up, the server stops, a snapshot has replaced the whole state, or the token's
    permissions have changed.

    A follower can serve a query that must not be stale. Before each read, it then waits until it has applied the
    leader's current commit index, the I{read index}. If it cannot, it gives the query up, and the I{door}, the agent's
    dispatcher, routes it to the leader.

    @ivar done: fires with a L{ReadResponse}, or with L{Unfinished} if the query is given up. Cancelling it frees
        everything.
    @ivar _views: runs the read, or takes it from the cache. A result is a tuple that begins with index and value. A
        long read runs in steps over several reactor turns, and returns a Deferred of that tuple.
    @ivar _min_index: the index that a result must exceed to be new.
    @ivar _absent: whether a read has found that the requested object does not exist.
    @ivar _tables: the state's tables at the query's start. If the store has others, a snapshot has replaced the state.
    @ivar _watch: the registered watch, which fires only once; None while there is none.
    @ivar _reading: the Deferred of a long read that is running, or None.
    @ivar _read_indexes: waits for the read index at a follower; None at the leader, and for a stale query.
    @ivar _timer: the timeout; None once the query has ended.
    """

    __slots__ = (
        "_absent",
        "_context",
        "_method",
        "_min_index",
        "_read_indexes",
        "_reading",
        "_request",
        "_server",
        "_tables",
        "_timer",
        "_token_watches",
        "_views",
        "_watch",
        "done",
    )

    def __init__(
        self,
        server: ServerContext,
        views: Views,
        token_watches: TokenWatches,
        method: Read,
        request: ReadRequest,
        context: Context,
        present: ReadResult | Deferred[ReadResult],
        read_indexes: ReadIndexWaiter | None = None,
    ) -> None:
        """
        Start the query's timeout, and watch for changes of its result and of its token's permissions.

        @param server: the server's state, clock and settings. Its C{blocking} counts the queries that wait.
        @param token_watches: calls back when the permissions of a token change.
        @param method: the declaration of the read, with its function and its watch keys.
        @param context: the caller's token, and where the request comes from.
        @param present: the current result, whose index is not new; or a Deferred of a result that is still being read.
        @param read_indexes: set if a follower serves a query that must not be stale. It waits for the leader's read
            index.
        """
        options = request.options
        self._server = server
        self._views = views
        self._token_watches = token_watches
        self._method = method
        self._request = request
        self._context = context
        self._min_index: int = options.min_query_index
        self._absent = False
        self._tables = server.store.tables
        self._watch: Wait | None = None
        self._reading: Deferred[ReadResult] | None = None
        self._read_indexes = read_indexes
        self.done: Deferred[ReadResponse[object] | Unfinished] = Deferred(self._on_cancel)
        wait = wait_seconds(options.max_query_time, server.default_query_time, server.max_query_time, server.rng)
        # Thousands of queries may time out together. So the timer passes _on_expiry(self) to the queue server.timeouts,
        # which spreads such calls over several turns. None is the group within that queue, the same for all queries.
        self._timer: IDelayedCall | None = server.clock.callLater(
            wait, server.timeouts.run, None, BlockingQuery._on_expiry, self
        )
        server.blocking += 1
        # A change of the token's permissions ends the wait as a timeout does. The server's own requests (ITSELF) have
        # no token.
        if context is not ITSELF and method.checks_token:
            token_watches.watch(context.token, self._on_timeout)
        if read_indexes is not None:
            # Give up if this follower's state is no longer kept current.
            read_indexes.watch(self._give_up)
        if isinstance(present, tuple):
            # The method's optional absent function says whether the result's value means "not found".
            self._absent = method.absent is not None and method.absent(present[1])
            self._shorten_wait_after_restore(present[0])
            self._start_watch()
        else:
            self._await_read(present, force=False)

    def _shorten_wait_after_restore(self, index: int) -> None:
        """
        Shorten the wait to a second if the client's index may be that of a write which a recent restore has undone.

        Restoring a snapshot can lower the index of a result. The client would then wait for an index that may not come
        for long, although its data has changed.

        @param index: the index of the current result.
        """
        server, timer = self._server, self._timer
        if index < self._min_index and timer is not None and timer.active():
            now = server.clock.seconds()
            # The log index of a recent restore, or 0 if there was none. The writes up to kept_index have survived it.
            restored = server.consensus.replaced_index(now - AFTER_RESTORE_SECONDS)
            rest = timer.getTime() - now
            # limit_wait returns at most a second if the client's index is above kept_index, and not above restored.
            if (seconds := limit_wait(rest, self._min_index, max(index, server.store.kept_index), restored)) < rest:
                timer.reset(seconds)

    def _start_watch(self) -> None:
        """Have L{_on_change} called after the next write to the data that the read depends on."""
        store = self._server.store
        self._watch = store.watches.wait(self._method.watch_keys(store, self._request), self._on_change)

    def _on_change(self) -> None:
        """
        Read again, because a write has touched one of the query's watch keys.

        At the leader, a consistent query first verifies that this server still leads. All watches also fire when the
        server stops, or a snapshot replaces its state. The query then responds without waiting any longer.
        """
        self._watch = None
        if self._server.closing or self._server.store.tables is not self._tables:
            self._finish()
            return
        if self._reading is not None:
            return  # _on_result repeats the running read, unless its result is new already
        if self._read_indexes is None and self._request.options.require_consistent:
            # The result is None if the leadership is confirmed at once, and otherwise a Deferred.
            waiting = self._server.consensus.verify()
            if waiting is not None:
                waiting.addCallbacks(lambda _: self._read(force=False), self._on_leadership_lost)
                return
        self._read_when_current(force=False)

    def _on_leadership_lost(self, reason: Failure) -> None:
        """
        End a consistent query, because this server no longer leads.

        If another agent has forwarded the query, it fails: that agent repeats it, and may know the new leader sooner.
        The query of a local client is given up, so that the door routes it again.
        """
        if isinstance(self._context, FromAgent):
            self._fail(reason)
        else:
            self._give_up()

    def _read_when_current(self, force: bool) -> None:
        """
        Repeat the read. A follower whose read must not be stale first waits until it has applied the leader's current
        commit index (the read index). A server that is stopping skips that wait, and reads the state that it has.

        @param force: respond even if the result is not new.
        """
        if self._read_indexes is None or self._server.closing:
            self._read(force)
        elif (waiting := self._read_indexes.wait(self._request.options.require_consistent)) is None:
            # This follower cannot get a read index.
            self._give_up(force)
        else:
            waiting.addCallback(self._on_read_index, force)

    def _on_read_index(self, is_current: bool, force: bool) -> None:
        """
        Continue after a follower's wait for the read index: read if the follower has caught up, or else leave the query
        to the leader.

        The exception is a follower that has just restored a snapshot. The leader keeps the old state until the restore
        is committed, so its response would hide the restore from the client. The query therefore stays here, and its
        timeout is replaced by a short one, which tries the read again.

        @param is_current: whether the follower has applied the log up to the read index.
        @param force: respond even if the result is not new.
        """
        is_replaced = self._server.store.tables is not self._tables
        if is_current:
            self._read(force)
        elif is_replaced and self._timer is not None:  # after a restore, unless the query has ended
            if self._timer.active():
                self._timer.cancel()
            self._timer = self._server.clock.callLater(RESTORE_SECONDS, self._on_timeout)
        else:
            self._give_up(force)

    def _give_up(self, force: bool = False) -> None:
        """
        End the query here with L{Unfinished}, so that the door routes it to the leader for the rest of its wait.

        @param force: no wait is left, so the leader must respond at once.
        """
        timer, options = self._timer, self._request.options
        if timer is None:  # the query has ended already
            return
        # The wait is also over if the timeout has fired, or if a snapshot has replaced the state.
        is_over = force or not timer.active() or self._server.store.tables is not self._tables
        seconds = 0.0 if is_over else timer.getTime() - self._server.clock.seconds()
        rest = int(seconds / (1 + JITTER_SHARE) * SECOND)  # the leader adds its own jitter
        # Without time left, the index is removed, which makes the request an ordinary read that does not wait.
        options = replace(options, max_query_time=rest) if rest > 0 else replace(options, min_query_index=0)
        self.done.callback(Unfinished(replace(self._request, options=options)))
        self._on_cancel(None)  # the same cleanup as after a cancellation

    def _read(self, force: bool) -> None:
        """
        Repeat the read with the token's current permissions. Respond if the result is new, and otherwise watch again.

        @param force: return the response even if it is no newer.
        """
        if self.done.called:
            return
        server = self._server
        # A snapshot may have replaced the state while this query waited to read, and had no watch to notice it.
        force = force or server.store.tables is not self._tables
        try:
            authorizer = server.authorize(self._context, self._method.checks_token)
            result = self._views.read(self._method, self._request, authorizer)
            if not isinstance(result, tuple):  # the Deferred of a long read
                self._await_read(result, force)
            elif force or self._is_new(result):
                self._respond(result)
            else:
                self._start_watch()
        except TokenUnresolved as error:
            # The token's permissions are being fetched from another server. error.known fires when they have arrived.
            error.known.addCallbacks(lambda _: self._read(force), self._fail)
        except Exception as error:  # even a bug's exception must not reach the write that has woken this query
            self._fail(error)

    def _await_read(self, reading: Deferred[ReadResult], force: bool) -> None:
        """
        Wait for a long read that runs in steps. The watch starts now, so that a write during the read is not missed.

        @param force: respond with its result even if that is not new.
        """
        self._reading = reading
        if self._watch is None:
            self._start_watch()
        reading.addCallback(self._on_result, force).addErrback(self._fail)

    def _on_result(self, result: ReadResult, force: bool) -> None:
        """
        Handle the result of a long read, and respond if it is new. Otherwise read again if a write came during the
        read, or else continue to wait: the watch is still registered.

        @param force: respond even if the result is not new.
        """
        self._reading = None
        if self.done.called:
            return
        if force or self._is_new(result):
            self._respond(result)
            return
        self._shorten_wait_after_restore(result[0])
        if self._watch is None:  # the watch has fired, so the data changed during the read
            self._read_when_current(force=False)

    def _is_new(self, result: ReadResult) -> bool:
        """
        Return whether a result ends the wait: its index is above the one that the client has, or the server stops.

        The index of a missing object, such as a KV key, also rises with writes to other objects. So if the object was
        absent and still is, the result is not new, and C{_min_index} is raised to its index.
        """
        index, value, _, _ = result
        # A method may declare this function, which says whether a value means "not found".
        absent = self._method.absent
        if absent is not None and absent(value):
            if self._absent:
                self._min_index = max(self._min_index, index)
            self._absent = True
        return index > self._min_index or self._server.closing

    def _on_expiry(self) -> None:
        """End the wait because the time is up, unless the query has ended already."""
        if self._timer is not None:  # the query may have ended while this call waited in the queue of timeouts
            self._on_timeout()

    def _on_timeout(self) -> None:
        """Stop watching, and respond with the current result. A change of the token's permissions calls this too."""
        self._cancel_watch()
        self._finish()

    def _finish(self) -> None:
        """End the wait and respond with the current value, even if it has not changed."""
        self._read_when_current(force=True)

    def _respond(self, result: ReadResult) -> None:
        """Stop waiting, and fire C{done} with the response for a result."""
        self._cancel_watch()
        self._stop_waiting()
        if not self.done.called:
            self.done.callback(self._server.read_response(*result))

    def _fail(self, reason: Failure | Exception) -> None:
        """Stop waiting, and fail C{done} with an error."""
        self._cancel_watch()
        self._stop_waiting()
        if not self.done.called:
            self.done.errback(reason)

    def _stop_waiting(self) -> None:
        """
        Cancel the timeout, and take this query out of the server's count of waiting queries. Unregister its callbacks
        for a change of the token's permissions, and for a follower whose state is no longer kept current.
        """
        timer, self._timer = self._timer, None
        if timer is not None:  # only the first call has anything to do
            self._server.blocking -= 1
            self._token_watches.unwatch(self._context.token, self._on_timeout)
            if self._read_indexes is not None:
                self._read_indexes.unwatch(self._give_up)
            if timer.active():
                timer.cancel()

    def _cancel_watch(self) -> None:
        if self._watch is not None:
            self._server.store.watches.cancel(self._watch)
            self._watch = None

    def _on_cancel(self, _: object) -> None:
        """Clean up after C{done} was cancelled or the query given up: cancel the watch, the timeout and a long read."""
        self._cancel_watch()
        self._stop_waiting()
        if self._reading is not None:
            self._reading.addErrback(lambda _: None)  # discard the CancelledError
            self._reading.cancel()


class AgentQuery[R]:
    """
    A blocking query for the agent's own data, which is not in the replicated state.

    @ivar done: fires with the response when it is new, when the time is up, or when the agent stops. Cancelling it
        frees everything.
    @ivar _stop: the function that cancels the watch.
    """

    def __init__(
        self,
        server: DoorContext,
        seconds: float,
        watch: Callable[[Callable[[], object]], Callable[[], None]],
        read: Callable[[], R],
        is_new: Callable[[R], bool],
        token: str = "",
    ) -> None:
        """
        Start the timeout, and watch for changes.

        @param server: the agent's clock, and whether it is stopping. This may be a client agent.
        @param seconds: the timeout. When it expires, the check for a change runs with C{force}, and so always responds.
        @param watch: registers a callback for each change, and returns a function that unregisters it.
        @param read: returns the current response. If it raises L{TokenUnresolved}, it is called again after the lookup.
        @param is_new: returns whether a response ends the wait.
        @param token: the request's.
        """
        self._server = server
        self._is_due = self._is_resolving = False
        self._release_token = server.keep_token_current(token)
        self._read = read
        self._is_new = is_new
        self.done: Deferred[R] = Deferred(lambda _: self._stop_waiting())
        self._stop = watch(self._check_for_change)
        self._timer: IDelayedCall | None = server.clock.callLater(seconds, self._check_for_change, True)

    def _check_for_change(self, force: bool = False) -> None:
        """
        Read the current response, and fire C{done} with it if it is new or the agent stops.

        @param force: the time is up, so fire C{done} in any case.
        """
        self._is_due |= force
        if self.done.called or self._is_resolving:
            return
        try:
            response = self._read()
        except TokenUnresolved as unresolved:
            self._is_resolving = True
            unresolved.known.addCallbacks(self._on_resolved, self._fail)
        except Exception as error:
            self._fail(error)
        else:
            if self._is_due or self._server.closing or self._is_new(response):
                self._stop_waiting()
                self.done.callback(response)

    def _on_resolved(self, _: object) -> None:
        self._is_resolving = False
        self._check_for_change()

    def _fail(self, reason: Failure | Exception) -> None:
        """Fail C{done}, unless it was cancelled during the lookup of the token."""
        if not self.done.called:
            self._stop_waiting()
            self.done.errback(reason)

    def _stop_waiting(self) -> None:
        """Cancel the watch and the timeout, and drop both references, so that no reference cycle remains."""
        stop, self._stop = self._stop, lambda: None  # it refers to this query, as the timer does
        stop()
        self._release_token()
        timer, self._timer = self._timer, None
        if timer is not None and timer.active():
            timer.cancel()
