"""
Keeps the useful work going while HTTP clients give up before they get their responses.

If all requests run at once, each takes longer than its client waits, and none succeeds. So a kind of request that is
often abandoned is *under pressure* while this agent or its server is busy: few of them run at a time, the newest first,
and those whose clients have gone are dropped. Clients also give up in an outage, so that alone is no pressure.

Nothing is refused here. Unless a kind is often abandoned, requests do not pass this module.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable

from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.failure import Failure

from txconsul.api.http.request_target import BadQuery, TooManyParameters, parse_query
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.server import GoneClients
from txconsul.records.operator.entrances import HTTP
from txconsul.system.scheduling.load_meter import NAME_LENGTH_MAX, Load

#: A client that closes sooner after its request may only have closed its sending side.
GIVE_UP_SECONDS_MIN = 0.05
#: A kind can be under pressure while so many of its requests were abandoned within so many seconds.
ABANDONED_MIN, PRESSURE_SECONDS = 8, 5.0
#: The requests of such a kind that may run at first, and at least.
WINDOW_FIRST, WINDOW_MIN = 4.0, 2.0
#: A response adds this to the window, and an abandoned request takes 1. So about one of nine runs in vain.
WINDOW_GROWTH = 0.125
#: A request runs in any case when it has waited so many times as long as the last client that gave up.
PATIENCE_FACTOR = 1.5
#: The most kinds that are remembered.
KINDS_MAX = 256
#: Requests with a larger body are a kind of their own.
_SMALL_BODY_BYTES = 1 << 14

_READING = frozenset({b"GET", b"HEAD", b"OPTIONS"})
#: Reads that agents and operators need during an overload, and a stream, which its client always ends.
_EXEMPT_READS = (
    "/v1/acl/token/",
    "/v1/agent/",
    "/v1/connect/ca/",
    "/v1/operator/",
    "/v1/status/",
    "/v1/txconsul/diagnosis",
    "/v1/txconsul/kv/events",
    "/v1/txconsul/requests",
)
#: Writes that are one call of the door, so that they happen completely or not at all.
_SINGLE_WRITES = frozenset({"/v1/kv/", "/v1/txn", "/v1/catalog/register", "/v1/session/create", "/v1/snapshot"})
_RELEASING_VERB = re.compile(rb'"(?:unlock|delete[a-z-]*)"')


class AbandonedRequests(GoneClients):
    """
    Decides what happens to the requests of clients that have gone.

    @ivar is_watching: whether requests must pass L{serve}.
    """

    def __init__(
        self,
        clock: IReactorTime,
        path_of: Callable[[bytes], str],
        token_of: Callable[[Request], str],
        load: Load,
    ) -> None:
        """@param path_of: returns the route of a request's target."""
        self._clock = clock
        self._path_of = path_of
        self._token_of = token_of
        self._load = load
        self._kinds: dict[int, _Kind] = {}
        self._watched_until = 0.0
        self.is_watching = False

    def may_cancel(self, request: Request) -> bool:
        """Return whether a request may be cancelled. Lock releases, deletions and writes in several steps may not."""
        if request.method in _READING:
            return True
        path = self._path_of(request.target)
        if request.method != b"PUT" or path not in _SINGLE_WRITES:
            return False
        return not (_RELEASING_VERB.search(request.body) if path == "/v1/txn" else "release" in _parameters(request))

    def on_closed(self, request: Request, waited: float, ask_again: Callable[[], object] | None = None) -> bool:
        """Count a request whose client has closed after so many seconds, and return whether to drop it now."""
        key, now = self._key_of(request), self._clock.seconds()
        if key is None:
            return False
        if waited >= GIVE_UP_SECONDS_MIN:
            abandoned_kind = self._kinds.pop(key) if key in self._kinds else _Kind(self._clock, _datacenter_of(request))
            self._kinds[key] = abandoned_kind
            abandoned_kind.count_abandoned(now, waited)
            if len(self._kinds) > KINDS_MAX:
                del self._kinds[next(iter(self._kinds))]
        kind = self._kinds.get(key)
        if kind is None or now >= kind.watched_until:
            return False
        self.is_watching, self._watched_until = True, max(self._watched_until, kind.watched_until)
        if not self._load.is_busy(kind.datacenter):
            if ask_again is not None:  # the measurement may only just have begun
                self._load.measure(kind.datacenter).addCallback(lambda is_busy: is_busy and ask_again())
            return False
        self._load.report(HTTP, "abandoned", request.client.rpartition(":")[0] or request.client, kind.datacenter)
        return True

    def serve(self, request: Request, run: Callable[[], object]) -> object:
        """Run a request now, or in its turn if its kind is under pressure. Return its result, or a Deferred of it."""
        now, key = self._clock.seconds(), self._key_of(request)
        self.is_watching = now < self._watched_until
        kind = None if key is None else self._kinds.get(key)
        if kind is None or now >= kind.watched_until or not self._load.is_busy(kind.datacenter):
            return run()
        return kind.queue(run)

    def _key_of(self, request: Request) -> int | None:
        """Return a hash of a request's kind; None if it is never queued or dropped, as a blocking query."""
        path, parameters = self._path_of(request.target), _parameters(request)
        is_blocking = parameters.get("index", ["0"])[0] not in ("", "0")
        if is_blocking or path.startswith(_EXEMPT_READS) or path == "/v1/snapshot" or not self.may_cancel(request):
            return None
        target_shape = path, *sorted(parameters), *parameters.get("dc", ())
        return hash((self._token_of(request), request.method, target_shape, len(request.body) > _SMALL_BODY_BYTES))


