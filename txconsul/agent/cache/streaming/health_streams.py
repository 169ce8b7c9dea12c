"""
Serves the blocking and cached health queries of a client agent from subscriptions. A subscription is a gRPC stream on
which a server sends each change of one service's instances.

This is between the door and the forwarder, so that the door's rate limits and retries hold for these requests too.
"""

from __future__ import annotations

from functools import partial
from importlib import import_module
from operator import attrgetter
from random import Random
from typing import TYPE_CHECKING, Any

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.cache.expected_watches import ExpectedWatches
from txconsul.agent.cache.streamed_requests import may_stream, subscription_key
from txconsul.agent.cache.streaming.subscription import Shared, Subscription
from txconsul.agent.pools.recent_user_events import is_new_leader
from txconsul.api.methods.catalog.reads import health_service_nodes
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.basics.steps import Steps
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.blocking_query import wait_seconds
from txconsul.door.door_context import NextHop, RequestForwarder
from txconsul.door.forwarding.to_server import CACHE_SOURCE
from txconsul.gossip.pool import GossipPool
from txconsul.metrics.jobs import NoJob
from txconsul.metrics.metrics import Metrics
from txconsul.records.base import Record
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.query import Context
from txconsul.rpc.dialer import Dialer
from txconsul.rpc.router import RoutableServer, Router
from txconsul.serf.outputs import Event, EventKind, MemberEvent, MembersChanged
from txconsul.storage.disk_thread import Worker
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.time_slices import FairQueue, TimeSlicer

if TYPE_CHECKING:
    from txconsul.agent.cache.streaming.connections import Connections

#: A subscription ends after this many seconds without a request, or up to twice as many.
IDLE_SECONDS = 60.0
#: The most subscriptions, and the most bytes of those with waiting requests, unless the budget is higher. Beyond that,
#: other services are read by blocking queries.
SUBSCRIPTIONS_MAX = 16384
BYTES_MAX = 256 << 20
#: Bytes of a subscription with its call, without instances.
SUBSCRIPTION_BYTES = 9000
#: The least seconds between two searches for idle subscriptions.
SEARCH_SECONDS = 1.0
#: Seconds without subscriptions after their modules could not be loaded.
IMPORT_RETRY_SECONDS = 60.0

_HEALTH = health_service_nodes.name
_GONE = (EventKind.FAILED, EventKind.LEAVE, EventKind.REAP)

_log = Logger("txconsul.cache")


