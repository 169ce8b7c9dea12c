"""The clients that wait for an entry of the agent cache: their timeouts, and their responses."""

from __future__ import annotations

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.cache.cache_options import has_default_age
from txconsul.basics.caching.core import Cache, Deliver, DeliverError
from txconsul.basics.caching.entry import (
    CachedResponse,
    WaitingRequest,
    limit_wait,
)
from txconsul.door.blocking_query import FIRST_VALUE_SECONDS, bounded_seconds
from txconsul.door.read_responses import CacheStatus, ReadResponse
from txconsul.errors import (
    TxconsulError,
    Unavailable,
)
from txconsul.records.query import QueryOptions
from txconsul.system.scheduling.timers import cancel

#: Seconds that a request without an age waits for a new response, before it gets the outdated one.
REVALIDATION_SECONDS = 0.5


class NoCachedResponse(Unavailable):
    """The time was up, or the agent stopped, before the first response came."""

    is_fault = False
    text = "no answer came from a server in time, and none is cached"


class WaitingClients:
    """Gives each L{WaitingRequest} of the core its C{client}, the pair (Deferred, timer), and fires that Deferred."""

    def __init__(self, core: Cache, clock: IReactorTime, default_query_time: float, max_query_time: float) -> None:
        """
        Begin without a client.

        @param default_query_time: seconds that a blocking query waits by default.
        @param max_query_time: seconds that a blocking query waits at most.
        """
        self._core = core
        self._clock = clock
        self._default_query_time = default_query_time
        self._max_query_time = max_query_time

    def add(
        self, waiter: WaitingRequest, options: QueryOptions, fallback_after: float | None
    ) -> Deferred[ReadResponse[object]]:
        """
        Start the timeout of a request that waits for its entry, and return the Deferred of its response. The wait is
        short if a restore of a snapshot has lowered the entry's index below the request's (L{limit_wait}), if the
        caller has another response to fall back on, or if the entry has an outdated response that the request can get.
        """
        seconds = FIRST_VALUE_SECONDS
        if options.min_query_index:
            seconds = bounded_seconds(options.max_query_time, self._default_query_time, self._max_query_time)
        seconds = limit_wait(seconds, options.min_query_index, waiter.entry.index, waiter.entry.peak_index)
        if fallback_after is not None:
            seconds = 0.0 if waiter.entry.failures else fallback_after  # no wait if the last fetch has failed
        elif waiter.entry.index and has_default_age(waiter.entry.kind, options):
            seconds = REVALIDATION_SECONDS
        done: Deferred[ReadResponse[object]] = Deferred(lambda _: self._on_cancel(waiter))
        waiter.client = (done, self._clock.callLater(seconds, self._on_timeout, waiter))
        return done

    def _on_cancel(self, waiter: WaitingRequest) -> None:
        self._core.remove_waiter(waiter)
        cancel(waiter.client[1])

    def _on_timeout(self, waiter: WaitingRequest) -> None:
        """Respond to a request whose wait is over with the cached response, or fail it if there is none."""
        waiter.client = (waiter.client[0], None)  # drop the timer, which is in a reference cycle with the waiter
        cached = self._core.on_timeout(waiter, self._clock.seconds())
        if cached is None:
            waiter.client[0].errback(NoCachedResponse())
        else:
            waiter.client[0].callback(response_for_client(cached))

    def deliver(self, output: Deliver) -> None:
        """Give a response to the requests that wait for it, and cancel their timeouts."""
        response = response_for_client(output.response)
        for waiter in output.waiters:
            done, timer = waiter.client
            cancel(timer)
            if not done.called:  # it has fired if the request has timed out or was cancelled meanwhile
                done.callback(response)

    def deliver_error(self, output: DeliverError) -> None:
        """Fail the requests that wait for an entry, and cancel their timeouts."""
        for waiter in output.waiters:
            done, timer = waiter.client
            cancel(timer)
            if not done.called:  # it has fired if the request has timed out or was cancelled meanwhile
                done.errback(output.error)

    def fail_all(self) -> None:
        """Fail every waiting request with an internal error."""
        for waiter in self._core.waiting():
            self._core.remove_waiter(waiter)
            cancel(waiter.client[1])
            waiter.client[0].errback(TxconsulError())


def response_for_client(cached: CachedResponse) -> ReadResponse[object]:
    """Return the cached response with its hit status and age."""
    response: ReadResponse[object] = cached.value
    return msgspec.structs.replace(response, cached=CacheStatus(cached.hit, cached.age), from_leader=False)
