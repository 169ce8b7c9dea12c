"""
Rate limits in front of the door: how often an agent may call servers, and how often a server may be called.

A limit's rate is divided fairly among ACL tokens, by a L{SharedRate}. Each valid token has its own I{share}, and all
other requests use the share of the anonymous token. A part of the limit's burst is a I{reserve} for shares that ask for
little, and for requests of a higher I{importance}, such as the renewal of a session.

An argument C{accessor} is the accessor ID, the public identifier, of the request's token. It is empty if the token is
invalid, and None if the token is I{unknown}: this agent must ask a server whether it is valid.

The leader's background work is not limited, nor are the requests in L{txconsul.door.limit_exemptions}. Without a
limit, the limiter's C{call} is that of the door, and costs nothing.

Source: Consul's pages on C{limits} in the agent's configuration, and on traffic rate limits.
"""

from __future__ import annotations

import math
import typing
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import deferLater
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.acl.shared_rate import BURST_SECONDS, ORDINARY, SharedRate, reserve_of
from txconsul.door.authorizer import TokenUnresolved
from txconsul.door.method_registry import Rule
from txconsul.door.overload.importance import importance_of
from txconsul.errors import RetryElsewhere, RetryLater, TooManyRequests, TxconsulError
from txconsul.interfaces import ICaller
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.query import ITSELF, FromAddress
from txconsul.system.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from txconsul.door.dispatcher import Door
    from txconsul.door.door_context import DoorContext
    from txconsul.door.method_registry import AnyMethod
    from txconsul.metrics.metrics import Metrics
    from txconsul.records.query import Context

#: Unknown tokens of refused requests that are looked up in a second, and the longest wait for a lookup.
LOOKUPS_PER_SECOND = 100
LOOKUP_WAIT_SECONDS = 5.0
#: The most pairs of token and limit that C{txconsul top} gets.
COUNTED_MAX = 10_000
#: The kinds of requests.
READ, WRITE = "read", "write"
#: The reads by gRPC that are served without a call of the door.
SUBSCRIBE, DATAPLANE_BOOTSTRAP = "Subscribe.Subscribe", "DataPlane.GetEnvoyBootstrapParams"


class RateLimit(typing.Protocol):
    """One rate limit for requests."""

    @property
    def on(self) -> bool:
        """Whether the limit is enabled."""

    @property
    def enforced(self) -> bool:
        """Whether requests above the limit are refused."""

    def exceeded(self, method: str, accessor: str | None, importance: float, context: Context) -> str:
        """
        Count a request against the limit, unless it would exceed the limit.

        @param accessor: the token's accessor ID; empty if the token is invalid, and None if it is unknown.
        @param importance: 0 for an ordinary request. One with a higher number may use more of the reserve.
        @param context: the caller's token, and where the request comes from. Limits for client addresses need it.
        @return: the name of the limit that the request exceeds; empty for none.
        """

    def error(self, method: str, limit: str) -> TxconsulError:
        """Count a request that exceeds the limit in the metrics, and return its error."""


class ExemptRequests(typing.Protocol):
    """The requests that pass although they exceed a limit."""

    def is_exempt(self, method: str, request: object, context: Context, may_wait: bool) -> bool | Deferred[None]:
        """
        Return whether a request may pass although it exceeds a limit.

        The answer can depend on the permissions of the request's token. If these must first be fetched from a server,
        and C{may_wait} is set, return a Deferred of that lookup. The caller asks again when it has fired.
        """