class HealthStreams(Service):
    """
    A L{RequestForwarder} in front of another one, which gets every request that no subscription serves.

    The subscriptions are in a cache, which may evict unused ones when the agent's caches together exceed their memory
    I{budget}. The gRPC modules are imported only for the first subscription, and C{_connections} is None until then.
    """

    jobs = NoJob("it works for requests, which get its errors")

    def __init__(
        self,
        configuration: AgentConfiguration,
        forwarder: RequestForwarder,
        router: Router,
        dialer: Dialer,
        clock: IReactorTime,
        *,
        rng: Random,
        metrics: Metrics,
        importer: Worker,
        budget: Budget,
    ) -> None:
        """
        Start without subscriptions or connections.

        @param forwarder: gets the requests that no subscription serves.
        @param router: knows the servers at which to subscribe.
        @param dialer: opens the connections to those servers.
        @param importer: the thread that imports the modules for gRPC, at the first subscription.
        """
        self._budget = budget
        self._configuration = configuration
        self._forwarder = forwarder
        self._clock = clock
        self._importer = importer
        self._connection_arguments = (router, dialer, clock, metrics)
        self._connections: Connections | None = None
        self._is_importing = False
        self._paused_until = 0.0  # after a failed import, no subscription is created before this time
        self._is_stopped = False
        self._subscriptions: SizedCache[tuple[ServiceSpecificRequest, str], Subscription] = SizedCache(
            "subscriptions", budget, is_in_use=self._is_in_use, on_evicted=Subscription.close
        )
        #: The subscription that a request is about to use.
        self._newest: Subscription | None = None
        self._watches = ExpectedWatches(clock, budget)  # delays evictions between a client's blocking queries
        self._release_alarm = Alarm(clock, self._release)
        self._released: dict[Subscription, None] = {}  # became idle while the budget was exceeded
        self._close_idle_alarm = Alarm(clock, self._close_idle)
        self._searched_at = 0.0  # when _close_idle last ran
        self._shared = Shared(  # what every subscription gets from this service
            clock=clock,
            rng=rng,
            slices=TimeSlicer(clock),
            jobs=FairQueue(clock),
            query=partial(forwarder.send, NextHop.SERVER, _HEALTH),
            budget=budget,
            on_growth=lambda subscription, size: self._subscriptions.grow(subscription.key, size),
            on_idle=self._on_idle,
            on_closed=lambda subscription: self._subscriptions.pop(subscription.key),
        )

    def __len__(self) -> int:
        """The number of subscriptions."""
        return len(self._subscriptions)

    def send(self, where: NextHop, method: str, request: Record, context: Context) -> Deferred[Any]:
        """
        Serve a query for a service's health from a subscription if possible, provided that it is a blocking query or
        comes from the agent cache. Pass any other request to the next forwarder.
        """
        if method == _HEALTH and isinstance(request, ServiceSpecificRequest):
            is_cache = context.source == CACHE_SOURCE
            # may_stream excludes requests that need more than a subscription has, such as consistent reads.
            if (is_cache or request.options.min_query_index > 0) and may_stream(request):
                subscription = self._subscription(request, context.token)
                if subscription is not None:
                    return subscription.read(request, context, self._wait_seconds(request))
        return self._forwarder.send(where, method, request, context)

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """
        Handle a gossip event. Call this after the router has got the event.

        When members have failed or left, close the connections to servers that the router no longer knows. When there
        is a new leader, ping all connections: servers may have rebooted before gossip noticed it, and only a packet
        reveals that their connections are lost.
        """
        if self._connections is not None and isinstance(event, MemberEvent | MembersChanged) and event.kind in _GONE:
            self._connections.on_servers_changed()
        elif self._connections is not None and is_new_leader(event):
            self._connections.probe()

    def servers_in_use(self) -> list[RoutableServer]:
        """See L{ServerUser<txconsul.agent.routing.leader_checks.ServerUser>}."""
        return [] if self._connections is None else self._connections.servers_in_use()

    def leave(self, server: RoutableServer) -> None:
        """See L{ServerUser<txconsul.agent.routing.leader_checks.ServerUser>}."""
        if self._connections is not None:
            self._connections.leave(server)

    def stopService(self) -> None:
        """End all subscriptions."""
        super().stopService()
        self._is_stopped = True
        for subscription in self._subscriptions.values():
            subscription.close()
        self._close_idle_alarm.cancel()
        self._release_alarm.cancel()
        self._watches.stop()
        if self._connections is not None:
            self._connections.close()

    def _wait_seconds(self, request: ServiceSpecificRequest) -> float:
        """Return how long a request may wait: a blocking query for its wait time, and any other for the first data."""
        configuration, options = self._configuration, request.options
        if not options.min_query_index:  # the agent cache's fetch, which waits only for the initial instances
            return configuration.performance.rpc_hold_timeout
        default, longest = configuration.default_query_time, configuration.max_query_time
        return wait_seconds(options.max_query_time, default, longest, self._shared.rng)

    # ---- subscriptions ----

    def _subscription(self, request: ServiceSpecificRequest, token: str) -> Subscription | None:
        """
        Return the subscription for a request and token, and create it if there is none.

        The first subscription starts the import of the gRPC modules in a thread, and connects after that.

        @return: None if no subscription can be created now: there are too many, the import has recently failed, or the
            agent stops.
        """
        key = subscription_key(request, request.datacenter or self._configuration.datacenter, token)
        subscription = self._subscriptions.get(key)
        if subscription is None:
            if self._is_stopped or self._is_full or self._clock.seconds() < self._paused_until:
                self._close_idle_soon()  # makes room for later requests
                return None
            if not self._subscriptions:
                self._close_idle_alarm.start(IDLE_SECONDS)
            # put() may evict unused subscriptions. No request waits on this one yet, so _newest protects it.
            subscription = self._newest = Subscription(self._shared, key)
            estimated_bytes = SUBSCRIPTION_BYTES + 2 * (len(token) + len(request.service_name))
            self._subscriptions.put(key, subscription, estimated_bytes)
            self._newest = None
            # A subscription calls _on_idle when its last request ends. But this request may be refused before it waits,
            # for example for an invalid filter.
            self._on_idle(subscription)
        else:
            self._subscriptions.hits += 1
            self._subscriptions.touch(key)
        if self._connections is not None:
            subscription.connect(self._connections)  # does nothing if its stream is open and not due for renewal
        elif not self._is_importing:
            self._is_importing = True
            importing = self._importer.run(import_module, "txconsul.agent.cache.streaming.connections")
            importing.addCallback(self._on_imported).addErrback(self._on_import_failed)
        return self._subscriptions.get(key)  # None if it was closed meanwhile

    def _on_imported(self, _: object) -> None:
        """Create the gRPC connections now that their module is imported, and connect the subscriptions that wait."""
        from txconsul.agent.cache.streaming.connections import Connections

        self._connections = Connections(*self._connection_arguments)
        for subscription in self._subscriptions.values():
            subscription.connect(self._connections)

    def _on_import_failed(self, failure: Failure) -> None:
        """Close all subscriptions, since gRPC cannot be imported. Use blocking queries for L{IMPORT_RETRY_SECONDS}."""
        _log.failure("Streaming cannot start, so blocking queries are used", failure)
        self._is_importing, self._paused_until = False, self._clock.seconds() + IMPORT_RETRY_SECONDS
        for subscription in self._subscriptions.values():
            subscription.close()

    @property
    def _is_full(self) -> bool:
        subscriptions = self._subscriptions
        return len(subscriptions) >= SUBSCRIPTIONS_MAX or subscriptions.size > max(BYTES_MAX, self._budget.bytes_max)

    def _is_in_use(self, subscription: Subscription) -> bool:
        """
        Return whether a subscription must not be evicted: requests wait on it, it is being created, or it has just
        answered a blocking query that is likely to be repeated, by a client (C{watched_at}) or by the agent cache
        (C{refreshed_at}). The last reason does not count while the subscriptions are at their limit.
        """
        if subscription.waiting > 0 or subscription is self._newest:
            return True
        return not self._is_full and self._watches.delay_eviction(
            max(subscription.watched_at, subscription.refreshed_at)
        )

    def _on_idle(self, subscription: Subscription) -> None:
        """
        Schedule evictions for the next turn if the caches exceed their budget, because no request waits on this
        subscription any more. It may be evicted then, unless it is in use again.
        """
        if self._budget.is_exceeded and not self._is_stopped:
            self._released[subscription] = None
            self._release_alarm.start(0.0)

    def _release(self) -> None:
        """
        Evict what the caches have kept beyond their budget, now that some subscriptions (C{_released}) are idle.

        C{release} evicts such a subscription if it alone is too large for the budget. C{trim} evicts the oldest unused
        entries of all caches until the rest fits.
        """
        released, self._released = self._released, {}

        def steps() -> Steps[None]:
            for subscription in released:
                self._subscriptions.release(subscription.key)
                yield

        self._shared.slices.run(steps())
        self._budget.trim()

    def _close_idle_soon(self) -> None:
        if not self._is_stopped:
            self._close_idle_alarm.set(self._searched_at + SEARCH_SECONDS)

    def _close_idle(self) -> None:
        """
        Close the subscriptions that were unused for L{IDLE_SECONDS}. While there are too many, also close other idle
        ones, the least recently used first.
        """
        self._searched_at = now = self._clock.seconds()
        idle = [subscription for subscription in self._subscriptions.values() if not subscription.waiting]

        def steps() -> Steps[None]:
            for subscription in sorted(idle, key=attrgetter("used_at")):
                if not subscription.waiting and (self._is_full or subscription.used_at + IDLE_SECONDS <= now):
                    subscription.close()
                    yield

        if self._subscriptions:  # repeat this search for as long as there are any
            self._close_idle_alarm.start(IDLE_SECONDS)
        self._shared.slices.run(steps())
