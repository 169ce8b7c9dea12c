"""
Retries of requests that failed, or whose response is too old: which may be repeated, and when.

A request that was certainly not carried out may be repeated. So may a read whose response was lost, but not a write
that may have been carried out.

Source: Consul's documentation of C{rpc_hold_timeout}, and its growing, jittered pauses.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from random import Random
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.basics.backoff import Backoff
from txconsul.door.blocking_query import JITTER_SHARE, bounded_seconds
from txconsul.door.door_context import NextHop
from txconsul.door.method_registry import AnyMethod, Read, Rule, ServerMethod
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import (
    CallLost,
    LeaderNotTracked,
    NoLeader,
    NotFound,
    RetryElsewhere,
    RetryLater,
    ServerUnreachable,
)
from txconsul.language.duration import SECOND
from txconsul.records.base import Record
from txconsul.records.query import Context, QueryOptions

if TYPE_CHECKING:
    from txconsul.door.server_context import Term

#: The first pause as a share of C{hold_timeout}. With its jitter it is 1/32 on average, as in Consul.
FIRST_PAUSE_SHARE = 1 / 48

#: Errors of requests that were certainly not carried out.
_NOT_CARRIED_OUT = (NoLeader, ServerUnreachable, LeaderNotTracked)
#: Methods that count as writes, but that are repeated like reads.
_IDEMPOTENT = frozenset({"Health.ShareChecks", "Session.Renew"})

#: Routes a request again. Returns the response, or a Deferred of it.
RouteAgain = Callable[["AnyMethod", Record, "Context", "Retry | None"], object]
#: Holds a request until there is a leader, or after a failure for a pause, and then routes it again.
Hold = Callable[["AnyMethod", Record, "Context", "Retry | None", "Failure | None"], object]


class Retry:
    """
    The retries of one request.

    @ivar until: the deadline, in the clock's seconds.
    @ivar has_begun: a part of the write is applied, so overload does not refuse the rest.
    @ivar includes_wait: the deadline includes the wait of a blocking query.
    @ivar term: that of a duty's write, which is never held, and ends with it.
    """

    __slots__ = ("_backoff", "_failures", "has_begun", "includes_wait", "term", "until")

    def __init__(
        self,
        until: float,
        hold_timeout: float,
        *,
        has_begun: bool = False,
        includes_wait: bool = False,
        term: Term | None = None,
    ) -> None:
        self.term = term
        self.includes_wait = includes_wait
        self.has_begun = has_begun
        self.until = until
        self._backoff = Backoff(hold_timeout * FIRST_PAUSE_SHARE, inf, jitter=1.0)
        self._failures = 0

    def pause(self, rng: Random) -> float:
        """Seconds until the next attempt: random, and longer each time."""
        self._failures += 1
        return self._backoff.pause(self._failures, rng)


def is_read(method: AnyMethod, request: Record) -> bool:
    """Whether it does no harm if a request is carried out twice."""
    if isinstance(method, ServerMethod):
        return method.name in _IDEMPOTENT or (hasattr(request, "options") and not method.writes)
    return isinstance(method, Read)


def is_stale_read(method: AnyMethod, request: Any) -> bool:
    """Whether any server that has caught up may serve a request."""
    return method.rule is Rule.READ and request.options.allow_stale


def may_repeat(error: Exception, where: NextHop, reads: bool) -> bool:
    """
    Whether a failed request may be sent again. The servers of another datacenter were already tried by the forwarder.

    @param where: where it was sent.
    @param reads: it changes nothing.
    """
    if where is NextHop.DATACENTER:
        return False
    if isinstance(error, _NOT_CARRIED_OUT):
        return True
    if isinstance(error, RetryLater):
        return where is NextHop.LEADER
    if isinstance(error, RetryElsewhere):
        return where is NextHop.SERVER
    return reads and isinstance(error, CallLost)


def blocking_seconds(options: QueryOptions | None, default: float, longest: float) -> float:
    """
    The longest time that a blocking query may wait for a change; 0 for other requests.

    @param options: the request's L{QueryOptions<txconsul.records.query.QueryOptions>}; None for none.
    """
    if options is None or options.min_query_index <= 0:
        return 0.0
    return bounded_seconds(options.max_query_time, default, longest) * (1 + JITTER_SHARE)


def read_with_max_stale(
    route: RouteAgain, method: AnyMethod, request: Any, context: Context, retry: Retry | None
) -> object:
    """
    Read from any server. Read again from the leader, unless the response shows that it is as recent as the request
    demands. A response without query metadata cannot show that, and neither can the error that an object is missing.
    """
    max_stale = request.options.max_stale_duration / SECOND
    options = replace(request.options, max_stale_duration=0)

    def read_from_leader() -> object:
        # A blocking query has waited already.
        at_leader = replace(request, options=replace(options, allow_stale=False, min_query_index=0))
        response = route(method, at_leader, context, None)
        return response.addCallback(_from_leader) if type(response) is Deferred else _from_leader(response)

    def check_age(response: object) -> object:
        return response if type(response) is ReadResponse and response.last_contact <= max_stale else read_from_leader()

    def check_error(failure: Failure) -> object:
        failure.trap(NotFound)
        return read_from_leader()

    try:
        response = route(method, replace(request, options=options), context, retry)
    except NotFound:
        return read_from_leader()
    return response.addCallbacks(check_age, check_error) if type(response) is Deferred else check_age(response)


def _from_leader(response: object) -> object:
    return replace(response, from_leader=True) if type(response) is ReadResponse else response