def _parameters(request: Request) -> dict[str, list[str]]:
    try:
        return parse_query(request.target.partition(b"?")[2])
    except BadQuery, TooManyParameters:
        return {}


def _datacenter_of(request: Request) -> str:
    return _parameters(request).get("dc", [""])[0][:NAME_LENGTH_MAX]


class _Kind:
    """The requests of one token, route and datacenter that have the same parameters, apart from their values."""

    def __init__(self, clock: IReactorTime, datacenter: str) -> None:
        self._clock = clock
        self.datacenter = datacenter
        self._abandoned: deque[float] = deque(maxlen=ABANDONED_MIN)
        self.watched_until = self._patience = 0.0
        self._window = WINDOW_FIRST
        #: The timers that start the requests. A request counts as running from when it is chosen.
        self._waiting: dict[IDelayedCall, None] = {}
        self._running: set[IDelayedCall] = set()

    def count_abandoned(self, now: float, waited: float) -> None:
        """Count a request whose client has given up."""
        if now >= self.watched_until:
            self._window = WINDOW_FIRST
        self._abandoned.append(now)
        self._patience = waited
        if len(self._abandoned) == ABANDONED_MIN:
            self.watched_until = self._abandoned[0] + PRESSURE_SECONDS

    def queue(self, run: Callable[[], object]) -> Deferred[object]:
        """Run a request in its turn. Cancelling the result before that leaves it undone."""
        turn: Deferred[None] = Deferred()
        timer = self._clock.callLater(PATIENCE_FACTOR * self._patience, turn.callback, None)
        self._waiting[timer] = None
        self._choose()
        return turn.addCallback(self._start, timer, run).addBoth(self._on_end, timer)

    def _choose(self) -> None:
        """Let the newest requests start, since their clients will wait longest."""
        while self._waiting and len(self._running) + 1 <= self._window:
            timer, _ = self._waiting.popitem()
            self._running.add(timer)
            timer.reset(0)

    def _start(self, _: None, timer: IDelayedCall, run: Callable[[], object]) -> Deferred[object]:
        self._waiting.pop(timer, None)
        self._running.add(timer)
        return maybeDeferred(run)

    def _on_end(self, result: object, timer: IDelayedCall) -> object:
        if timer.active():
            timer.cancel()
        elif isinstance(result, Failure) and result.check(CancelledError):
            self._window = max(self._window - 1, WINDOW_MIN)
        elif self._waiting:
            self._window += WINDOW_GROWTH
        self._waiting.pop(timer, None)
        self._running.discard(timer)
        self._choose()
        return result