class ClientRateLimit:
    """The limit C{limits.rpc_rate}: how often this agent may call servers. In a server, calls to itself count too."""

    enforced = True

    def __init__(self, methods: Mapping[str, AnyMethod], seconds: Callable[[], float], metrics: Metrics) -> None:
        """
        Start without a limit. L{change} sets one.

        @param methods: the declarations of all methods, by name. Those with the rule C{AGENT} call no server.
        @param seconds: returns the current time.
        """
        self._agent_methods = frozenset(name for name, method in methods.items() if method.rule is Rule.AGENT)
        self._seconds = seconds
        self._exceeded_metric = metrics.counter("client.rpc.exceeded")
        self._rate = SharedRate(rate=math.inf, burst=0.0, reserve=0.0, now=0.0)

    @property
    def on(self) -> bool:
        return self._rate.limits[0] != math.inf

    def refusing_all(self) -> list[str]:
        """Describe the limit if no request fits into it."""
        return ["limits.rpc_max_burst allows no call at all"] if self.on and self._rate.refuses_all else []

    def change(self, rate: float, burst: int) -> None:
        """
        Set a new rate and burst. If both are unchanged, the requests that were counted so far still count.

        @param rate: requests a second; 0 or infinity for no limit.
        @param burst: how many requests one client may send at once. The reserve is added to this number instead of
            being taken from it, since the burst may be as small as 1.
        """
        reserve = min(max(burst / 5, 2.0), burst)  # a fifth of the burst, but at least 2 if the burst is that large
        changed = SharedRate(rate or math.inf, burst + reserve, reserve, self._seconds())
        if changed.limits != self._rate.limits:
            self._rate = changed

    def exceeded(self, method: str, accessor: str | None, importance: float, context: Context) -> str:
        """
        Count a request, and return the name C{"rpc_rate"} if it exceeds the limit, or else an empty string.

        A method that the agent serves itself calls no server. So it counts only if the token is unknown, and must be
        looked up at a server.
        """
        if method in self._agent_methods and accessor is not None:
            return ""
        # refusal counts the request and returns "" if it fits into the rate. Otherwise it returns a non-empty string.
        return self._rate.refusal(accessor or ANONYMOUS, importance, self._seconds()) and "rpc_rate"

    def error(self, method: str, limit: str) -> TxconsulError:
        self._exceeded_metric.add()
        return TooManyRequests("RPC rate limit exceeded")


