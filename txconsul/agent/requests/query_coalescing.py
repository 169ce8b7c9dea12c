"""
Many clients that wait for the same change cost one call to a server.

This stands between the door and the way to servers, so that everything the door promises still holds: consistency,
tokens, errors and retries. L{txconsul.caching.single_flight} decides which call answers which clients.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.agent.timers import cancel
from txconsul.caching.single_flight import CancelQuery, Deliver, DeliverError, SendQuery, SingleFlight, Waiter
from txconsul.codec.gomsgpack import encode
from txconsul.door.blocking_query import bounded_seconds
from txconsul.door.cached_reads import View
from txconsul.door.door_context import SLICE_SECONDS
from txconsul.door.long_reads import Steps
from txconsul.door.method_registry import Read, ReadResponse
from txconsul.door.request_routing import Destination
from txconsul.door.retries import RequestForwarder, blocking_seconds
from txconsul.driver import Driver, TimeSlicer
from txconsul.endpoints.methods import METHODS
from txconsul.errors import TxconsulError
from txconsul.language.duration import SECOND
from txconsul.records.query import Context, Relayed
from txconsul.rpc.deadlines import Deadlines

#: The shortest wait time in a request; zero would mean the default.
_SECONDS_MIN = 0.001


class QueryCoalescer:
    """
    An L{RequestForwarder} in front of another one. Blocking reads that differ only in their wait time and index share
    one call. Everything else, and what another agent forwarded, continues unchanged.
    """

    def __init__(
        self, elsewhere: RequestForwarder, clock: IReactorTime, default_query_time: float, max_query_time: float
    ) -> None:
        """
        @param default_query_time: seconds that a blocking query waits by default.
        @param max_query_time: seconds that it waits at most.
        """
        self._elsewhere = elsewhere
        self._clock = clock
        self._default_query_time = default_query_time
        self._max_query_time = max_query_time
        self._core = SingleFlight()
        self._deadlines = Deadlines(clock)
        self._calls: dict[SendQuery, Deferred[ReadResponse[object]]] = {}
        self._slices = TimeSlicer(clock, SLICE_SECONDS)
        self._driver = Driver(
            self._core,
            clock,
            {SendQuery: self._ask, CancelQuery: self._give_up, Deliver: self._deliver, DeliverError: self._refuse},
        )

    def send(self, where: Destination, method: str, request: Any, context: Context) -> Deferred[object]:
        if type(METHODS.get(method)) is not Read or not request.options.min_query_index or type(context) is Relayed:
            return self._elsewhere.send(where, method, request, context)
        options = request.options
        now = self._clock.seconds()
        wait = bounded_seconds(options.max_query_time, self._default_query_time, self._max_query_time)
        asked = replace(request, options=replace(options, min_query_index=0, max_query_time=0))
        key = (where, method, encode(asked), context.token)
        asker = self._core.ask(key, (where, method, asked, context), options.min_query_index, now + wait)
        asker.person = person = _Person(self, asker)
        # A server adds a random part to the wait, so this must be longer.
        self._deadlines.add(person, blocking_seconds(options, self._default_query_time, self._max_query_time))
        self._driver.schedule_drain()
        return person.answer

    def time_up(self, asker: Waiter) -> None:
        """The client's wait time is over."""
        self._core.time_up(asker)
        self._driver.schedule_drain()

    def gone(self, asker: Waiter) -> None:
        """The client cancelled its request."""
        asker.person = None
        self._core.gone(asker)
        self._driver.schedule_drain()

    def close(self) -> None:
        """The agent stops, and with it the way to servers, which answers the clients that wait."""
        self._deadlines.stop()

    # ---- what the core wishes ----

    def _ask(self, ask: SendQuery) -> None:
        where, method, request, context = ask.question.asked
        if ask.min_index:
            seconds = max(ask.until - self._clock.seconds(), _SECONDS_MIN)
            options = replace(request.options, min_query_index=ask.min_index, max_query_time=int(seconds * SECOND))
            request = replace(request, options=options)
        try:
            call = self._elsewhere.send(where, method, request, context)
        except TxconsulError:
            self._failed(Failure(), ask)
            return
        self._calls[ask] = call
        call.addCallbacks(self._on_response, self._failed, callbackArgs=(ask,), errbackArgs=(ask,))

    def _give_up(self, wish: CancelQuery) -> None:
        cancel(self._calls.pop(wish.ask, None))

    def _deliver(self, output: Deliver) -> None:
        """Thousands of clients may wait, so they get the response in slices."""
        response = output.answer
        if len(output.askers) > 1 and isinstance(response.value, list | tuple | dict):
            response = replace(response, view=View(response.value, _nothing))  # its renderings are shared

        def steps() -> Steps[None]:
            for waiting in _waiting(output.askers):
                waiting.callback(response)
                yield

        self._slices.result(steps())

    def _refuse(self, refused: DeliverError) -> None:
        error = refused.failure.value

        def steps() -> Steps[None]:
            for waiting in _waiting(refused.askers):
                waiting.errback(error.with_traceback(None))  # a shared traceback would grow each time
                yield

        self._slices.result(steps())

    def _on_response(self, response: ReadResponse[object], ask: SendQuery) -> None:
        self._calls.pop(ask, None)
        self._core.answered(ask, response.index, response)
        self._driver.drain()

    def _failed(self, failure: Failure, ask: SendQuery) -> None:
        self._calls.pop(ask, None)
        self._core.failed(ask, failure)
        self._driver.drain()


class _Person:
    """
    A client that waits.

    @ivar answer: fires with its response.
    """

    __slots__ = ("_asker", "_waits", "answer")

    def __init__(self, waits: QueryCoalescer, asker: Waiter) -> None:
        self._waits = waits
        self._asker = asker
        self.answer: Deferred[object] = Deferred(lambda _: waits.gone(asker))

    @property
    def over(self) -> bool:
        return self.answer.called

    def too_late(self) -> None:
        self._waits.time_up(self._asker)


def _waiting(askers: Iterable[Waiter]) -> Iterator[Deferred[object]]:
    """Those of some clients that have not cancelled meanwhile."""
    for asker in askers:
        person, asker.person = asker.person, None  # breaks a reference cycle
        if person is not None:
            yield person.answer


def _nothing(*_: object) -> None:
    """Do nothing."""
