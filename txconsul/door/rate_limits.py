"""
Rate limits in front of the door: how often an agent may call servers, and how often a server may be called.

The leader's own duties are not limited. Without a limit, the limiter's C{call} is that of the door, and costs nothing.

Source: Consul's pages on C{limits} in the agent's configuration, and on traffic rate limits.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Protocol

from twisted.logger import Logger
from zope.interface import implementer

from txconsul.door.method_registry import Rule
from txconsul.errors import RetryElsewhere, RetryLater, TooManyRequests
from txconsul.interfaces import ICaller

if TYPE_CHECKING:
    from txconsul.door.dispatcher import Door
    from txconsul.door.method_registry import Endpoint
    from txconsul.metrics.metrics import Metrics
    from txconsul.records.query import Context

#: The burst of a limit, in seconds of its rate, as in Consul.
BURST_SECONDS = 10
#: Requests above a limit that are logged one by one; the others are only counted.
LOGGED_PER_SECOND = 100

_log = Logger("txconsul.rate-limit")


class TokenBucket:
    """
    A rate with a burst.

    @ivar rate: tokens that are added each second; infinite for no limit.
    @ivar burst: the most tokens that it holds, and its first content.
    """

    __slots__ = ("_at", "_tokens", "burst", "rate")

    def __init__(self, rate: float, burst: float, now: float) -> None:
        self.rate = rate
        self.burst = burst
        self._tokens = burst
        self._at = now

    def take(self, now: float) -> bool:
        """Take one token from the bucket; False if it is empty."""
        if self.rate == math.inf:
            return True
        tokens = min(self._tokens + (now - self._at) * self.rate, self.burst)
        self._at = now
        if tokens < 1.0:
            self._tokens = tokens
            return False
        self._tokens = tokens - 1.0
        return True


class RateLimit(Protocol):
    """One rate limit for requests."""

    @property
    def on(self) -> bool:
        """Whether the limit is enabled."""

    def check(self, method: str, context: Context) -> None:
        """@raise TxconsulError: the request exceeds the limit. Nothing was done."""


class ClientRateLimit:
    """C{limits.rpc_rate}: how often this agent calls servers, or the server that it is."""

    def __init__(self, methods: Mapping[str, Endpoint], seconds: Callable[[], float], metrics: Metrics) -> None:
        self._agent_methods = frozenset(name for name, method in methods.items() if method.rule is Rule.AGENT)
        self._seconds = seconds
        self._exceeded = metrics.counter("client.rpc.exceeded")
        self._bucket = TokenBucket(math.inf, 0, 0.0)

    @property
    def on(self) -> bool:
        return self._bucket.rate != math.inf

    def change(self, rate: float, burst: int) -> None:
        """
        Set a new rate and burst. An unchanged limit keeps its state.

        @param rate: requests a second; 0 or infinity for no limit.
        """
        rate = rate or math.inf
        if (rate, burst) != (self._bucket.rate, self._bucket.burst):
            self._bucket = TokenBucket(rate, burst, self._seconds())

    def check(self, method: str, context: Context) -> None:
        """See L{RateLimit}. Methods of the agent itself call no server."""
        if method not in self._agent_methods and not self._bucket.take(self._seconds()):
            self._exceeded.add()
            raise TooManyRequests("RPC rate limit exceeded")


class ServerRateLimits:
    """C{limits.request_limits}: how many reads and writes this server accepts."""

    def __init__(
        self,
        methods: Mapping[str, Endpoint],
        is_leader: Callable[[], bool],
        seconds: Callable[[], float],
        metrics: Metrics,
    ) -> None:
        self._kinds = {name: kind for name, method in methods.items() if (kind := _limit_name(method))}
        self._is_leader = is_leader
        self._seconds = seconds
        self._exceeded = metrics.counters("rpc.rate_limit.exceeded", "limit_type", "op", "mode")
        self._not_logged = metrics.counter("rpc.rate_limit.log_dropped")
        self._logged = TokenBucket(LOGGED_PER_SECOND, LOGGED_PER_SECOND, seconds())
        self._mode = "disabled"
        self._buckets: dict[str, TokenBucket] = {}

    @property
    def on(self) -> bool:
        return self._mode != "disabled"

    def change(self, mode: str, read_rate: float, write_rate: float) -> None:
        """
        Set a new mode and rates. An unchanged limit keeps its state.

        @param mode: C{disabled}, C{permissive} or C{enforcing}.
        """
        self._mode = mode
        for kind, rate in ((_READ, read_rate), (_WRITE, write_rate)):
            bucket = self._buckets.get(kind)
            if bucket is None or bucket.rate != rate:
                self._buckets[kind] = TokenBucket(rate, rate * BURST_SECONDS, self._seconds())

    def check(self, method: str, context: Context) -> None:
        kind = self._kinds.get(method)
        if kind is None:
            return
        now = self._seconds()
        if self._buckets[kind].take(now):
            return
        enforced = self._mode == "enforcing"
        self._exceeded.add(kind, method, self._mode)
        if self._logged.take(now):
            _log.debug(
                "RPC exceeded allowed rate limit: rpc={rpc} source_addr={source} limit_type={kind}"
                " limit_enforced={enforced}",
                rpc=method,
                source=context.source,
                kind=kind,
                enforced=str(enforced).lower(),
            )
        else:
            self._not_logged.add()
        if enforced:
            raise RetryLater() if kind is _WRITE and self._is_leader() else RetryElsewhere()


_READ, _WRITE = "global/read", "global/write"


def _limit_name(method: Endpoint) -> str:
    """The name of the limit that applies to a method; empty for none."""
    if method.rule is Rule.AGENT or not method.group.rate_limited:
        return ""
    return _WRITE if method.writes else _READ


@implementer(ICaller)
class RateLimiter:
    """
    A door with limits in front of it.

    @ivar call: see L{ICaller}.
    @ivar watch: the door's own, like C{watch_token}.
    """

    call: Callable[[str, object, Context], Any]

    def __init__(self, door: Door, limits: Iterable[RateLimit]) -> None:
        self._door = door
        self._limits = tuple(limits)
        self.watch, self.watch_token = door.watch, door.watch_token
        self.update()

    def update(self) -> None:
        """Check the limits that are enabled now. Call this after any of them has changed."""
        self._on = [limit.check for limit in self._limits if limit.on]
        self.call = self._call_within_limits if self._on else self._door.call

    def check(self, method: str, context: Context) -> None:
        """Count a request that is served without a call; see L{RateLimit.check}."""
        for check in self._on:
            check(method, context)

    def _call_within_limits(self, method: str, request: object, context: Context) -> object:
        self.check(method, context)
        return self._door.call(method, request, context)