class ServerRateLimits:
    """
    Limits how many reads and writes this server accepts. The rates come from the setting C{limits.request_limits}, or
    from the config entry C{rate-limit}.

    @ivar kinds: L{READ} or L{WRITE} for each limited method, by its name. Other methods are not limited.
    @ivar refused_at: when these limits last refused a request.
    @ivar _rates: the L{SharedRate} of each kind.
    """

    def __init__(
        self,
        methods: Mapping[str, AnyMethod],
        is_leader: Callable[[], bool],
        seconds: Callable[[], float],
        metrics: Metrics,
    ) -> None:
        """
        Start with the limits disabled. L{change} sets them.

        @param methods: the declarations of all methods, by name.
        @param is_leader: returns whether this server leads, which decides the error for a refused write.
        @param seconds: returns the current time.
        """
        self.kinds = kinds_of(methods)
        self.refused_at = -math.inf
        self._excluded: frozenset[str] = frozenset()
        self._is_leader = is_leader
        self._seconds = seconds
        self._exceeded_metric = metrics.counters("rpc.rate_limit.exceeded", "limit_type", "op", "mode", expire=False)
        self._mode = "disabled"
        self._rates: dict[str, SharedRate] = {}

    @property
    def on(self) -> bool:
        return self._mode != "disabled"

    @property
    def enforced(self) -> bool:
        return self._mode == "enforcing"

    def refusing_all(self) -> list[str]:
        """Describe the limits into which no request fits."""
        kinds = [kind for kind, rate in self._rates.items() if self.enforced and rate.refuses_all]
        return [f"{kind}_rate or token_{kind}_rate of the request limits allows no {kind} at all" for kind in kinds]

    def change(
        self,
        mode: str,
        read_rate: float,
        write_rate: float,
        token_read_rate: float = math.inf,
        token_write_rate: float = math.inf,
        excluded: frozenset[str] = frozenset(),
    ) -> None:
        """
        Set a new mode and new rates, in requests a second. If the rates of a kind are unchanged, the requests that were
        counted so far still count.

        @param mode: C{disabled}; C{permissive}, which only reports requests above a limit; or C{enforcing}, which
            refuses them.
        @param read_rate: the limit for all tokens together; likewise C{write_rate}.
        @param token_read_rate: the limit for each single token; likewise C{token_write_rate}.
        @param excluded: the methods that are not counted.
        """
        self._mode, self._excluded = mode, excluded
        for kind, rate, token_rate in ((READ, read_rate, token_read_rate), (WRITE, write_rate, token_write_rate)):
            burst = rate * BURST_SECONDS
            changed = SharedRate(rate, burst, reserve_of(burst), self._seconds(), token_rate)
            if kind not in self._rates or self._rates[kind].limits != changed.limits:
                self._rates[kind] = changed

    def exceeded(self, method: str, accessor: str | None, importance: float, context: Context) -> str:
        """
        Count a request as a read or a write. Return the name of the limit that it exceeds, or an empty string.

        The name is, for example, C{global/read} for the limit of all tokens, or C{token/read} for that of one token.
        """
        kind = self.kinds.get(method)
        if kind is None or method in self._excluded:
            return ""
        # "global" or "token" if the request is above that limit. Otherwise it is counted, and the scope is empty.
        scope = self._rates[kind].refusal(accessor or ANONYMOUS, importance, self._seconds())
        return scope and f"{scope}/{kind}"

    def error(self, method: str, limit: str) -> TxconsulError:
        if self.enforced:
            self.refused_at = self._seconds()
        return self.error_in_mode(self._mode, method, limit)

    def error_in_mode(self, mode: str, method: str, limit: str) -> TxconsulError:
        """
        Count an exceeded limit in the metrics, and return the error for the client. Only the leader can write, so a
        write that the leader refuses must be retried later. Other requests may be retried at another server.

        @param mode: C{permissive} or C{enforcing}, as a label for the metric. It is an argument because the limits for
            client addresses, which have modes of their own, also call this method.
        @param limit: the name of the exceeded limit, such as C{global/read}.
        """
        self._exceeded_metric.add(limit, method, mode)
        return RetryLater() if self.kinds[method] is WRITE and self._is_leader() else RetryElsewhere()


def kinds_of(methods: Mapping[str, AnyMethod]) -> dict[str, str]:
    """Return L{READ} or L{WRITE} for each method that servers limit, by the method's name."""
    limited = [(name, one) for name, one in methods.items() if one.rule is not Rule.AGENT and one.group.rate_limited]
    return {name: WRITE if one.writes else READ for name, one in limited} | {SUBSCRIBE: READ, DATAPLANE_BOOTSTRAP: READ}


def accessor_of(agent: DoorContext, token: str) -> str | None:
    """Return a token's accessor ID: empty if it is invalid, None if unknown. Without ACLs, every token is anonymous."""
    resolver = agent.token_resolver
    return resolver.accessor_of(token) if token and resolver is not None else ANONYMOUS


