"""
Serve a server's watches of services in other datacenters from subscriptions there, so that only changes cross the WAN.

The door has replaced a local token by then. The other datacenter decides what a token may read.
"""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Any, cast

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.cache.streamed_requests import may_stream, subscription_key
from txconsul.agent.cache.streaming.health_streams import HealthStreams
from txconsul.agent.cache.streaming.remote_connections import RemoteConnections
from txconsul.agent.cache.streaming.subscription import Response, without_instances
from txconsul.agent.routing.routing import Routing
from txconsul.api.methods.catalog.reads import health_service_nodes
from txconsul.basics.sized_cache import Budget
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.door_context import NextHop, RequestForwarder
from txconsul.door.forwarding.to_server import SUBSCRIPTION_SOURCE
from txconsul.language.duration import SECOND
from txconsul.metrics.metrics import Metrics
from txconsul.records.base import Record
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.query import Context, FromAgent
from txconsul.rpc.dialer import Dialer
from txconsul.serf.server_members import ServerParts
from txconsul.storage.disk_thread import Worker

#: Seconds for which an event may arrive later than the response of a blocking query for the same change.
EVENT_SECONDS = 1.0


class RemoteStreams(HealthStreams):
    """Serves the server's own requests and its subscribers. The blocking queries of other agents are forwarded."""

    _connections: RemoteConnections

    def __init__(
        self,
        configuration: AgentConfiguration,
        forwarder: RequestForwarder,
        routing: Routing,
        dialer: Dialer,
        clock: IReactorTime,
        *,
        rng: Random,
        metrics: Metrics,
        importer: Worker,
        budget: Budget,
    ) -> None:
        self._router = router = routing.router
        self._calls = routing.forwarder
        super().__init__(
            configuration, forwarder, router, dialer, clock, rng=rng, metrics=metrics, importer=importer, budget=budget
        )
        self._shared.query = partial(forwarder.send, NextHop.DATACENTER, health_service_nodes.name)
        self._shared.is_remote = True
        self._connections = RemoteConnections(routing, dialer, clock, metrics)
        routing.leader_checks.users.append(self)

    def send(self, where: NextHop, method: str, request: Record, context: Context) -> Deferred[Any]:
        """See L{RequestForwarder}."""
        if (
            method == health_service_nodes.name
            and where is NextHop.DATACENTER
            and isinstance(request, ServiceSpecificRequest)
            and may_stream(request)
            and (context.source == SUBSCRIPTION_SOURCE or not isinstance(context, FromAgent))
            and self._connections.choose_server(request.datacenter, ()) is not None
        ):
            if not self._has_consul_with_acls(request.datacenter):
                if (subscription := self._subscription(request, context.token)) is not None:
                    return subscription.read(request, context, self._wait_seconds(request))
            elif not request.options.filter:
                return self._query_metadata(request, context)
        return self._forwarder.send(where, method, request, context)

    def _wait_seconds(self, request: ServiceSpecificRequest) -> float:
        if not request.options.min_query_index:  # on a slow link, a query beside the snapshot would only delay both
            return self._calls.call_timeout
        return super()._wait_seconds(request)

    # ---- Consul's events do not say that ACLs refuse a request, or hide instances ----

    def _has_consul_with_acls(self, datacenter: str) -> bool:
        servers = cast("list[ServerParts]", self._router.servers_of(datacenter))
        return any(server.has_acls and server.is_consul for server in servers)

    def _query_metadata(self, request: ServiceSpecificRequest, context: Context) -> Deferred[Response]:
        """Send a request with a filter that selects nothing, and add the instances to its response."""
        query = self._shared.query(without_instances(request), context)
        subscription = self._subscriptions.get(subscription_key(request, request.datacenter, context.token))
        if subscription is not None:
            subscription.keep_during(query)
        return query.addCallback(self._add_instances, request, context)

    def _add_instances(
        self, metadata: Response, request: ServiceSpecificRequest, context: Context
    ) -> Deferred[Response]:
        """Get the instances at the index of a response. If ACLs hide some, events may never reach that index."""

        def complete(response: Response) -> Response | Deferred[Response]:
            if not response.streamed:
                return response
            if response.index < metadata.index:
                return self._shared.query(request, context)
            return replace(metadata, index=response.index, value=response.value, view=response.view, streamed=True)

        wait = int(EVENT_SECONDS * SECOND)
        options = replace(request.options, min_query_index=max(metadata.index - 1, 0), max_query_time=wait)
        request = replace(request, options=options)
        subscription = None if metadata.hidden else self._subscription(request, context.token)
        if subscription is None:
            return self._shared.query(request, context)
        return subscription.read(request, context, EVENT_SECONDS).addCallback(complete)
