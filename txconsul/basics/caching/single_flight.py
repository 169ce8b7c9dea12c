"""
Combines equal queries: one call to a server serves all that wait for the same.

A query must get a response that is not older than the query itself. So a new query cannot simply join a running call,
whose response may already be on its way and be older.

Rule 1: the response to a call is for the queries that arrived before the call started.
Rule 2: for later queries there is one more call, which does not block; queries that arrive during that one wait for the
next. So there are at most two calls at a time for any number of equal queries.
Rule 3: a query that has found no news in this way then gets the response after the next change.
Rule 4: queries whose index is ahead of a response share two calls of their own. A restore may have undone their index,
which the server can tell only if it gets that index.

Nothing is cached: a shared query is dropped when nothing waits for it.

Source: Raft's read barriers are similar (dissertation 6.4).
"""

from __future__ import annotations

from collections.abc import Hashable
from operator import attrgetter
from typing import Any

from msgspec import Struct

_MIN_INDEX, _UNTIL = attrgetter("min_index"), attrgetter("until")


class SharedQuery(Struct, eq=False):
    """
    Several equal queries.

    @ivar request: the driver's data for sending the query.
    @ivar index: the highest index of a response. C{unchanged} queries wait for a higher one.
    @ivar is_ahead: its queries were separated by rule 4.
    """

    key: Hashable
    request: Any
    index: int = 0
    is_ahead: bool = False
    #: Queries that arrived since the last call started.
    new: dict[WaitingQuery, None] = {}
    #: Queries for which there was no news after their arrival.
    unchanged: dict[WaitingQuery, None] = {}
    #: The blocking call that waits for news, and the call that checks for news at once.
    blocking_call: SendQuery | None = None
    immediate_call: SendQuery | None = None

    def groups(self) -> list[dict[WaitingQuery, None]]:
        """All waiting queries."""
        groups = [self.new, self.unchanged]
        for call in (self.blocking_call, self.immediate_call):
            if call is not None:
                groups.append(call.waiters)
        return groups


class WaitingQuery(Struct, eq=False):
    """
    A waiting query.

    @ivar min_index: it needs a newer response.
    @ivar until: its deadline, on the driver's clock.
    @ivar client: the driver's data for responding to it.
    """

    query: SharedQuery
    min_index: int
    until: float
    client: Any = None


class SendQuery(Struct, eq=False):
    """
    Output: call a server, and report the result to L{SingleFlight.on_response} or L{SingleFlight.on_failure}.

    @ivar min_index: the server waits for a higher index; 0 for no wait.
    @ivar until: the deadline for that.
    @ivar waiters: the queries that get the response.
    """

    query: SharedQuery
    min_index: int
    until: float
    waiters: dict[WaitingQuery, None]


class CancelQuery(Struct, frozen=True):
    """Output: the response to this call is no longer needed."""

    call: SendQuery


class DeliverShared(Struct, frozen=True):
    """Output: respond to these queries."""

    waiters: tuple[WaitingQuery, ...]
    response: Any


class DeliverSharedError(Struct, frozen=True):
    """Output: fail these queries."""

    waiters: tuple[WaitingQuery, ...]
    failure: Any


