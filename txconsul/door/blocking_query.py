"""
Blocking queries: wait until what was read has changed, or until the time is up.

Source: Consul's page on blocking queries: 5 minutes by default, 10 at most, and up to a sixteenth of the wait more, so
that clients that came together do not return together.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Generic, TypeVar

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.python.failure import Failure

from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.method_registry import Read, ReadResponse
from txconsul.errors import RequestRefused, TxconsulError
from txconsul.language.duration import SECOND
from txconsul.records.query import ReadRequest
from txconsul.state.db.watches import Wait

if TYPE_CHECKING:
    from txconsul.door.cached_reads import Found
    from txconsul.door.door_context import DoorContext
    from txconsul.door.server_context import ServerContext
    from txconsul.records.query import Context

R = TypeVar("R")

#: The random part of a wait, at most, as a share of it.
JITTER_SHARE = 1 / 16


def bounded_seconds(asked: int, default: float, longest: float) -> float:
    """
    How long a blocking query is to wait, in seconds.

    @param asked: the request's C{wait} in ns; zero or less asks for the default.
    """
    return min(asked / SECOND if asked > 0 else default, longest)


def wait_seconds(asked: int, default: float, longest: float, rng: Random) -> float:
    """The same with its random part."""
    wait = bounded_seconds(asked, default, longest)
    return wait + rng.random() * wait * JITTER_SHARE


class BlockingQuery:
    """
    One read that waits. C{done} fires with a L{ReadResponse}; cancelling it frees everything.

    After each change it reads again: a response whose index is greater than C{min_query_index} is returned; otherwise
    it waits on. When the time is up, the server stops, or the whole state was replaced, the present response is
    returned.
    """

    __slots__ = (
        "_absent",
        "_context",
        "_endpoint",
        "_handle",
        "_min_index",
        "_reading",
        "_request",
        "_server",
        "_tables",
        "_timer",
        "done",
    )

    def __init__(
        self,
        server: ServerContext,
        endpoint: Read,
        request: ReadRequest,
        context: Context,
        absent: bool,
        reading: Deferred[Found] | None = None,
    ) -> None:
        """
        @param absent: the present response says that there is nothing.
        @param reading: gives that answer, if it is still being read.
        """
        options = request.options
        self._server = server
        self._endpoint = endpoint
        self._request = request
        self._context = context
        self._min_index: int = options.min_query_index
        self._absent = absent
        self._tables = server.store.tables
        self._handle: Wait | None = None
        self._reading: Deferred[Found] | None = None
        self.done: Deferred[ReadResponse[object]] = Deferred(self._cancelled)
        wait = wait_seconds(options.max_query_time, server.default_query_time, server.max_query_time, server.rng)
        self._timer: IDelayedCall | None = server.clock.callLater(wait, self._time_up)
        server.blocking += 1
        if reading is None:
            self._park()
        else:
            self._follow(reading, False)

    def _park(self) -> None:
        store = self._server.store
        self._handle = store.watches.wait(self._endpoint.watch_keys(store, self._request), self._on_change)

    def _on_change(self) -> None:
        self._handle = None
        if self._server.closing or self._server.store.tables is not self._tables:
            self._finish()
            return
        if self._reading is not None:
            return  # the read under way may be outdated: it is repeated at its end
        if self._request.options.require_consistent:
            waiting = self._server.consensus.verify()
            if waiting is not None:
                waiting.addCallbacks(lambda _: self._read(False), self._fail)
                return
        self._read(False)

    def _read(self, anyway: bool) -> None:
        """
        Read again. The token's permissions may have changed since the request came.

        @param anyway: return the response even if it is no newer.
        """
        if self.done.called:
            return
        server = self._server
        try:
            authorizer = server.authorize(self._context, self._endpoint)
            result = server.views.read(self._endpoint, self._request, authorizer)
        except TokenUnresolved as error:
            error.known.addCallbacks(lambda _: self._read(anyway), self._fail)
            return
        except TxconsulError as error:
            self._fail(error)
            return
        if not isinstance(result, tuple):
            self._follow(result, anyway)
        elif anyway or self._is_new(result):
            self._respond(result)
        else:
            self._park()

    def _follow(self, reading: Deferred[Found], anyway: bool) -> None:
        """Wait for a long read, and for changes meanwhile."""
        self._reading = reading
        if self._handle is None:
            self._park()
        reading.addCallbacks(self._on_result, self._fail, callbackArgs=(anyway,))

    def _on_result(self, found: Found, anyway: bool) -> None:
        self._reading = None
        if self.done.called:
            return
        if anyway or self._is_new(found):
            self._respond(found)
        elif self._handle is None:  # it changed during the read
            self._read(False)

    def _is_new(self, found: Found) -> bool:
        index, value, _, _ = found
        absent = self._endpoint.absent
        if absent is not None and absent(value):
            if self._absent:
                self._min_index = max(self._min_index, index)
            self._absent = True
        return index > self._min_index or self._server.closing

    def _time_up(self) -> None:
        self._unpark()
        self._finish()

    def _finish(self) -> None:
        """Return the present response."""
        self._read(True)

    def _respond(self, found: Found) -> None:
        self._unpark()
        self._end()
        if not self.done.called:
            self.done.callback(self._server.answer(*found))

    def _fail(self, reason: Failure | TxconsulError) -> None:
        self._unpark()
        self._end()
        if not self.done.called:
            self.done.errback(reason)

    def _end(self) -> None:
        """Stop waiting."""
        timer, self._timer = self._timer, None
        if timer is not None:
            self._server.blocking -= 1
            if timer.active():
                timer.cancel()

    def _unpark(self) -> None:
        if self._handle is not None:
            self._server.store.watches.cancel(self._handle)
            self._handle = None

    def _cancelled(self, _: object) -> None:
        self._unpark()
        self._end()
        if self._reading is not None:
            self._reading.addErrback(lambda _: None)  # its result is not needed any more
            self._reading.cancel()


class AgentQuery(Generic[R]):
    """
    One request about the agent itself that waits. C{done} fires with the response; cancelling it frees everything.

    The response is returned when it is new, when the time is up, or when the server stops.
    """

    def __init__(
        self,
        server: DoorContext,
        seconds: float,
        watch: Callable[[Callable[[], object]], Callable[[], None]],
        read: Callable[[], R],
        is_new: Callable[[R], bool],
    ) -> None:
        """
        @param watch: calls back at each change, until its result is called.
        @param read: returns the present response.
        """
        self._server = server
        self._read = read
        self._is_new = is_new
        self.done: Deferred[R] = Deferred(lambda _: self._end())
        self._stop = watch(self._look)
        self._timer = server.clock.callLater(seconds, self._look, True)

    def _look(self, anyway: bool = False) -> None:
        if self.done.called:
            return
        try:
            response = self._read()
        except RequestRefused as error:
            self._end()
            self.done.errback(error)
        else:
            if anyway or self._server.closing or self._is_new(response):
                self._end()
                self.done.callback(response)

    def _end(self) -> None:
        self._stop()
        if self._timer.active():
            self._timer.cancel()