class LimitedRequests:
    """
    Reports which tokens exceed a limit: in the log, and to C{txconsul top}, the command that shows live statistics.

    @ivar counters: one for each running C{txconsul top}. Each counts the excess requests by accessor ID and limit.
    """

    def __init__(self, seconds: Callable[[], float], metrics: Metrics) -> None:
        self.counters: dict[object, Counter[tuple[str, str]]] = {}
        self._log = ThrottledLog(seconds, "txconsul.rate-limit")
        self._not_logged = metrics.counter("rpc.rate_limit.log_dropped")

    def report(self, accessor: str, limit: str, enforced: bool, method: str, context: Context) -> None:
        """
        Add a request that has exceeded a limit to all C{counters}, and log it. If the log is throttled, C{warn} returns
        false, and a metric counts the dropped line instead. A counter with L{COUNTED_MAX} keys takes no new ones.

        @param limit: the name of the exceeded limit, such as C{global/read}.
        @param enforced: whether that limit refuses requests, instead of only reporting them.
        @param context: says where the request comes from. A L{FromAddress} has the address of an HTTP or gRPC client.
        """
        key = (accessor, limit)
        for counter in self.counters.values():
            if key in counter or len(counter) < COUNTED_MAX:
                counter[key] += 1
        if not self._log.warn(
            key,
            "RPC exceeded allowed rate limit: accessor_id={accessor} rpc={rpc} source_addr={source} limit_type={limit}"
            " limit_enforced={enforced}",
            accessor=f"{accessor} (no valid token)" if accessor == ANONYMOUS else accessor,
            rpc=method,
            source=(context.address if type(context) is FromAddress else context.source) or "local",
            limit=limit,
            enforced="true" if enforced else "false",
        ):
            self._not_logged.add()


class TokenLookups:
    """
    Looks up the unknown tokens of refused requests, in the order of their arrival and at a limited rate.

    Only another server knows whether such a token is valid or invented. Without the lookup, a valid token would never
    get a share of its own while the anonymous share is used up.

    @ivar _next_at: the earliest time at which the next lookup may start.
    """

    def __init__(self, agent: DoorContext) -> None:
        self._agent = agent
        self._next_at = 0.0

    def look_up(self, token: str) -> Deferred[None] | None:
        """
        Schedule the lookup of a token, and return a Deferred that fires with None after it, even if the token proves
        invalid. Return None instead if too many lookups are waiting already, or the agent stops.
        """
        clock = self._agent.clock
        now = clock.seconds()
        wait = max(self._next_at - now, 0.0)
        if wait > LOOKUP_WAIT_SECONDS or self._agent.closing:
            return None
        self._next_at = now + wait + 1 / LOOKUPS_PER_SECOND
        delay: Deferred[None] = deferLater(clock, wait)
        return delay.addCallback(lambda _: self._resolve(token)).addErrback(ignore_refusal)

    def _resolve(self, token: str) -> Deferred[None]:
        """
        Start the lookup of a token, and return a Deferred that fires when it has ended.

        Asking the agent for the token's permissions is enough. If they are not in its cache, it requests them from a
        server, and raises L{TokenUnresolved}, whose C{known} is the Deferred of that request.
        """
        try:
            self._agent.authorizer(token)
        except TokenUnresolved as unresolved:
            return unresolved.known
        return succeed(None)


def ignore_refusal(reason: Failure) -> None:
    """End the errback chain of a lookup, unless it has failed by a bug."""
    reason.trap(TxconsulError)