class SingleFlight:
    """Combines equal blocking queries into few calls to a server."""

    def __init__(self) -> None:
        self._queries: dict[Hashable, SharedQuery] = {}
        self._changed: dict[SharedQuery, None] = {}
        self._output: list[object] = []

    def __len__(self) -> int:
        return len(self._queries)

    # ---- queries ----

    def ask(self, key: Hashable, request: object, min_index: int, until: float) -> WaitingQuery:
        """
        Add a query for a newer response than an index.

        @param key: queries with equal keys have equal responses.
        @param request: see L{SharedQuery}.
        @return: the waiter, which a later L{DeliverShared} or L{DeliverSharedError} contains.
        """
        query = self._queries.get(key)
        if query is None:
            query = self._queries[key] = SharedQuery(key, request)
        waiter = WaitingQuery(query, min_index, until)
        query.new[waiter] = None
        self._changed[query] = None
        return waiter

    def on_timeout(self, waiter: WaitingQuery) -> None:
        """A query has reached its deadline: it gets the present response."""
        if self.remove_waiter(waiter):
            waiter.min_index = 0
            waiter.query.new[waiter] = None

    def remove_waiter(self, waiter: WaitingQuery) -> bool:
        """
        Remove a query that was cancelled.

        @return: whether it was still waiting.
        """
        for group in waiter.query.groups():
            if waiter in group:
                del group[waiter]
                self._changed[waiter.query] = None
                return True
        return False

    # ---- responses ----

    def on_response(self, call: SendQuery, index: int, response: object, is_early: bool = False) -> None:
        """
        Deliver a server's response to the queries for which it is new enough.

        @param index: that of the response.
        @param is_early: it came before the call's deadline.
        """
        query = call.query
        if not self._end_call(call):
            return
        ready_waiters = []
        has_newer_index = index > max(call.min_index, query.index)
        for waiter in call.waiters:
            # If the index has not risen, the deadline has passed, or the server had a reason not to wait longer.
            if index > waiter.min_index or index <= call.min_index:
                ready_waiters.append(waiter)
            else:
                query.unchanged[waiter] = None
        if index > query.index:
            query.index = index
            for waiter in [waiter for waiter in query.unchanged if waiter.min_index < index]:
                del query.unchanged[waiter]
                ready_waiters.append(waiter)
        if ready_waiters:
            self._output.append(DeliverShared(tuple(ready_waiters), response))
        if index < call.min_index:
            # After a restore, indexes are lower and may never exceed those of the queries. They get this response.
            query.index = index
            for waiter in query.unchanged:
                waiter.min_index = 0
        if is_early and not has_newer_index:
            # The server has a reason not to wait, such as changed permissions. It holds for the later queries too.
            for group in query.groups():
                for waiter in group:
                    waiter.min_index = 0
        for waiter in () if query.is_ahead else call.waiters:
            if waiter.min_index > index and waiter in query.unchanged:
                self._separate(waiter)
        blocking_call = query.blocking_call
        if blocking_call is not None and any(
            waiter.min_index < blocking_call.min_index for waiter in call.waiters if waiter in query.unchanged
        ):
            # The call waits for a later index than these queries.
            self._output.append(CancelQuery(blocking_call))
            query.new.update(blocking_call.waiters)
            query.blocking_call = None

    def _separate(self, waiter: WaitingQuery) -> None:
        """Move a query to those whose index is ahead."""
        del waiter.query.unchanged[waiter]
        key = (waiter.query.key, "ahead")
        waiter.query = self._queries.setdefault(key, SharedQuery(key, waiter.query.request, is_ahead=True))
        waiter.query.new[waiter] = None
        self._changed[waiter.query] = None

    def on_failure(self, call: SendQuery, failure: object) -> None:
        """Fail the queries that waited for a call that failed."""
        if self._end_call(call) and call.waiters:
            self._output.append(DeliverSharedError(tuple(call.waiters), failure))

    def _end_call(self, call: SendQuery) -> bool:
        """Forget a call that has ended, and return whether its result was still needed."""
        query = call.query
        if query.blocking_call is call:
            query.blocking_call = None
        elif query.immediate_call is call:
            query.immediate_call = None
        else:
            return False
        self._changed[query] = None
        return True

    # ---- time and outputs ----

    def wake(self, now: float) -> None:
        """Nothing here depends on the time."""

    def next_deadline(self) -> None:
        """Return None: this core has no timers."""

    def take_output(self) -> list[object]:
        """Return the outputs since the last call, to be carried out in this order."""
        changed, self._changed = self._changed, {}
        for query in changed:
            self._update_calls(query)
        output, self._output = self._output, []
        return output

    def _update_calls(self, query: SharedQuery) -> None:
        """Start the calls that a shared query needs now, or cancel them if nothing waits."""
        if not any(query.groups()):
            for call in (query.blocking_call, query.immediate_call):
                if call is not None:
                    self._output.append(CancelQuery(call))
            query.blocking_call = query.immediate_call = None
            self._queries.pop(query.key, None)
        elif query.blocking_call is None:
            waiters = {**query.unchanged, **query.new}
            if waiters:
                query.unchanged, query.new = {}, {}
                indexes = set(map(_MIN_INDEX, waiters))
                may_block = len(indexes) == 1 or query.is_ahead  # or else some are outdated, or some are ahead
                query.blocking_call = self._start_call(query, waiters, min(indexes) if may_block else 0)
        elif query.new and query.immediate_call is None:
            waiters, query.new = query.new, {}
            query.immediate_call = self._start_call(query, waiters, 0)

    def _start_call(self, query: SharedQuery, waiters: dict[WaitingQuery, None], min_index: int) -> SendQuery:
        call = SendQuery(query, min_index, max(map(_UNTIL, waiters)), waiters)
        self._output.append(call)
        return call
