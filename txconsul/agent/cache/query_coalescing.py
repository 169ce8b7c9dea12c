"""
Merges equal blocking queries, so that many clients that wait for the same change cost one call to a server.

This is between the door and the forwarder, so that everything the door promises still holds: consistency,
tokens, errors and retries. The core, L{txconsul.basics.caching.single_flight}, decides which call serves which clients.
A I{waiter} is the core's object for one client's query. Draining the driver carries out the core's outputs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.caching.single_flight import (
    CancelQuery,
    DeliverShared,
    DeliverSharedError,
    SendQuery,
    SingleFlight,
    WaitingQuery,
)
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import Steps
from txconsul.door.blocking_query import bounded_seconds
from txconsul.door.cached_reads import request_bytes
from txconsul.door.door_context import NextHop, RequestForwarder
from txconsul.door.method_registry import Read
from txconsul.door.read_responses import ReadResponse, View
from txconsul.door.retries import blocking_seconds
from txconsul.errors import TxconsulError, drop_frames
from txconsul.language.duration import SECOND
from txconsul.records.query import Context, Relayed
from txconsul.rpc.deadlines import CallDeadlines
from txconsul.system.scheduling.core_driver import Driver
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.system.scheduling.timers import cancel

#: The shortest wait time in a request; zero would mean the default.
_SECONDS_MIN = 0.001
#: A response that comes this long before the end of its wait is not a timeout.
_EARLY_SECONDS = 1.0


class QueryCoalescer:
    """
    A L{RequestForwarder} in front of another one. Blocking reads that differ only in their wait time and index share
    one call. All other requests, and those that another agent has sent, go to the next forwarder unchanged.
    """

    def __init__(
        self,
        forwarder: RequestForwarder,
        clock: IReactorTime,
        default_query_time: float,
        max_query_time: float,
        budget: Budget | None = None,
    ) -> None:
        """
        Create the core that decides which queries share a call, and the driver that carries out its outputs.

        @param forwarder: the next forwarder, which sends the calls.
        @param default_query_time: seconds that a blocking query waits by default.
        @param max_query_time: seconds that a blocking query waits at most.
        @param budget: the memory limit of the agent's caches, which the views of shared responses need.
        """
        self._forwarder = forwarder
        self._clock = clock
        self._default_query_time = default_query_time
        self._max_query_time = max_query_time
        self._budget = budget or Budget()
        self._core = SingleFlight()
        self._deadlines = CallDeadlines(clock)  # the timeouts of the waiting clients
        self._calls: dict[SendQuery, Deferred[ReadResponse[object]]] = {}  # the running shared calls
        self._slices = TimeSlicer(clock)
        self._driver = Driver(
            self._core,
            clock,
            {
                SendQuery: self._send_query,
                CancelQuery: self._cancel_call,
                DeliverShared: self._deliver,
                DeliverSharedError: self._deliver_error,
            },
        )

    def send(self, where: NextHop, method: str, request: Any, context: Context) -> Deferred[object]:
        """
        Send a request, and return a Deferred of its response. A blocking query shares its call with all others that
        differ only in their index and wait time. Any other request, and one that another agent has sent (L{Relayed}),
        goes straight to the next forwarder.
        """
        if type(METHODS.get(method)) is not Read or not request.options.min_query_index or type(context) is Relayed:
            return self._forwarder.send(where, method, request, context)
        options = request.options
        now = self._clock.seconds()
        wait = bounded_seconds(options.max_query_time, self._default_query_time, self._max_query_time)
        shared_request = replace(request, options=replace(options, min_query_index=0, max_query_time=0))
        key = (where, method, request_bytes(shared_request), context.token)
        waiter = self._core.ask(key, (where, method, shared_request, context), options.min_query_index, now + wait)
        waiter.client = client = _Client(self, waiter)
        # A shared call may wait longer than this client wants to, so the client has a timeout of its own. That timeout
        # includes the largest jitter that a server adds to a wait.
        self._deadlines.add(client, blocking_seconds(options, self._default_query_time, self._max_query_time))
        self._driver.schedule_drain()
        return client.response

    def on_timeout(self, waiter: WaitingQuery) -> None:
        """Give a client whose wait time is over the current response."""
        self._core.on_timeout(waiter)
        self._driver.schedule_drain()

    def remove_waiter(self, waiter: WaitingQuery) -> None:
        """Stop waiting for a client that has cancelled its request."""
        waiter.client = None
        self._core.remove_waiter(waiter)
        self._driver.schedule_drain()

    def close(self) -> None:
        """Stop the timers. The forwarder stops too, and that ends the waiting requests."""
        self._deadlines.stop()

    # ---- the core's outputs ----

    def _send_query(self, query: SendQuery) -> None:
        """
        Send the shared call that the core has asked for, with the index and the wait time that the core has chosen.
        Without an index, the call does not block: the core wants the current response at once.
        """
        where, method, request, context = query.query.request  # the request has no index or wait time yet
        if query.min_index:
            seconds = max(query.until - self._clock.seconds(), _SECONDS_MIN)
            options = replace(request.options, min_query_index=query.min_index, max_query_time=int(seconds * SECOND))
            request = replace(request, options=options)
        try:
            call = self._forwarder.send(where, method, request, context)
        except TxconsulError:
            self._on_failure(Failure(), query)
            return
        self._calls[query] = call
        call.addCallbacks(self._on_response, self._on_failure, callbackArgs=(query,), errbackArgs=(query,))

    def _cancel_call(self, output: CancelQuery) -> None:
        cancel(self._calls.pop(output.call, None))

    def _deliver(self, output: DeliverShared) -> None:
        """Give a response to its waiting clients, in time slices, since there may be thousands."""
        response = output.response
        if len(output.waiters) == 1:  # one client needs neither a view nor time slices
            for waiting in _take_deferreds(output.waiters):
                waiting.callback(response)
            return
        if response.view is None and isinstance(response.value, list | tuple | dict):
            # The view keeps the value's JSON, so that it is encoded once for all clients. It is in no cache, so its
            # growth is not counted.
            response = replace(response, view=View(response.value, lambda view, size: None, self._budget))

        def steps() -> Steps[None]:
            for waiting in _take_deferreds(output.waiters):
                waiting.callback(response)
                yield

        self._slices.result(steps())

    def _deliver_error(self, output: DeliverSharedError) -> None:
        """Pass the error of a shared call to its waiting clients, in time slices."""
        error, waiters = output.failure.value, output.waiters
        drop_frames(output.failure)  # removes the traceback, whose frames may be in a reference cycle

        def steps() -> Steps[None]:
            for waiting in _take_deferreds(waiters):
                waiting.errback(error.with_traceback(None))  # a shared traceback would grow each time
                yield

        self._slices.result(steps())

    def _on_response(self, response: ReadResponse[object], query: SendQuery) -> None:
        """
        Pass the response of a shared call to the core, and say whether it came before the call's wait time was over.

        An early response without a higher index means that the server had another reason to respond, such as changed
        permissions. The core then ends the wait of the other clients too.
        """
        self._calls.pop(query, None)
        is_early = query.min_index > 0 and self._clock.seconds() < query.until - _EARLY_SECONDS
        self._core.on_response(query, response.index, response, is_early)
        self._driver.drain()

    def _on_failure(self, failure: Failure, query: SendQuery) -> None:
        self._calls.pop(query, None)
        self._core.on_failure(query, failure)
        self._driver.drain()


class _Client:
    """
    A client that waits.

    @ivar response: fires with its response.
    """

    __slots__ = ("_coalescer", "_waiter", "response")

    def __init__(self, coalescer: QueryCoalescer, waiter: WaitingQuery) -> None:
        self._coalescer = coalescer
        self._waiter = waiter
        self.response: Deferred[object] = Deferred(self._on_cancel)

    @property
    def over(self) -> bool:
        return self.response.called

    def on_timeout(self) -> None:
        self._coalescer.on_timeout(self._waiter)

    def _on_cancel(self, _: object) -> None:
        self._coalescer.remove_waiter(self._waiter)


def _take_deferreds(waiters: Iterable[WaitingQuery]) -> Iterator[Deferred[object]]:
    """Take each waiter's client from it, and yield that client's Deferred. A cancelled waiter has no client."""
    for waiter in waiters:
        client, waiter.client = waiter.client, None  # breaks a reference cycle
        if client is not None:
            yield client.response