@implementer(ICaller)
class RateLimiter:
    """
    Wraps the door, and checks each call against the rate limits first.

    @ivar call: calls a method by its name. While no limit is enabled, it is the door's own C{call}.
    @ivar watch: the door's C{watch}, which is not limited; likewise C{watch_token}.
    @ivar limits: all limits, enabled or not, in the order in which they are checked.
    @ivar exemptions: decides which requests pass although they exceed a limit; None if none do.
    @ivar _on: the limits that are enabled.
    """

    call: Callable[[str, object, Context], Any]

    def __init__(
        self, door: Door, limits: Iterable[RateLimit], limited: LimitedRequests, lookups: TokenLookups
    ) -> None:
        """
        Wrap a door. The final call of L{update} creates the attributes C{call} and C{_on}.

        @param limited: reports the requests that exceed a limit, in the log and to C{txconsul top}.
        @param lookups: asks a server about the unknown tokens of refused requests, so that valid ones get their share.
        """
        self._door = door
        self._agent = door.context
        self.limits = tuple(limits)
        self.exemptions: ExemptRequests | None = None
        self.watch, self.watch_token = door.watch, door.watch_token
        self._limited = limited
        self._lookups = lookups
        self.update()

    def update(self) -> None:
        """Select the limits that later calls are checked against. Call this after any limit has changed."""
        self._on = [limit for limit in self.limits if limit.on]
        self.call = self._call_within_limits if self._on else self._door.call

    def check(self, method: str, context: Context) -> None:
        """
        Apply the limits to a gRPC request that does not pass the door: L{SUBSCRIBE} or L{DATAPLANE_BOOTSTRAP}.

        @raise TxconsulError: the request exceeds an enforced limit. It never waits for the lookup of an unknown token.
            That lookup is only started, so that the client's next attempt can use the token's own share.
        """
        if self._on:
            accessor = accessor_of(self._agent, context.token)
            exceeded = self._count(method, request=None, context=context, accessor=accessor, may_wait=False)
            if type(exceeded) is tuple:  # the limit that refuses the request, and its name
                if accessor is None:
                    self._lookups.look_up(context.token)
                raise self._report(*exceeded, method, context, accessor)

    def _call_within_limits(self, method: str, request: object, context: Context, may_wait: bool = True) -> object:
        """
        Call the door, unless the request exceeds an enforced limit. Calls with the context L{ITSELF}, such as those of
        the leader's background work, are not limited.

        A request with an unknown token counts as anonymous at first. If that share is used up, the request waits once
        for the token's lookup, and is counted again. If the queue of lookups is full, it is refused at once.

        @param may_wait: False for that second attempt.
        """
        if context is not ITSELF:
            accessor = accessor_of(self._agent, context.token)
            # _count returns None if the request may pass, and otherwise (limit, name) or a Deferred.
            if (exceeded := self._count(method, request, context, accessor, may_wait)) is not None:
                if isinstance(exceeded, Deferred):  # the request may prove exempt once its token is looked up
                    lookup = exceeded
                elif accessor is None and may_wait and (queued := self._lookups.look_up(context.token)) is not None:
                    lookup = queued
                else:
                    raise self._report(*exceeded, method, context, accessor)
                return lookup.addCallback(lambda _: self._call_within_limits(method, request, context, may_wait=False))
        return self._door.call(method, request, context)

    def _count(
        self, method: str, request: object, context: Context, accessor: str | None, may_wait: bool
    ) -> tuple[RateLimit, str] | Deferred[None] | None:
        """
        Count a request against the enabled limits, up to the first that refuses it. A limit that is exceeded but not
        enforced is only reported.

        @param may_wait: whether the request may wait for the lookup of its token.
        @return: None if the request may pass; C{(limit, name)} for the limit that refuses it; or a Deferred of the
            token's lookup, after which the request may turn out to be exempt.
        """
        # A request with an invalid or unknown token is never important, whatever its method.
        importance = importance_of(self._agent, method, request, context) if accessor else ORDINARY
        for limit in self._on:
            if name := limit.exceeded(method, accessor, importance, context):
                if self.exemptions is not None:
                    exempt = self.exemptions.is_exempt(method, request, context, may_wait and limit.enforced)
                    if exempt is not False:  # True, or the Deferred of the lookup
                        return None if exempt is True else exempt
                if limit.enforced:
                    return limit, name
                self._report(limit, name, method, context, accessor)
        return None

    def _report(
        self, limit: RateLimit, name: str, method: str, context: Context, accessor: str | None
    ) -> TxconsulError:
        """
        Report a request that exceeds a limit in the log, the metrics and C{txconsul top}, and return the error for it.

        @param name: the name that the limit has returned for what was exceeded, such as C{token/read}.
        """
        # A server records when each token was last used. A refused request never reaches the door, but is a use too.
        if accessor and self._agent.token_uses is not None:
            self._agent.token_uses.add(accessor, self._agent.clock.seconds())
        self._limited.report(accessor or ANONYMOUS, name, limit.enforced, method, context)
        return limit.error(method, name)
